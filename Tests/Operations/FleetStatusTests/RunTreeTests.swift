import FleetModel
import FleetStatus
import Testing

@testable import FleetStore

@Suite("The tree of a run")
struct RunTreeTests {
    private func job(
        _ key: String, _ state: String = "succeeded", after: [String] = [], parent: String? = nil,
        isCalled: Bool = false,
        isCleanup: Bool = false
    ) -> RunJob {
        func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: "a", key: key) }
        return RunJob(
            identity: identity(key), type: "a.b.v1", state: state, attempt: 1, isCleanup: isCleanup, createdAt: "",
            finishedAt: nil, errorCode: nil, errorMessage: nil, parent: parent.map(identity), isCalled: isCalled,
            after: after.map(identity), hasMoreAfter: false)
    }

    @Test("A fan-out shares a line, and a job comes under the one that holds it up")
    func pipeline() {
        let parts = (1...37).map { job("part-\($0)", $0 == 9 ? "discarded" : "succeeded", parent: "plan") }
        let jobs =
            [
                job("plan"), job("tidy", "waiting", after: ["report"], parent: "plan", isCleanup: true),
                job("report", "blocked", after: ["plan"] + parts.map(\.identity.key), parent: "plan"),
            ] + parts + [job("child", parent: "part-30", isCalled: true), job("late", "waiting", after: ["elsewhere"])]
        #expect(
            RunTree(jobs, total: 42).lines.map(\.text.description) == [
                "    ├ a/plan  succeeded  a.b.v1",
                "    │ ├ 36 jobs  succeeded  a.b.v1, enqueued, such as a/part-1",
                "    │ │ ├ a/child  succeeded  a.b.v1, called",
                "    │ ├ a/part-9  discarded  a.b.v1, enqueued",
                "    │ │ ├ a/report  blocked  a.b.v1",
                "    │ │ │ ├ a/tidy  waiting  a.b.v1, clean-up",
                "    ├ a/late  waiting  a.b.v1",
            ])
    }

    @Test("A long chain is cut, and the last line counts what is left out")
    func chain() {
        let lines = RunTree((0..<1_000).map { job("\($0)", after: ["\($0 - 1)"]) }, total: 100_000).lines
        #expect(lines.count == 101 && lines.map(\.depth).max() == 12)
        #expect(lines[50].details == "a.b.v1, after a/49" && lines.last?.count == 99_900)
    }

    @Test("Jobs in a cycle appear once")
    func cycle() {
        let jobs = [job("x", after: ["y"]), job("y", after: ["x"]), job("z", parent: "z")]
        #expect(RunTree(jobs, total: 3).lines.map(\.job) == ["a/x", "a/y", "a/z"])
    }
}

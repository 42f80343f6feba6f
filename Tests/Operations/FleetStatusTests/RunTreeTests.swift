import FleetModel
import FleetStatus
import FleetStore
import Testing

@testable import WorkflowsCapability

@Suite("The tree and the graph of a run")
struct RunTreeTests {
    private func job(
        _ key: String, _ state: String = "succeeded", after: [String] = [], parent: String? = nil,
        isCalled: Bool = false,
        isCleanup: Bool = false, ran: ClosedRange<Double>? = nil
    ) -> RunJob {
        func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: "a", key: key) }
        return RunJob(
            identity: identity(key), type: "a.b.v1", state: state, isCleanup: isCleanup, steps: 0, errors: 0,
            created: isCalled ? ran?.lowerBound ?? 0 : 0, started: ran?.lowerBound,
            finished: state == "running" ? nil : ran?.upperBound, errorCode: nil, errorMessage: nil,
            parent: parent.map(identity), isCalled: isCalled, after: after.map(identity))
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

    @Test(
        "A fan-out, the jobs that follow each of its jobs, and a chain are folded; a job with two parents has two edges"
    )
    func folding() {
        let parts = (0..<50).map { job("part-\($0)", parent: "plan") }
        let checks = (0..<50).map { job("check-\($0)", after: ["part-\($0)"], parent: "plan") }
        let chain = (0..<30).map { job("link-\($0)", after: $0 == 0 ? ["check-1", "other"] : ["link-\($0 - 1)"]) }
        let graph = RunGraph([job("plan"), job("other")] + parts + checks + chain)
        #expect(graph.nodes().map(\.count) == [1, 1, 50, 50, 30])
        #expect(graph.earlier[52] == [2] && graph.earlier[102] == [53, 1])
    }

    @Test(
        "The longest path has the jobs that ended last, and the calls that held up their caller",
        arguments: ["succeeded", "running"])
    func longestPath(state: String) {
        let jobs = [
            job("plan", ran: 0...1), job("quick", parent: "plan", ran: 1...2), job("slow", parent: "plan", ran: 1...9),
            job("first", parent: "slow", isCalled: true, ran: 2...4),
            job("beside", parent: "slow", isCalled: true, ran: 2...3),
            job("second", parent: "slow", isCalled: true, ran: 5...8),
            job("report", state, after: ["quick", "slow"], ran: 9...10),
            job("tidy", "waiting", after: ["report"]),
        ]
        #expect(RunGraph(jobs).longestPath() == [0: 0, 2: 0, 3: 2, 5: 2, 6: 2])
    }

    @Test("Jobs in a cycle appear once")
    func cycle() {
        let jobs = [job("x", after: ["y"]), job("y", after: ["x"]), job("z", parent: "z")]
        #expect(RunTree(jobs, total: 3).lines.map(\.job) == ["a/x", "a/y", "a/z"])
    }
}

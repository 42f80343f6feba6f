import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("Priorities and groups in commands and over HTTP", .wholeProduct, .timeLimit(.minutes(30)))
struct OrderOptionCommandTests {
    let recorder = Recorder()
    private static let advice = "needs the mode fair; to switch: gaia subsystem set test --mode fair"
    private static let keys = (0..<20).reversed().map { "k\($0)" }

    @discardableResult
    private func gaia(_ fleet: TestFleet, _ arguments: [String], status: Int32 = 0) async throws -> String {
        let run = try await Program.run(try Program.gaia, arguments, environment: fleet.place.environment)
        #expect(run.status == .exited(status), "\(arguments): \(run.output)")
        return run.output
    }

    @Test("gaia enqueue and gaia cron set check the options and the mode, and a file keeps its order", .long)
    func commands() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let job = ["--type", Work.type.name, "--payload", #"{"text":"a"}"#]
            let options = ["--priority", "-5", "--group", "g", "--group-failure", "skip", "--debounce", "1ms"]
            let (one, cron) = (["enqueue", "--key", "one"] + job, ["cron", "set", "n", "--every", "@yearly"] + job)
            for bad in [["--priority", "101"], ["--group", ""], ["--debounce", "1s"]] {
                try await gaia(fleet, one + bad, status: 64)
            }
            #expect(try await gaia(fleet, one + options, status: 1).contains("to switch:\n    gaia subsystem set test"))

            try await fleet.store.setMode(.fair, of: "test")
            try await gaia(fleet, cron + options, status: 64)
            try await gaia(fleet, cron + Array(options.dropLast(2)))
            #expect(try await gaia(fleet, ["cron", "show", "n", "--json"]).contains("group_failure"))
            #expect(try await gaia(fleet, one + options + ["--wait"]).contains("succeeded"))
            let shown = try await gaia(fleet, ["job", "show", "one"])
            #expect(shown.contains("g (on failure: skip)") && shown.contains("1ms, at most 10ms"), "\(shown)")

            // The first job of the group is an upstream job too.
            let lines =
                Self.keys.map { workJSON($0, $0, #", "group": "g""#) } + [
                    workJSON("last", "a", #", "after": ["test/k19"]"#)
                ]
            let file = FileManager.default.temporaryDirectory.appending(path: "jobs-\(UUID().uuidString).ndjson")
            let ends = ["\n", "\r", "\r\n"]
            try lines.indices.map { lines[$0] + ends[$0 % 3] }.joined().write(
                to: file, atomically: true, encoding: .utf8)
            defer { try? FileManager.default.removeItem(at: file) }
            try await gaia(fleet, ["enqueue", "--file", file.path])
            try await recorder.wait(for: "all jobs") { $0.count == lines.count + 1 }
            #expect(recorder.runs.map(\.context.key).filter { $0.hasPrefix("k") } == Self.keys)
        }
    }

    @Test("Over HTTP a switch of the mode counts at once, a request keeps its order, and the record has the options")
    func overHTTP() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(recorder)]) { web in
            let options = #", "priority": 7, "group": "g""#
            #expect(try await web.post(workJSON("a", "a", options)).isProblem(422, Self.advice))
            #expect(
                try await web.post(workJSON("n", "a", options + #", "cron": {"every": "@yearly"}"#)).isProblem(
                    422, Self.advice))
            #expect(try await web.post(workJSON("a", "a", #", "priority": 101"#)).isProblem(422, "from -100 to 100"))

            try await web.fleet.store.setMode(.fair, of: "test")
            let jobs = Self.keys.map { workJSON($0, $0, options) }.joined(separator: ",")
            let many = try await web.post(#"{"jobs": [\#(jobs)]}"#)
            #expect(many.json["jobs"]?.array?.allSatisfy { $0["status"] == .string("queued") } == true, "\(many)")
            let last = try await web.post(workJSON("a", "a", options), "?wait=60")
            #expect(last.json["state"] == .string("succeeded"), "\(last)")
            #expect(last.json["priority"] == .number(7) && last.json["group"] == .string("g"))
            #expect(recorder.runs.map(\.context.key) == Self.keys + ["a"])

            try await web.fleet.store.setMode(.fifo, of: "test")
            #expect(try await web.post(workJSON("b", "b", #", "priority": 1"#)).isProblem(422, Self.advice))
            #expect(try await web.post(workJSON("a", "a", options)).json["status"] == .string("duplicate"))
        }
    }
}

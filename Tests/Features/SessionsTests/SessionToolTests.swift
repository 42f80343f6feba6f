import FeatureTestKit
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing
import WebTestKit

@Suite("Operator tools with sessions", .wholeProduct, .long, .timeLimit(.minutes(30)))
struct SessionToolTests {
    /// Enqueues a task, and waits until it is offered.
    private func offer(_ pull: PullFleet, _ key: String, _ members: String) async throws {
        let payload = #"{"title": "t", "instructions": "i", \#(members)}"#
        try await pull.fleet.enqueue([Job(type: SessionTask.type, key: key, payload: Array(payload.utf8))])
        try await eventually("the offer") { try await pull.fleet.job(key) != nil }
    }

    private func expect(_ output: String, _ texts: String..., location: SourceLocation = #_sourceLocation) {
        for text in texts { #expect(output.contains(text), sourceLocation: location) }
    }

    /// Repeats a command until its exit status and output fit. These commands wait only a few seconds for a server.
    private func awaitOutput(
        of command: String, _ pull: PullFleet, status: Int32 = 0, _ fits: (String) -> Bool
    ) async throws {
        let arguments = command.split(separator: " ").map(String.init)
        var last = ""
        do {
            try await eventually("the output of \(command)") { () async throws -> Bool in
                let run = try await Program.run(try Program.gaia, arguments, environment: pull.environment)
                last = "\(run.status): \(run.output)"
                return run.status == .exited(status) && fits(run.output)
            }
        } catch let timeout as WaitTimeout {
            throw WaitTimeout("\(timeout); last \(last)")
        }
    }

    @Test("gaia job explain says what each task waits for")
    func explain() async throws {
        try await PullFleet.use { pull in
            func explain(_ key: String) async throws -> String {
                try await Program.run(
                    try Program.gaia, ["job", "explain", key],
                    environment: pull.environment.merging(["GAIA_PULL_AFFINITY_WAIT_MS": "3600000"]) { $1 }
                ).output
            }
            try await offer(pull, "first", #""paths": ["src"]"#)
            expect(try await explain("first"), "no session is available. Start a suitable session")
            let ada = try await pull.register("ada", #", "lesson": "maths""#)
            expect(try await explain("first"), "waits for a claim")
            let first = try await ada.claim()
            try await offer(pull, "second", #""paths": ["src/a.swift", "docs"]"#)
            expect(try await explain("second"), "used by the task first on the session ada")
            try await offer(pull, "behind", #""paths": ["docs/a"]"#)
            expect(try await explain("behind"), "reserved for the task second")
            try await offer(pull, "third", #""lesson": "maths""#)
            expect(try await explain("third"), "prefer the lesson maths")
            try await ada.send("progress", job: first, #", "question": "Which branch?""#)
            expect(try await explain("first"), "the answer to question 1", "gaia session questions session/first")
            expect(try await pull.gaia("session", "questions", "session/first"), "Which branch?", "gaia session answer")
            try await ada.send("renew", #", "busy_for_ms": 600000"#)
            expect(try await explain("third"), "all that can take it are busy")
            try await pull.fleet.place.withPool {
                try await $0.script("update gaia.ready_task set must_run_alone = true")
            }
            expect(try await explain("third"), "a worker that has no other jobs")
        }
    }

    @Test("Status, top, doctor and the gauges count sessions and offers, and report only real problems")
    func alarms() async throws {
        try await PullFleet.use { pull in
            let ada = try await pull.register("ada")
            try await offer(pull, "first", #""lesson": "l""#)
            let first = try await ada.claim()
            try await offer(pull, "second", #""lesson": "l""#)
            try await eventually("a leader") { try await pull.store.leader()?.leads == true }
            try await awaitOutput(of: "status --json", pull) { output in
                let status = try? JSONValue(Array(output.utf8))
                return status?["alarms"] == JSONValue.array([])
            }
            let backlog = try await pull.store.backlogs().first { $0.subsystem.name == "session" }
            #expect(backlog?.waiting == 1 && backlog?.running == 1 && backlog?.workers == 1)
            try await awaitOutput(of: "top --once", pull) { output in
                output.contains("workers: 1;") && output.contains("no problems")
            }

            try await offer(pull, "third", #""capabilities": ["gpu"]"#)
            try await pull.fleet.place.withPool {
                try await $0.script("select fixture.set_time('task entered', now() - interval '1 hour')")
            }
            try await ada.send("progress", job: first, #", "question": "Which branch?""#)
            #expect(try await pull.store.fleetState().workers == 1)
            #expect(try await pull.store.stuckTasks().map { $0.oldest >= .seconds(3_600) } == [true])

            _ = try await pull.web.servers[0].process.stop(grace: testTimeout)
            try await pull.enqueue("unseen")
            try await eventually("the job in its queue") { try await pull.fleet.place.ready(in: "gaia.jobs.demo") == 1 }
            let alarms = [
                "1 task has waited", "the capabilities gpu", "ada asks about session/first: Which branch?",
                "gaia.jobs.demo has 1 job, but no gaia web",
            ]
            let faults = ["offers-stuck", "session-waiting", "ada asks about session/first.", "web-absent"]
            for (command, texts) in [("status --check", alarms), ("doctor", faults)] {
                try await awaitOutput(of: command, pull, status: 1) { output in texts.allSatisfy { output.contains($0) }
                }
            }
            expect(try await pull.gaia("job", "explain", "demo/unseen"), "start\n      gaia web\n")
        }
    }
}

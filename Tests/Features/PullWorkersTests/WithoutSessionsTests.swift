import FeatureTestKit
import FleetHost
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PullWorkersFeature
import TestSupport
import Testing
import WebTestKit

@Suite("Pull workers without the feature sessions", .wholeProduct, .timeLimit(.minutes(30)))
struct WithoutSessionsTests {
    @Test("There is no subsystem session, and a job of another subsystem is stored, claimed and completed")
    func job() async throws {
        try await Ledger.with(migrated: false) { ledger in
            let store = ledger.store
            _ = try await store.migrate(Features([PullWorkersFeature()]).schemas)
            try await store.serveByPull("test")
            #expect(try await store.pullSubsystems() == ["test"])
            let intake = try await store.register(
                WorkerRegistration(
                    name: "web", host: "here", processID: 1, subsystems: ["test"], slots: 1, mode: .intake),
                lease: .seconds(3_600))
            let token = PullCredential(principal: "token:t:0", scopes: ["test"])
            let pull = PullLedger(
                ledger: ledger, intake: intake, term: try await store.beginTerm(name: "d"), token: token)

            try await pull.offer(["k"])
            let worker = try await pull.session("w") { $0.subsystems = ["test"] }
            #expect(try await pull.settle(pull.claim(worker).head(), by: worker) == .succeeded)
        }
    }

    @Test("The code of pull workers does not name sessions, tasks or lessons")
    func names() throws {
        let words = ["session", "lesson", "briefing", "questions", "affinity", "a task", "tasks", "gaia.task"]
        let folder = "\(packageRoot)/Sources/Features/PullWorkers"
        for path in try FileManager.default.subpathsOfDirectory(atPath: folder) where path.contains(".") {
            let text = try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8).lowercased()
            for word in words where text.contains(word) {
                Issue.record("\(path) contains '\(word)'. Move that code behind PullPlugin.")
            }
        }
    }

    @Test("After sessions are turned off, gaia web takes no tasks from their queue", .long)
    func turnedOff() async throws {
        try await PullFleet.use(settings: ["GAIA_FEATURES_OFF": "sessions"]) { pull in
            #expect(try await pull.store.pullSubsystems() == ["demo", "session"])
            try await pull.enqueue("k")
            try await eventually("the job to wait") { try await pull.web.count("backlog") == 1 }
            #expect(try await pull.web.count("worker where 'session' = any (subsystems)") == 0)
        }
    }
}

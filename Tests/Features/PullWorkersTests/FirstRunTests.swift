import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("The first run of a pull worker", .wholeProduct, .timeLimit(.minutes(30)))
struct FirstRunTests {
    private func register(for subsystems: String, _ pull: PullFleet) async throws -> HTTPAnswer {
        try await pull.post("", #"{"name": "n", "host": "h", "subsystems": \#(subsystems)}"#)
    }

    @Test("A worker adds the subsystem that its grant names, and gets its jobs. Names can have underscores")
    func adds() async throws {
        try await PullFleet.use { others in
            let pull = PullFleet(web: others.web, secret: try await others.web.addToken("shop", "work:my_shop"))
            #expect(try await register(for: #"["other"]"#, pull).status == 403)
            let worker = try await pull.register("a", #", "subsystems": ["my_shop"]"#)
            #expect(try await pull.store.pullSubsystems().filter { $0 != "session" } == ["demo", "my_shop"])
            try await pull.gaia("enqueue", "--type", "my_shop.send_mail.v1", "--key", "first")
            try await pull.store.pool.script(
                #"select gaia.enqueue_after('["my_shop/first"]', 'my_shop.send_mail.v1', '{}', 'second')"#)
            for key in ["first", "second"] {
                let job = try await worker.claim()
                #expect(job["id"]?.string == "my_shop/\(key)")
                try await worker.send("complete", job: job)
            }
        }
    }

    @Test(
        "It takes over no subsystem, also if no worker serves that now, and then adds none", arguments: ["idle", "api"])
    func existing(name: String) async throws {
        try await PullFleet.use { others in
            let pull = PullFleet(web: others.web, secret: try await others.web.addToken("all", "work:*"))
            try await pull.gaia("subsystem", "add", "idle")
            #expect(try await register(for: #"["\#(name)", "new"]"#, pull).status == 409)
            #expect(try await pull.store.pullSubsystems().filter { $0 != "session" } == ["demo"])
        }
    }

    @Test("A job that was claimed ahead and has not begun keeps its place and its deadline, unless it is cancelled")
    func unbegun() async throws {
        try await PullFleet.use { pull in
            for key in ["first", "second"] {
                try await pull.store.pool.script(
                    "select gaia.enqueue('demo.greet.v1', '{}', '\(key)', deadline => '1 hour')")
                try await eventually("the backlog") { try await pull.web.count("backlog where key = '\(key)'") == 1 }
            }
            let worker = try await pull.register("a")
            func release(_ job: JSONValue) async throws -> String? {
                try await worker.send("release", job: job, #", "begun": false"#).json["jobs"]?[0]?["state"]?.string
            }
            for _ in 1...3 {
                let job = try await worker.claim()
                #expect(job["key"]?.string == "first" && job["attempt"]?.int == 1)
                #expect(try await release(job) == "queued")
                #expect(try await pull.fleet.job("first")?.deadlineAt == nil)
            }
            let job = try await worker.claim()
            try await pull.gaia("job", "cancel", "demo/first")
            #expect(try await release(job) == "cancelled")
        }
    }

    @Test("A schedule with an interval ticks at its multiples, and each tick has a key of its own")
    func interval() async throws {
        try await PullFleet.use { pull in
            func set(_ every: String, zone: String = "UTC", status: Int32) async throws -> String {
                try await pull.gaia(
                    "cron", "set", "s", "--every", every, "--zone", zone, "--type", "demo.greet.v1", "--catch-up",
                    "all",
                    status: status)
            }
            #expect(try await set("@every 1500ms", status: 64).contains("whole seconds"))
            #expect(try await set("@every 2s", zone: "Europe/Berlin", status: 64).contains("no time zone"))
            #expect(try await set("@every 2s", status: 0).contains("next tick"))
            let worker = try await pull.register("a", #", "slots": 2"#)
            var ticks: [Int] = []
            for _ in 1...2 {
                let job = try await worker.claim()
                let context = JobContext(
                    type: "demo.greet.v1", key: job["key"]?.string ?? "", attempt: 1, token: 1, subject: nil,
                    traceparent: nil)
                ticks.append(Int(try #require(context.tick).timeIntervalSince1970))
                try await worker.send("complete", job: job)
            }
            #expect(ticks[0] % 2 == 0 && ticks[1] == ticks[0] + 2)
        }
    }
}

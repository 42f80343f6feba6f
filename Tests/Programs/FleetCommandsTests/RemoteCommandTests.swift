import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Commands over HTTP", .wholeProduct, .timeLimit(.minutes(30)))
struct RemoteCommandTests {
    /// Runs `gaia` with these settings and no others.
    private struct Shell {
        let environment: [String: String]

        @discardableResult
        func callAsFunction(_ line: String, status: Int32 = 0, saying text: String = "") async throws -> String {
            let arguments = line.split(separator: " ").map { String($0) }
            let run = try await Program.run(try Program.gaia, arguments, environment: environment)
            #expect(run.status == .exited(status) && (text.isEmpty || run.output.contains(text)), "\(line): \(run)")
            return run.output
        }
    }

    @Test(
        "Everyday commands need only GAIA_URL and GAIA_TOKEN, print the same, and their changes are under Activity",
        .long)
    func everyday() async throws {
        let work = Work.definition(Recorder()) { work, _ in
            if work.text == "fail" { throw JobFailure(.permanent, code: "broken", message: "it is broken") }
            return work.text
        }
        try await HTTPFleet.use(definitions: [work]) { web in
            let grants = ["view", "operate", "enqueue:*", "read:*", "cancel:*"]
            let remote = Shell(environment: ["GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("ada", grants)])
            let viewer = Shell(environment: ["GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("bob", "view")])
            let local = Shell(environment: web.fleet.place.environment)
            try await jobs(remote, web.fleet)
            let again = "enqueue --type test.work.v1 --key now --json --payload"
            for (rest, status, words) in [
                (#"{"text":"a"}"#, 0, #""status":"duplicate""#), (#"{"text":"b"}"#, 1, #""code":"key_conflict""#),
                (#"{"text":"a"} --wait --timeout 1h"#, 0, #"{"type":"test.work.v1","key":"now","state":"succeeded""#),
            ] as [(String, Int32, String)] {
                let printed = try await local("\(again) \(rest)", status: status, saying: words)
                #expect(try await remote("\(again) \(rest)", status: status) == printed)
            }
            try await viewer("dead list", saying: "permanent broken")
            try await remote("pause test --reason why", saying: "test is paused")
            try await remote("limit set api.host.* --rate 2.5/s --concurrency 3", saying: "2.50 per second")
            try await remote("limit close mail --for 1h", saying: "mail is closed until")
            try await remote(
                #"cron set a/b --every @yearly --type test.work.v1 --payload {"text":"a"}"#, saying: "next")
            try await remote("cron pause a/b", saying: "a/b: paused")
            for line in ["pause", "limit list", "cron list --json", "cron show a/b", "job show test/now"] {
                #expect(try await remote(line) == local(line))
            }
            try await viewer("status", saying: "SUBSYSTEM  WORKERS")
            try await viewer("resume test", status: 78, saying: "operate")
            try await remote("resume test", saying: "test is resumed")
            try await remote("resume test", status: 66, saying: "is not paused")
            try await remote("cron show a/b", saying: "a/b\n  state")
            try await remote("cron run a/b --id 1", saying: "test/cron/a/b/run-1 scheduled")
            try await remote("cron remove a/b")
            try await remote("limit open mail")
            try await remote("limit remove api.host.*")
            try await local("limit set mail --rate 1")
            try await local("subsystem add shop")
            try await local("dead drop test/dropped --yes")

            let actions = try await web.fleet.store.actions(atMost: 100).reversed()
            let overHTTP = [
                "cancel test/later", "retry test/failed", "pause test", "set limit api.host.*", "close limit mail",
                "set schedule a/b", "pause schedule a/b", "resume test", "resume test", "run schedule a/b",
                "remove schedule a/b", "open limit mail", "remove limit api.host.*",
            ]
            let byCommand = ["set limit mail", "add subsystem shop", "drop test/dropped"]
            #expect(
                actions.map { "\($0.actor): \($0.verb) \($0.target)" }
                    == overHTTP.map { "ada (API): \($0)" } + byCommand.map { "command: \($0)" })
            #expect(actions.allSatisfy { $0.outcome != nil } && actions.count { $0.outcome == "Refused." } == 1)

            let refusal = try await remote("limit set api.all --concurrency 2", status: 64, saying: "no effect")
            #expect(!refusal.contains("PostgreSQL"))
            try await remote("limit set api.host.* --rate 2.5")
            try await remote("limit close api.host.a --for 1h")
            #expect(try await remote("limit list").contains(/api\.host\.a \(by api\.host\.\*\) +2\.50/))

            try await remote("pause test")
            try await remote("resume test.work.v1", status: 66, saying: "to end that:\n    gaia resume test\n")
            let noScheme = Shell(environment: ["GAIA_URL": "localhost:8080", "GAIA_TOKEN": "a"])
            try await noScheme("status", status: 78, saying: "must begin with http://")
        }
    }

    private func jobs(_ remote: Shell, _ fleet: TestFleet) async throws {
        let enqueue = "enqueue --type test.work.v1"
        try await remote(#"\#(enqueue) --key now --payload {"text":"a"} --wait --timeout 1h"#, saying: "succeeded")
        try await remote(#"\#(enqueue) --key later --payload {"text":"a"} --delay 1d --subject mina"#)
        try await remote("job list --subject mina", saying: "later")
        try await remote("job explain test/later", saying: "test/later")
        try await remote("job cancel test/later")
        try await fleet.enqueue(["failed", "dropped"].map { try Job(Work("fail"), key: $0, replyTo: "reply") })
        for key in ["failed", "dropped"] { #expect(try await fleet.mailbox.reply(key).outcome == "discarded") }
        try await remote(#"dead retry test/failed --patch {"text":"fixed"}"#)
        try await eventually("the retry to succeed") { try await fleet.job("failed")?.state == "succeeded" }
    }

    @Test("The only cause is listed with all its subgroups, and commands that cannot act on it say why", .long)
    func onlyCause() async throws {
        let work = Work.definition(Recorder()) { work, _ in
            if work.text.isEmpty { return "" }
            throw JobFailure(.permanent, code: "broken", message: "the \(work.text) is broken")
        }
        try await HTTPFleet.use(definitions: [work]) { web in
            let shell = Shell(environment: web.fleet.place.environment)
            let things = ["door", "roof", "wall", "pump", "lamp"]
            try await web.fleet.enqueue(things.map { try Job(Work($0), key: $0) })
            for key in things { _ = try await web.fleet.mailbox.result(of: key) }
            while try await web.fleet.store.foldCauses() {}
            let list = try await shell("dead list test.work.v1")
            #expect(things.allSatisfy { list.contains("the \($0) is broken") }, "\(list)")
            try await shell("dead list test", status: 64, saying: "'test' is neither a whole type")
            let count = try await shell("bulk add cancel --type test.work.v1", status: 66, saying: "gaia bulk add drop")
            #expect(count.contains("No job to cancel") && !count.contains("ready"), "\(count)")
        }
    }

    @Test("A schedule shows a private payload, and runs, only with the grants for its type")
    func grants() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_HIDDEN_TYPES": "test"]) { web in
            try await web.fleet.store.put(
                CronSchedule(
                    name: "bell", expression: CronExpression("@yearly"), type: Work.type, payload: #"{"text":"secret"}"#
                ))
            let token = "Bearer \(try await web.addToken("bob", "view", "operate"))"
            for path in ["/v1/schedules", "/v1/schedules/bell"] {
                let hidden = try await web.http.send("GET", web.url + path, authorization: token)
                #expect(hidden.status == 200 && !hidden.text.contains("secret"), "\(hidden)")
                #expect(try await web.get(path).text.contains("secret"))
            }
            let run = try await web.http.send(
                "POST", web.url + "/v1/schedules/bell/run", body: "{}", authorization: token)
            #expect(run.isProblem(403, "enqueue:test.work.v1"), "\(run)")
        }
    }
}

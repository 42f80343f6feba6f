import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing
import WebTestKit

import struct FleetHost.Features

/// It imports no feature, and leaves out the data of one that was deleted.
@Suite("Erasing a person", .wholeProduct, .timeLimit(.minutes(30)))
struct ForgetTests {
    /// The id, and the name that all her data has.
    private static let (person, name) = ("zoe-4711", "Zoltana")
    private static let (hasLearners, hasMemories) = (has("usability"), has("memory"))

    private static func has(_ feature: String) -> Bool { Features.standard.isOn(feature) }

    private static func traces(in text: String) -> [Substring] {
        text.split(separator: "\n").filter { $0.contains(person) || $0.contains(name) }
    }

    @Test("Afterwards the database, the queues, the stream and the logs have no trace, and others keep their data")
    func everywhere() async throws {
        let recorder = Recorder()
        let work = Work.definition(recorder) { work, context in
            if context.key == "failed" { throw JobFailure(.permanent, code: "no", message: work.text) }
            if context.key == "running" { try await Task.sleep(for: noTimeLimit) }
            return work.text
        }
        try await HTTPFleet.use(definitions: [work]) { web in
            let fleet = web.fleet
            let subsystems = ["usability", "memory"].filter(Self.has)
            var logs = [web.servers[0].process]
            if !subsystems.isEmpty {
                let settings = ["GAIA_WORKER_SUBSYSTEMS": subsystems.joined(separator: ",")]
                logs.append(try await web.programs.serve("worker", "features", settings))
            }
            try await addJobs(fleet)
            if Self.hasLearners { try await addEvents(fleet) }
            if Self.hasMemories { try await addMemories(fleet) }
            try await recorder.awaitRun(of: "running")
            let deadCount = Self.hasLearners ? 3 : 2
            try await eventually("the dead letters") { try await fleet.place.ready(in: "gaia.dead") == deadCount }

            let printed = try await gaia(["forget", Self.person], fleet.place.environment)
            #expect(printed.contains("Removed:") && printed.contains("Expires by itself:"), "\(printed)")
            #expect(printed.contains("backups") && !printed.contains("Nothing was found"), "\(printed)")
            try await recorder.wait(for: "the handler to stop") { $0.contains { $0.end == .cancelled } }
            // One job was only in its queue, and two are sent again.
            try await fleet.addWorker([NoopParameters.definition])
            for key in ["done", "waiting"] { try await fleet.enqueue([job(key, correlationID: "again-\(key)")]) }
            try await fleet.enqueue([job("late-invalid", number: -1)])
            #expect(try await fleet.mailbox.reply("late-invalid").outcome == "rejected")
            for key in ["queued", "running", "again-waiting"] {
                #expect(try await fleet.mailbox.reply(key).errorCode == "erased", "\(key)")
            }
            #expect(try await fleet.mailbox.reply("again-done").outcome == "succeeded")
            try await fleet.mailbox.wait(for: "the results of the leader, and of the message that came back") {
                $0.results.count { $0.key == "running" } >= 2
            }
            #expect(recorder.runs.map(\.context.key).sorted() == ["done", "failed", "other", "running"])
            try await sendUnknownJobs(fleet)
            try await eventually("the others to be back, and the rest of the request") {
                try await fleet.place.ready(in: "gaia.dead") == deadCount
            }
            try await repeatOverHTTP(web)

            try await checkDatabase(fleet)
            let dead = try await fleet.dead(deadCount)
            for letter in dead {
                let text = "\(letter.properties) \(String(decoding: letter.body, as: UTF8.self))"
                #expect(Self.traces(in: text) == [] && text.contains("Benedikt"), "\(text)")
            }
            if Self.has("live") { try await checkStream(fleet) }
            for process in logs { #expect(Self.traces(in: process.capturedOutput) == []) }
            for queue in ["gaia.jobs.test", "gaia.jobs.gaia", "gaia.dead"] {
                #expect(try await fleet.leftover(in: queue) == 0)
            }
        }
    }

    @Test("If a store cannot be reached, the others are erased, and the command fails", .long)
    func incomplete() async throws {
        try await Isolated.use { place in
            let run = try await Program.run(
                try Program.gaia, ["forget", Self.person], environment: ["GAIA_DATABASE_URL": place.databaseURL])
            let parts = run.output.components(separatedBy: "NOT removed:")
            #expect(run.status == .exited(65) && parts.count == 2, "\(run.output)")
            #expect(parts[0].contains("contents of jobs") && parts.last?.contains("gaia.dead") == true, "\(run.output)")
        }
    }

    // MARK: Her data

    private func gaia(_ arguments: [String], _ environment: [String: String]) async throws -> String {
        let run = try await Program.run(try Program.gaia, arguments, environment: environment)
        #expect(run.status.isSuccess, "\(arguments): \(run.output)")
        return run.output
    }

    private func job(_ key: String, isHers: Bool = true, number: Int? = nil, correlationID: String? = nil) throws -> Job
    {
        try Job(
            Work(isHers ? Self.name : "Benedikt", number: number), key: key, replyTo: "reply",
            correlationID: correlationID, subject: isHers ? Self.person : "ben")
    }

    private func addJobs(_ fleet: TestFleet) async throws {
        try await fleet.enqueue([
            job("done"), job("failed"), job("running"), job("other", isHers: false), job("invalid", number: -1),
            job("other-invalid", isHers: false, number: -1),
            Job(
                type: NoopParameters.type, key: "queued", payload: Array("{}".utf8), replyTo: "reply",
                subject: Self.person),
        ])
        for key in ["done", "failed", "other"] { try await fleet.mailbox.reply(key) }
        try await fleet.store.pool.script(
            """
            select gaia.enqueue('test.work.v1', '{"text": "\(Self.name)"}', 'waiting', '1 day', subject => '\(Self.person)');
            select fixture.add_schedule('hers', '@yearly', now() + interval '1 day', 'test.work.v1', '\(Self.person)')
            """)
    }

    /// One batch of both learners succeeds, one waits, and one is dead-lettered because it has no app.
    private func addEvents(_ fleet: TestFleet) async throws {
        let events = [(Self.person, Self.name), ("ben", "Benedikt")].map { id, name in
            """
            {"id": "1", "at": "\(Date().ISO8601Format())", "kind": "help", "class": "7b", "learner": "\(id)", \
            "name": "\(name)", "lesson": "l", "item": "i"}
            """
        }.joined(separator: ",")
        let batch = #"{"app": "a", "events": [\#(events)]}"#
        try await fleet.enqueue([
            Job(type: "usability.record.v1", key: "events", payload: Array(batch.utf8), replyTo: "reply"),
            Job(type: "usability.record.v1", key: "no-app", payload: Array(#"{"events": [\#(events)]}"#.utf8)),
        ])
        #expect(try await fleet.mailbox.reply("events").output?["stored"]?.int == 2)
        #expect(try await count("usability.alert", fleet) == 2)
        try await fleet.store.pool.script(
            "select gaia.enqueue_known('usability.record.v1', '\(batch)', 'later', '1 day'), usability.take_snapshots()"
        )
    }

    private func addMemories(_ fleet: TestFleet) async throws {
        for (user, content) in [(Self.person, Self.name), ("ben", "Benedikt")] {
            let payload = Array(#"{"user": "\#(user)", "content": "\#(content)"}"#.utf8)
            let key = "memory-\(user.count)"
            try await fleet.enqueue([Job(type: "memory.store.v1", key: key, payload: payload, replyTo: "reply")])
            #expect(try await fleet.mailbox.reply(key).outcome == "succeeded")
        }
        for (user, principal) in [(Self.person, "token:tutor:00000000"), ("diary", "user:\(Self.person)")] {
            try await fleet.store.pool.script(
                """
                select gaia.memory_add(
                    '\(principal)', '\(user)', 'fact', '\(Self.name)', 'english', '{}', '{}', '', '', null, 9, null, 9, 99999, null)
                """)
        }
    }

    /// The dispatcher dead-letters these: a job of hers, and a request with jobs of both.
    private func sendUnknownJobs(_ fleet: TestFleet) async throws {
        let jobs = [(Self.person, Self.name), ("ben", "Benedikt")].map { id, name in
            #"{"type": "nowhere.do.v1", "key": "k\#(id.count)", "payload": {"text": "\#(name)"}, "subject": "\#(id)"}"#
        }
        let request = Array(#"{"jobs": [\#(jobs.joined(separator: ","))]}"#.utf8)
        let hers = Job(
            type: "nowhere.do.v1", key: "lost", payload: Array("{}".utf8), replyTo: "reply", subject: Self.person)
        try await fleet.publish([
            AMQPMessage(exchange: FleetBroker.enqueueExchange, routingKey: "", body: request), hers.message(),
        ])
        #expect(try await fleet.mailbox.reply("lost").outcome == "rejected")
    }

    // MARK: Checks

    private func count(_ rows: String, _ fleet: TestFleet) async throws -> Int {
        let statement = PostgresStatement(name: "count \(rows)", sql: "select count(*) from \(rows)")
        return try #require(try await fleet.store.pool.execute(statement).first).get(0)
    }

    private func repeatOverHTTP(_ web: HTTPFleet) async throws {
        let remote = ["GAIA_URL": web.url, "GAIA_TOKEN": HTTPFleet.token]
        let printed = try await gaia(["forget", Self.person, "--json"], remote)
        let answer = try JSONValue(Array(printed.utf8))
        let counts = try #require(answer["stores"]?.array).compactMap { $0["count"]?.int }
        #expect(answer["complete"] == .bool(true) && Set(counts) == [0], "\(printed)")
        guard Self.hasMemories else { return }
        let memory = #"{"user": "\#(Self.person)", "content": "\#(Self.name)"}"#
        let refusal = try await web.http.send("POST", web.url + "/memories", body: memory)
        #expect(refusal.isProblem(409, "erased"), "\(refusal)")
    }

    private func checkDatabase(_ fleet: TestFleet) async throws {
        let dump = try await Program.run("pg_dump", ["--data-only", fleet.place.databaseURL])
        #expect(dump.status.isSuccess && Self.traces(in: dump.output) == [])
        #expect(try await fleet.job("other")?.output?.contains("Benedikt") == true)
        if Self.hasMemories { #expect(try await count("gaia.memory", fleet) == 1) }
        guard Self.hasLearners else { return }
        for table in ["usability.event", "usability.alert"] { #expect(try await count(table, fleet) == 1, "\(table)") }
        let later = try await fleet.job("later")
        #expect(later?.state == "scheduled" && later?.payload.contains("Benedikt") == true)
    }

    private func checkStream(_ fleet: TestFleet) async throws {
        try await fleet.publish([.event("end", [], correlationID: nil)])
        let stream = AMQPSubscription(
            queue: "gaia.live", prefetch: 100, arguments: ["x-stream-offset": .string("first")])
        let consumer = AMQPConsumer(configuration: fleet.place.amqp, subscriptions: [stream], logger: testLogger)
        async let _ = consumer.run()
        var text = ""
        for await batch in consumer.deliveries {
            for event in batch { text += "\(event.properties) \(String(decoding: event.body, as: UTF8.self))\n" }
            if batch.contains(where: { $0.routingKey == "end" }) { break }
            consumer.acknowledge(batch.map(\.tag))
        }
        await consumer.close()
        #expect(text.contains("gaia.subject.") && Self.traces(in: text) == [])
    }
}

import AMQPClient
import FleetBroker
import FleetModel
import FleetOperations
import FleetStore
import FleetTestKit
import Foundation
import TestSupport
import Testing

/// A member of `JobDocument` that is an option, with a value that is not its default.
private struct Sample: Sendable {
    let member, json: String
    /// Its header in a message. Nil if it is a property there, or a message cannot have it.
    var header: String?
    /// The members that it needs, each followed by a comma.
    var needs = ""
    /// An SQL condition on `job`, if `gaia.options_of` does not return the member as it was given.
    var condition: String?
    /// Whether `Job.message` writes it.
    var isInMessage = true
    var isInSchedule = true

    static let all = [
        Sample(member: "reply_to", json: #""results""#), Sample(member: "correlation_id", json: #""c""#),
        Sample(member: "subject", json: #""ann""#, header: "x-gaia-subject"),
        Sample(member: "headers", json: #"{"tenant":"acme"}"#, header: "x-gaia-headers"),
        Sample(member: "max_attempts", json: "3", header: "x-gaia-max-attempts"),
        Sample(member: "backoff", json: #""fixed 5s""#, header: "x-gaia-backoff"),
        Sample(member: "deadline_ms", json: "90000", header: "x-gaia-deadline-ms"),
        Sample(member: "run", json: #""r""#, header: "x-gaia-run", isInSchedule: false),
        Sample(member: "priority", json: "7", header: "x-gaia-priority"),
        Sample(member: "group", json: #""g""#, header: "x-gaia-group"),
        Sample(member: "group_failure", json: #""skip""#, header: "x-gaia-group-failure", needs: #""group":"f","#),
        Sample(
            member: "debounce_ms", json: "60000", header: "x-gaia-debounce-ms", needs: #""group":"d","#,
            isInSchedule: false),
        Sample(
            member: "debounce_max_ms", json: "70000", header: "x-gaia-debounce-max-ms",
            needs: #""group":"m","debounce_ms":60000,"#, isInSchedule: false),
        Sample(
            member: "expires_at", json: #""2099-01-31T08:00:00Z""#, header: "x-gaia-expires-at",
            condition: "\(expiry) = '2099-01-31T08:00:00Z'", isInSchedule: false),
        Sample(
            member: "expires_in_ms", json: "86400000", header: "x-gaia-expires-at",
            condition: "\(expiry) - now() between '23 hours' and '25 hours'"),
        Sample(
            member: "delay_ms", json: "86400000", header: "x-gaia-delay-ms",
            condition: "not_before - now() between '23 hours' and '25 hours'", isInMessage: false, isInSchedule: false),
        Sample(
            member: "after", json: #"[{"job":"test/first"}]"#,
            condition: "exists (select from gaia.dependency where key = job.key and upstream_key = 'first')",
            isInMessage: false, isInSchedule: false),
    ]

    private static let expiry = "(select start_by from gaia.job_deadline where key = job.key)"

    /// Its name in Python and in the commands.
    var name: String { member == "max_attempts" ? "attempts" : member.replacing("_ms", with: "") }

    /// A job whose key names the way that it takes.
    func text(_ way: String, with other: String = "", hasOption: Bool = true) -> String {
        let option = hasOption ? #""\#(member)":\#(json),"# : ""
        return #"{\#(needs)\#(option)\#(other)"type":"test.do.v1","key":"\#(way)-\#(member)","payload":{}}"#
    }

    func document(_ way: String) throws -> JobDocument { try JobDocument(Array(text(way).utf8)) }

    func schedule(hasOption: Bool = true) throws -> CronSchedule? {
        CronSchedule(
            try JobDocument(Array(text("cron", with: #""cron":{"every":"@yearly"},"#, hasOption: hasOption).utf8)))
    }

    /// The job as a worker reads it from its message.
    func delivered(_ way: String) throws -> ClaimRequest {
        let message = try document(way).job.message()
        let delivery = AMQPDelivery(
            tag: AMQPDeliveryTag(generation: 0, channel: 0, value: 0), queue: "", exchange: message.exchange,
            routingKey: message.routingKey, redelivered: false, properties: message.properties, body: message.body,
            bodyBytes: UInt64(message.body.count))
        let job = try Job(delivery, payloadBytesMax: 100)
        return ClaimRequest(job: job, payload: "{}", attemptsMax: job.attemptsMax ?? 5)
    }
}

extension Ledger {
    /// Expects that the job with this key has the option, and that Swift can read it back.
    fileprivate func expect(_ sample: Sample, inJob key: String) async throws {
        let condition = sample.condition ?? "gaia.options_of(job) -> '\(sample.member)' = '\(sample.json)'"
        let found = try await lines(
            "select coalesce(gaia.options_of(job), '{}')::text from gaia.job where key = '\(key)' and \(condition)")
        #expect(found.count == 1, "the job \(key) was not stored with \(sample.member)")
        guard let stored = found.first, sample.condition == nil else { return }
        var job = Ledger.request(key).job
        let flaw = job.setOptions(stored: stored)
        #expect(flaw == nil)
        #expect(try RawJSON(job.storedOptions ?? "{}")[sample.member]?.text == sample.json, "\(key)")
    }
}

@Suite("Every option of a job")
struct EveryOptionTests {
    @Test("Each option has a sample")
    func samples() {
        #expect(Set(Sample.all.map(\.member) + ["type", "key", "payload", "cron"]) == Set(JobDocument.members))
    }

    @Test("A document is read and written with each option, also after middleware has set the job's options")
    func documents() throws {
        for sample in Sample.all {
            let given = try sample.document("document")
            var job = Ledger.request("k").job
            job.options = given.job.options
            for line in [given.line, try job.document(for: .transaction).line] {
                #expect(try RawJSON(line)[sample.member]?.text == sample.json, "\(line)")
            }
        }
    }

    @Test("Each option is stored from a request, from SQL, and from a message that is claimed or goes to the backlog")
    func jobs() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: Ledger.subsystem)
            let worker = try await ledger.worker()
            for sample in Sample.all {
                #expect(try await ledger.store.schedule([sample.document("request")]) == [.scheduled])
                #expect(try await ledger.lines("select gaia.enqueue_json('\(sample.text("sql"))')") == ["scheduled"])
                if sample.isInMessage {
                    _ = try await ledger.store.store([sample.delivered("backlog")], by: worker)
                    _ = try await ledger.claim(sample.delivered("claim"), by: worker)
                }
                for way in ["request", "sql"] + (sample.isInMessage ? ["backlog", "claim"] : []) {
                    try await ledger.expect(sample, inJob: "\(way)-\(sample.member)")
                }
                // A deleted job must leave no row of its option behind, which its next job would meet.
                _ = try await ledger.lines("select gaia.delete_jobs('test', '{sql-\(sample.member)}')::text")
                try await ledger.pool.script("select fixture.lose_scheduled_rows()")
                #expect(try await ledger.lines("select gaia.enqueue_json('\(sample.text("sql"))')") == ["scheduled"])
            }
        }
    }

    @Test("A schedule refuses an option, or counts it as a change and gives it to its jobs")
    func schedules() async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: Ledger.subsystem)
            for sample in Sample.all {
                guard sample.isInSchedule else {
                    #expect(throws: InvalidJobDocument.self, "\(sample.member)") { try sample.schedule() }
                    continue
                }
                try await ledger.store.put(#require(try sample.schedule(hasOption: false)))
                let schedule = try #require(try sample.schedule())
                #expect(try await ledger.store.put(schedule).isChanged, "\(sample.member)")
                #expect(try await !ledger.store.put(schedule).isChanged, "\(sample.member)")
                #expect(try await ledger.store.schedule(named: schedule.job.key)?.jobOptions == schedule.job.options)
                let run = try #require(try await ledger.store.runSchedule(schedule.job.key, id: "1"))
                try await ledger.expect(sample, inJob: run.job.key)
            }
        }
    }

    @Test("The HTTP schemas, the description of messages, the Python library and the commands name each option")
    func names() throws {
        let schemas = JSONSchema.components(of: [.job, .schedule])
        for name in ["Job", "Schedule"] {
            #expect(schemas[name]?["properties"]?.members?.keys.sorted() == JobDocument.members.sorted(), "\(name)")
        }
        func text(_ path: String) throws -> String {
            try String(contentsOfFile: "\(packageRoot)/\(path)", encoding: .utf8)
        }
        let (amqp, python) = try (text("docs/tools/amqp.yaml"), text("clients/python/src/gaia_fleet/options.py"))
        let commands = try text("docs/reference/commands.md")
        for sample in Sample.all {
            let flag = sample.name == "headers" ? "header" : sample.name.replacing("_", with: "-")
            let (isInPython, isInCommands) = (python.contains("    \(sample.name): "), commands.contains("--\(flag) "))
            #expect(isInPython, "options.py lacks \(sample.name)")
            #expect(isInCommands, "no command has --\(flag)")
            guard let name = sample.header ?? (sample.isInMessage ? sample.member : nil) else { continue }
            let isDescribed = amqp.contains(" \(name):")
            #expect(isDescribed, "amqp.yaml lacks \(name)")
        }
    }
}

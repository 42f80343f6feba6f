import JSONText

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// A job or schedule as a JSON object, as read by `gaia enqueue` and by the dispatcher's AMQP and HTTP interfaces:
///
/// ```json
/// {"type": "api.request.v1", "key": "order-17", "payload": {"url": "http://…"}, "delay_ms": 5000}
/// ```
///
/// `type`, `key` and `payload` are required. Optional: `delay_ms`, `expires_at` or `expires_in_ms`, `deadline_ms`, `max_attempts`, `reply_to`,
/// `correlation_id`, `subject`, `run`, `headers`, `backoff` (see ``Backoff``), `after` (see ``Upstream``), `priority`, and
/// `group`, `group_failure`, `debounce_ms` and `debounce_max_ms` (see ``JobGroup``). Unknown members are an error, so that a misspelt name is noticed.
/// An option that is `null` counts as absent. A fraction of a millisecond is rounded up.
///
/// With `cron` (see ``JobSchedule``) it is a schedule, and the key is the schedule's name. Each time it is due, it creates a job
/// with this type, payload and options. A schedule cannot have `delay_ms`, `expires_at`, `after` or `run`.
public struct JobDocument: Sendable, Equatable {
    /// The type, key and options.
    public private(set) var job: Job
    /// The payload as the text of ``RawJSON``.
    public let payload: String
    /// How long to wait before the job runs. Nil means no delay.
    public var delay: Duration? { job.delay }
    /// When the schedule is due. Nil for a single job.
    package let cron: CronRequest?
    /// The jobs that it waits for.
    public var after: [Upstream] { job.after }

    /// The longest delay: ten years. A longer one is probably a mistake in the unit.
    package static let delayMax: Duration = .seconds(10 * 365 * 86_400)

    package init(job: Job, payload: String, delay: Duration?, cron: CronRequest? = nil, after: [Upstream] = []) {
        self.job = job
        self.payload = payload
        self.cron = cron
        self.job.delay = delay
        self.job.after = after
    }

    /// Whether the job is due now. Otherwise it is stored in the ledger until it is due.
    package var isImmediate: Bool { cron == nil && after.isEmpty && (delay ?? .zero) <= .zero }

    /// Whether the job can be published to its subsystem's queue. One with a priority or a group goes to the ledger instead. There
    /// it is checked against the mode, keeps its order, and does not wait behind the jobs in the broker. So does one with an
    /// expiry, because the leader cannot end a job that is only in a queue.
    package var isForQueue: Bool { isImmediate && !job.needsBacklog && job.expiry == nil }

    /// Whether the job can be published before the ledger has it. A run must know all its jobs, or it could end too early.
    package var isDirect: Bool { isForQueue && job.run == nil }

    /// What is wrong with the options of the job, also in combination with `after` and `cron`, or nil.
    package var flawInOptions: String? {
        if cron != nil, job.group?.debounce != nil {
            return "a schedule cannot have a debounce; remove it, and set the overlap to 'skip' instead"
        }
        if let cron, cron.expression.intervalSeconds != nil, cron.zone != "UTC" {
            return "an interval has no time zone; remove the zone, or use a cron expression such as '0 */6 * * *'"
        }
        return job.flawInOptions ?? after.flaw(inOrderOf: job)
    }

    /// A copy with a changed job.
    package func with(_ change: (inout Job) throws -> Void) rethrows -> JobDocument {
        var document = self
        try change(&document.job)
        return document
    }

    /// A copy in this run, unless it names its own.
    package func joining(_ run: String?) throws(InvalidJobDocument) -> JobDocument {
        guard let run, job.run == nil else { return self }
        let document = with { $0.run = run }
        if let flaw = document.job.flawInOptions { throw InvalidJobDocument(flaw) }
        // Reading it again refuses a schedule.
        return cron == nil ? document : try JobDocument(Array(document.line.utf8))
    }

    /// A copy with the delay and the expiry that the headers of its request give to all jobs.
    package func applying(delay: Duration?, expiry: JobExpiry?) throws(InvalidJobDocument) -> JobDocument {
        if delay == nil, expiry == nil { return self }
        guard cron == nil, delay == nil || self.delay == nil, expiry == nil || job.expiry == nil else {
            throw InvalidJobDocument(
                "the request has a header for a delay or an expiry, but '\(job.key)' has its own or is a schedule; remove one"
            ).naming(line[...].utf8)
        }
        var job = job
        job.expiry = expiry ?? job.expiry
        return JobDocument(job: job, payload: payload, delay: delay ?? self.delay, after: after)
    }

    /// Reads one job.
    ///
    /// - Parameter text: the text of a ``RawJSON``.
    package init(compact text: Substring.UTF8View) throws(InvalidJobDocument) {
        do { try self.init(reading: text) } catch { throw error.naming(text) }
    }

    private init(reading text: Substring.UTF8View) throws(InvalidJobDocument) {
        let fields = try DocumentFields(
            text, of: "a job", known: Self.members, keepingNull: ["payload"], otherwise: "a job must be a JSON object"
        )
        guard let typeName = try fields.string("type") else { throw InvalidJobDocument("'type' is missing") }
        guard let key = try fields.string("key") else {
            throw InvalidJobDocument("'key' is missing; it is the idempotency key")
        }
        guard let payload = fields["payload"] else { throw InvalidJobDocument("'payload' is missing") }
        try Self.checkDepth(of: payload)
        let type: JobType
        do { type = try JobType(validating: typeName) } catch { throw InvalidJobDocument(error.description) }
        if let flaw = Job.flaw(inKey: key) { throw InvalidJobDocument(flaw) }
        self.payload = String(Substring(payload))
        var job = Job(type: type, key: key, payload: Array(payload))
        var unreadable: InvalidJobDocument?
        job.options = JobOptions(fields, flaw: &unreadable)
        if let unreadable { throw unreadable }
        if let flaw = Job.flaw(inRun: job.run) ?? JobHeaders.flaw(in: job.headers) ?? job.flawInOptions {
            throw InvalidJobDocument(flaw)
        }
        for (name, value) in [
            ("reply_to", job.replyTo), ("correlation_id", job.correlationID), ("subject", job.subject),
        ] {
            if let value, let flaw = Job.flaw(inShortText: value) { throw InvalidJobDocument("'\(name)' \(flaw)") }
        }
        self.job = job
        cron = if let text = fields["cron"] { try CronRequest(compact: text) } else { nil }
        if cron != nil { try Self.checkSchedule(fields, key) }
        if let flaw = flawInOptions { throw InvalidJobDocument(flaw) }
    }

    /// The request was read with room for the levels around its payloads, so a payload can still be too deep.
    private static func checkDepth(of payload: Substring.UTF8View) throws(InvalidJobDocument) {
        let brackets = payload.count { $0 == UInt8(ascii: "{") || $0 == UInt8(ascii: "[") }
        guard brackets > CanonicalJSON.depthMax else { return }
        do { _ = try RawJSON(Array(payload)) } catch { throw InvalidJobDocument(error.description) }
    }

    private static func checkSchedule(_ fields: DocumentFields, _ key: String) throws(InvalidJobDocument) {
        for (name, reason) in [
            ("delay_ms", "'every' says when its jobs run"), ("after", "each tick would wait for the same jobs"),
            ("run", "each tick starts a run of its own"),
            ("expires_at", "each tick needs its own time, from 'expires_in_ms'"),
        ] where fields[name] != nil {
            throw InvalidJobDocument("'\(name)' cannot be combined with 'cron', because \(reason); remove one of them")
        }
        guard key.utf8.count <= CronRequest.nameBytesMax else {
            throw InvalidJobDocument(
                "the key has \(key.utf8.count) bytes; the key of a schedule is its name and can have at most "
                    + "\(CronRequest.nameBytesMax)")
        }
    }

    /// Reads one job from JSON text.
    package init(_ bytes: [UInt8]) throws(InvalidJobDocument) {
        let text: String
        do { text = try RawJSON(jobs: bytes).text } catch { throw InvalidJobDocument(error.description) }
        try self.init(compact: text[...].utf8)
    }
}

extension JobDocument {
    /// The job as a line of a file.
    package var line: String { line(hasKey: true) }

    /// - Parameters:
    ///   - hasPriority: whether to write a priority of 0 too.
    ///   - hasSender: whether to write the producer. Only the ledger accepts that, for a child.
    package func line(hasKey: Bool, hasPriority: Bool = false, hasSender: Bool = false) -> String {
        JSONWriter.object { text in
            text.member("type", job.type.name)
            if hasKey { text.member("key", job.key) }
            text.member("payload", json: payload)
            if let delay { text.member("delay_ms", delay.milliseconds) }
            if let cron {
                text.beginObject("cron")
                text.member("every", cron.expression.description)
                text.member("zone", cron.zone)
                text.member("catch_up", cron.catchUp.rawValue)
                text.member("overlap", cron.overlap.rawValue)
                text.endObject()
            }
            job.options.write(to: &text)
            if hasPriority, job.priority == 0 { text.member("priority", 0) }
            if hasSender, let producer = job.producer { text.member("sender", producer) }
            if !after.isEmpty { text.member("after", json: after.document) }
        }.text
    }
}

extension RawJSON {
    /// Reads a job or a request with jobs. The three levels of `{"jobs": [{…}]}` do not count for the depth of a payload.
    package init(jobs bytes: [UInt8]) throws(InvalidJSON) {
        self.init(unchecked: try JSONNormalizer.text(of: bytes, as: .asGiven, outerLevels: 3))
    }

    /// A member of an object. Nil if it is absent or null.
    package func option(_ name: String) -> RawJSON? { self[name].flatMap { $0.text == "null" ? nil : $0 } }
}

/// The members of a JSON object. Unknown members are an error, and a member that is null counts as absent.
package struct DocumentFields {
    private var fields: [String: Substring.UTF8View] = [:]

    /// - Parameters:
    ///   - text: the text of a ``RawJSON``.
    ///   - keepingNull: the members for which null is a value, such as a payload.
    package init(
        _ text: Substring.UTF8View, of what: String, known: [String], keepingNull: [String] = [], otherwise: String
    ) throws(InvalidJobDocument) {
        guard let members = JSONSlices.members(of: text) else { throw InvalidJobDocument(otherwise) }
        for member in members { fields[member.name] = member.value }
        for name in fields.keys.sorted() where !known.contains(name) {
            throw InvalidJobDocument(
                "'\(name)' is not a member of \(what); allowed are \(known.joined(separator: ", "))")
        }
        for member in members where member.value.elementsEqual("null".utf8) && !keepingNull.contains(member.name) {
            fields[member.name] = nil
        }
    }

    /// The members of an object that the fleet has written, whatever their names. Any other text has none.
    init(stored text: String?) {
        guard let text, let json = try? RawJSON(jobs: Array(text.utf8)) else { return }
        for member in JSONSlices.members(of: json.text[...].utf8) ?? [] where !member.value.elementsEqual("null".utf8) {
            fields[member.name] = member.value
        }
    }

    package subscript(_ name: String) -> Substring.UTF8View? { fields[name] }

    package func string(_ name: String) throws(InvalidJobDocument) -> String? {
        guard let text = fields[name] else { return nil }
        guard text.first == UInt8(ascii: "\"") else { throw InvalidJobDocument("'\(name)' must be a string") }
        guard let value = JSONString.text(text) else {
            throw InvalidJobDocument("'\(name)' must be a string without unpaired surrogates")
        }
        return value
    }

    /// Reads a whole number. `5.0` is accepted too, because some encoders know only floating-point numbers.
    /// A member in milliseconds can have a fraction, which is rounded up.
    package func integer(_ name: String, _ range: ClosedRange<Int>) throws(InvalidJobDocument) -> Int? {
        guard let text = fields[name].map({ String(Substring($0)) }) else { return nil }
        let isTime = WholeMilliseconds.applies(to: name)
        guard let value = Int(text) ?? Double(text).flatMap({ isTime ? WholeMilliseconds.of($0) : Int(exactly: $0) }),
            range.contains(value)
        else {
            throw InvalidJobDocument(
                "'\(name)' must be a \(isTime ? "" : "whole ")number from \(range.lowerBound) to \(range.upperBound)")
        }
        return value
    }
}

/// A request to the dispatcher with several jobs: `{"jobs": [job, …]}`.
package struct EnqueueRequest: Sendable {
    /// The jobs. An invalid job has its error instead.
    package let jobs: [Result<JobDocument, InvalidJobDocument>]

    /// The maximum number of jobs in one request.
    package static let jobsMax = 10_000

    /// Reads a request.
    ///
    /// - Parameter text: the text of a ``RawJSON``.
    package init(
        compact text: Substring.UTF8View, atMost jobsMax: Int = EnqueueRequest.jobsMax
    ) throws(InvalidJobDocument) {
        guard let members = JSONSlices.members(of: text), members.count == 1, members[0].name == "jobs",
            let elements = JSONSlices.elements(of: members[0].value)
        else {
            throw InvalidJobDocument("a request must be an object with one member, 'jobs', which is a list of jobs")
        }
        guard elements.count <= jobsMax else {
            throw InvalidJobDocument("the request has \(elements.count) jobs; at most \(jobsMax) are allowed")
        }
        jobs = elements.map { element in
            do throws(InvalidJobDocument) {
                return .success(try JobDocument(compact: element))
            } catch {
                return .failure(error)
            }
        }
    }

    /// Whether the text of a ``RawJSON`` is such a request, and not a single job.
    package static func matches(_ text: Substring.UTF8View) -> Bool {
        JSONSlices.members(of: text)?.contains { $0.name == "jobs" } ?? false
    }
}

/// A JSON document is not a valid job. The description says why.
package struct InvalidJobDocument: Error, Sendable, Equatable, CustomStringConvertible {
    package let description: String
    /// What can be read of the job's name, so that the jobs that wait for it can be refused too.
    package private(set) var subsystem, key: String?

    package init(_ description: String) { self.description = description }

    /// The same error, for a request whose keys are all changed in this way.
    package func withKey(_ change: (String) -> String) -> InvalidJobDocument {
        var error = self
        error.key = key.map(change)
        return error
    }

    fileprivate func naming(_ text: Substring.UTF8View) -> InvalidJobDocument {
        var error = self
        for member in JSONSlices.members(of: text) ?? [] where member.value.first == UInt8(ascii: "\"") {
            if member.name == "key" { error.key = JSONString.text(member.value) }
            guard member.name == "type", let type = JSONString.text(member.value) else { continue }
            let subsystem = String(type.prefix { $0 != "." })
            if subsystem != type, JobType.isSubsystem(subsystem) { error.subsystem = subsystem }
        }
        return error
    }
}

extension Job {
    /// Checks an idempotency key. Returns what is wrong with it, or nil.
    package static func flaw(inKey key: String) -> String? {
        if key.isEmpty { return "the idempotency key is empty; use a text that is unique to this job" }
        if key.utf8.count > JobIdentity.keyBytesMax {
            return
                "the idempotency key has \(key.utf8.count) bytes; at most \(JobIdentity.keyBytesMax) are allowed, "
                + "so use a hash of it"
        }
        if key.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) {
            return "the idempotency key contains a control character; use printable text"
        }
        return nil
    }

    /// Checks a text that is sent as an AMQP short string. Returns what is wrong with it, or nil.
    package static func flaw(inShortText text: String) -> String? {
        if text.utf8.count > 255 { return "has \(text.utf8.count) bytes; at most 255 are allowed" }
        if text.utf8.contains(0) { return "contains a NUL character" }
        return nil
    }
}

/// A job to publish: its type, idempotency key, payload and options.
public struct Job: Sendable, Equatable {
    /// The job's type, whose first part chooses the queue.
    public var type: JobType
    /// The idempotency key. A second job with the same key in the same subsystem is a repeat of the first: it gets the same
    /// result and runs nothing.
    public var key: String
    /// The parameters, as JSON text in UTF-8.
    public var payload: [UInt8]
    /// A queue that gets a copy of the result. The result is always published to the exchange `gaia.results`.
    package var replyTo: String?
    /// Copied into the result. If nil, the result has the key instead.
    package var correlationID: String?
    /// The user or group that the job is for. Events name it.
    package var subject: String?
    /// The W3C trace context of the caller.
    public var traceparent: String?
    /// How long the job may take in total, including all retries. The time runs from the first claim. Nil means no limit.
    /// The type's timeout still applies to each attempt.
    package var deadline: Duration?
    /// When the job expires if it has not started. Nil means never.
    package var expiry: JobExpiry?
    /// The maximum number of attempts. If nil, the type's retry policy decides.
    package var attemptsMax: Int?
    /// The pauses between attempts. If nil, the type's retry policy decides.
    package var backoff: Backoff?
    /// From -100 to 100. Of the waiting jobs of a subsystem, those with the highest priority start first. Any value but 0 needs a
    /// subsystem in the mode `fair`.
    package var priority = 0 { didSet { priorityMark.isSet = true } }
    /// A called child inherits its priority, unless one was set. That can be 0.
    var priorityMark = Mark()
    /// The jobs of a group run one at a time, in the order of their arrival. It needs a subsystem in the mode `fair`.
    package var group: JobGroup?
    /// The name of the run that the job belongs to. The jobs that it enqueues or calls inherit it, unless they are debounced.
    package var run: String?
    /// See ``JobHeaders``.
    package var headers: [String: String] = [:]
    /// How long to wait before the job runs. This and `after` are not part of a job's message: only a ``JobDocument`` has them.
    package var delay: Duration?
    /// The jobs that it waits for.
    package var after: [Upstream] = []
    /// The name of the program that publishes the job.
    public var producer: String?

    /// The Swift type that the payload was made from. With it, the sender can check the payload as a worker will.
    var origin = Origin()

    /// It does not count when jobs are compared.
    struct Origin: Sendable, Equatable {
        var parameters: (any JobParameters.Type)?

        static func == (_: Origin, _: Origin) -> Bool { true }
    }

    /// A flag that does not count when jobs are compared.
    struct Mark: Sendable, Equatable {
        var isSet = false

        static func == (_: Mark, _: Mark) -> Bool { true }
    }

    package init(
        type: JobType, key: String, payload: [UInt8], replyTo: String? = nil, correlationID: String? = nil,
        subject: String? = nil, traceparent: String? = nil, deadline: Duration? = nil, attemptsMax: Int? = nil,
        backoff: Backoff? = nil, priority: Int = 0, group: JobGroup? = nil,
        run: String? = nil, headers: [String: String] = [:], producer: String? = nil
    ) {
        self.type = type
        self.key = key
        self.payload = payload
        self.replyTo = replyTo
        self.correlationID = correlationID
        self.subject = subject
        self.traceparent = traceparent
        self.deadline = deadline
        self.attemptsMax = attemptsMax
        self.backoff = backoff
        self.priority = priority
        self.group = group
        self.run = run
        self.headers = headers
        self.producer = producer
    }

    /// Creates a job from typed parameters, for ``JobContext/enqueue(_:after:before:always:onFailure:)``.
    ///
    /// - Throws: `EncodingError` if the parameters cannot be written as JSON.
    public init<Parameters: JobParameters>(_ parameters: Parameters, key: String, options: JobOptions = JobOptions())
        throws
    {
        try self.init(parameters, key: key, replyTo: nil)
        self.options = options
    }

    @_disfavoredOverload
    package init<Parameters: JobParameters>(
        _ parameters: Parameters, key: String, replyTo: String? = nil, correlationID: String? = nil,
        subject: String? = nil
    ) throws {
        self.init(
            type: Parameters.type, key: key, payload: Array(try PayloadCoding.payload(parameters).utf8),
            replyTo: replyTo, correlationID: correlationID, subject: subject)
        origin.parameters = Parameters.self
    }

    /// Subsystem and key. They identify the job in the whole fleet.
    public var identity: JobIdentity { JobIdentity(subsystem: type.subsystem, key: key) }

    /// Whether the job has an option that only the mode `fair` can give.
    package var needsBacklog: Bool { priority != 0 || group != nil }

    /// What is wrong with the name of a run, or nil. Every entrance calls this; `gaia.check_run` has the same rule in SQL.
    package static func flaw(inRun name: String?) -> String? {
        guard let name else { return nil }
        if (1...200).contains(name.utf8.count), !name.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) { return nil }
        return "the name of a run must be 1 to 200 bytes of printable text; hash a longer one"
    }
}

/// The final result of a job, as published in a result message.
///
/// A result can be published more than once. The ``id`` is the same each time, so consumers can use it to drop duplicates.
package struct JobResult: Sendable, Equatable {
    package let identity: JobIdentity
    package let type: String
    /// A final state.
    package let state: JobState
    /// The number of attempts that were used.
    package let attempt: Int
    /// When the job ended: ISO 8601 in UTC, from the database's clock.
    package let finishedAt: String
    /// The handler's output as JSON text. Nil unless the job succeeded.
    package let output: String?
    /// The last error as JSON text. Nil if the job succeeded.
    package let error: String?
    /// Why the output of a job that has succeeded was not stored.
    package let outputError: String?
    /// The job has succeeded, and retention has removed its output. A handler that returns nothing has the output `null`.
    package var isOutputRemoved: Bool

    /// - Parameter error: the job's last error. If the job has succeeded, that counts only if it is the note about its output.
    package init(
        identity: JobIdentity, type: String, state: JobState, attempt: Int, finishedAt: String, output: String?,
        error: String?
    ) {
        self.identity = identity
        self.type = type
        self.state = state
        self.attempt = attempt
        self.finishedAt = finishedAt
        self.output = output
        self.error = state == .succeeded ? nil : error
        let lacksOutput = state == .succeeded && output == nil
        let flaw = lacksOutput ? UnstorableOutput(lastError: error.map(RawJSON.init(unchecked:))) : nil
        outputError = flaw?.reason
        isOutputRemoved = lacksOutput && flaw == nil
    }

    /// `SUBSYSTEM/KEY/STATE`. A job can end in any state but `succeeded` more than once, because an operator can run it again.
    /// So these states are followed by the digits of ``finishedAt``: `api/order-17/discarded-20261130204401312906`.
    package var id: String {
        let job = "\(identity.subsystem)/\(identity.key)/"
        guard state != .succeeded else { return job + state.rawValue }
        let end = "\(state.rawValue)-\(finishedAt.filter(\.isNumber))"
        // An AMQP message id has at most 255 bytes. With the longest subsystem and key, 13 digits are left.
        return job + end.suffix(max(0, 255 - job.utf8.count))
    }

    /// The message body: a CloudEvents 1.0 document in structured JSON.
    package var document: [UInt8] {
        CloudEvent.document(
            id: id, source: identity.subsystem, type: "job.\(state.rawValue)", subject: identity.key, time: finishedAt,
            reserving: 384 + (output?.utf8.count ?? 0) + (error?.utf8.count ?? 0)
        ) { json in
            json.member("type", type)
            json.member("key", identity.key)
            json.member("state", state.rawValue)
            json.member("attempt", attempt)
            if let output { json.member("output", json: output) }
            if let outputError { json.member("output_error", outputError) }
            if isOutputRemoved { json.member("details_removed", json: "true") }
            if let error { json.member("error", json: error) }
        }
    }
}

extension JobFailure {
    /// The error as JSON text, as stored in the ledger and published.
    package func document(attempt: Int, worker: String) -> String {
        JSONWriter.object { json in
            json.member("kind", kind.name)
            json.member("code", code)
            json.member("message", message)
            json.member("attempt", attempt)
            json.member("worker", worker)
            if let step { json.member("step", step) }
            if let traceback { json.member("traceback", traceback) }
        }.text
    }
}

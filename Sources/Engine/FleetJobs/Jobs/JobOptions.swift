/// When and how a job runs. What is nil is left to the job's type.
///
/// ```swift
/// let options = JobOptions(deadline: .minutes(10), attemptsMax: 3)
/// try await client.send(Greet(name: "Ada"), key: "greet-ada", options: options)
/// try await context.call("greet", Greet(name: "Ada"), options: options)
/// ```
///
/// Every way to create a job takes these options, and middleware changes them in ``Job/options``. An option that cannot have its effect
/// in one of these places is an error there.
public struct JobOptions: Sendable, Equatable {
    /// How long to wait before the job runs. It needs a running dispatcher. A schedule and the child of a handler cannot have it.
    public var delay: Duration?
    /// When the job expires if it has not started. It must be after the delay, and needs a running dispatcher.
    public var expiry: JobExpiry?
    /// How long the job may take in total, from its first claim. The type's timeout still applies to each attempt.
    public var deadline: Duration?
    /// The maximum number of attempts, from 1 to 1,000.
    public var attemptsMax: Int?
    /// The pauses between attempts.
    public var backoff: Backoff?
    /// From -100 to 100; jobs with a higher one start first. Any value but 0 needs the mode `fair` and a running dispatcher. Nil means 0,
    /// but a called child then has the priority of its caller.
    public var priority: Int?
    /// The jobs of a group run one at a time, in the order that you sent them. This needs the mode `fair` and a running
    /// dispatcher.
    public var group: JobGroup?
    /// The user or group that the job is for. A child inherits it.
    public var subject: String?
    /// The name of the run that the job belongs to: 1 to 200 bytes of printable text. A child inherits it, unless it is debounced. A
    /// schedule cannot have one.
    public var run: String?
    /// The jobs that it waits for, such as `["api/order-17"]`. This needs a running dispatcher. A schedule and a called child cannot
    /// have it.
    public var after: [Upstream]
    /// A queue that gets a copy of the result. A client's `send` takes it only in a transaction, because otherwise the result goes to the
    /// job's handle.
    public var replyTo: String?
    /// Copied into the result, in place of the key. A client's `send` takes it only in a transaction.
    public var correlationID: String?
    /// Texts that travel beside the payload, such as `["tenant": "acme"]`. Handlers and middleware read them in ``JobContext/headers``.
    /// A job can have 32, with 4,096 bytes in all. A name has ASCII letters, digits, `-`, `_` and `.`. A child does not inherit them.
    /// The same key with other headers is a conflict, except for those of ``JSONSchema/withFreeHeaders(_:)``.
    public var headers: [String: String]

    /// Creates options. They are checked when the job is sent.
    public init(
        delay: Duration? = nil, expiry: JobExpiry? = nil, deadline: Duration? = nil, attemptsMax: Int? = nil,
        backoff: Backoff? = nil, priority: Int? = nil, group: JobGroup? = nil, subject: String? = nil,
        run: String? = nil, after: [Upstream] = [], replyTo: String? = nil, correlationID: String? = nil,
        headers: [String: String] = [:]
    ) {
        (self.delay, self.deadline, self.attemptsMax) = (delay, deadline, attemptsMax)
        (self.backoff, self.subject, self.after) = (backoff, subject, after)
        (self.priority, self.group, self.run, self.expiry) = (priority, group, run, expiry)
        (self.replyTo, self.correlationID, self.headers) = (replyTo, correlationID, headers)
    }
}

/// The ways in which Swift code creates a job.
package enum JobEntrance: Sendable {
    case send, transaction, enqueue, call
    case schedule(CronRequest)

    /// Why a job cannot have one of its options here, or nil. A ``JobDocument`` has the rules for schedules.
    fileprivate func flaw(in job: Job) -> String? {
        switch self {
        case .send where job.replyTo != nil || job.correlationID != nil:
            "'send' takes 'replyTo' and 'correlationID' only in a transaction, because otherwise the result goes to the job's "
                + "handle; remove them, or bind your queue to the exchange gaia.results"
        case .enqueue where job.delay != nil:
            "a child cannot have a 'delay'; let its handler begin with 'context.sleep', or send it with a client"
        case .call where job.delay != nil:
            "a called child cannot have a 'delay'; put 'context.sleep' before the call"
        case .call where !job.after.isEmpty:
            "a called child cannot have 'after'; call those jobs first, or use 'context.enqueue'"
        default: nil
        }
    }
}

extension Job {
    /// When and how the job runs. Middleware can change them.
    public var options: JobOptions {
        get {
            JobOptions(
                delay: delay, expiry: expiry, deadline: deadline, attemptsMax: attemptsMax, backoff: backoff,
                priority: priorityMark.isSet || priority != 0 ? priority : nil, group: group, subject: subject,
                run: run,
                after: after, replyTo: replyTo, correlationID: correlationID, headers: headers)
        }
        set {
            (delay, expiry, deadline) = (newValue.delay, newValue.expiry, newValue.deadline)
            (attemptsMax, backoff, group) = (newValue.attemptsMax, newValue.backoff, newValue.group)
            (subject, run, after) = (newValue.subject, newValue.run, newValue.after)
            (replyTo, correlationID, headers) = (newValue.replyTo, newValue.correlationID, newValue.headers)
            priority = newValue.priority ?? 0
            priorityMark.isSet = newValue.priority != nil
        }
    }

    /// Checks the key and the options as a dispatcher does. Every job of Swift code passes here after its middleware. So the caller gets
    /// the error, even if it never waits for the result.
    ///
    /// - Parameter payloadBytesMax: nil if the ledger checks the size.
    package func document(for entrance: JobEntrance, payloadBytesMax: Int? = nil) throws -> JobDocument {
        if let flaw = entrance.flaw(in: self) ?? flawInOptions { throw InvalidJobDocument(flaw) }
        var cron: CronRequest?
        if case .schedule(let times) = entrance { cron = times }
        let document = JobDocument(
            job: self, payload: try RawJSON(payload).text, delay: delay, cron: cron, after: after)
        if case .send = entrance, options == JobOptions() {
            // Most jobs have no options. It would be slow to write and read their whole document only to check the key.
            if let flaw = Job.flaw(inKey: key) { throw InvalidJobDocument(flaw) }
        } else {
            _ = try JobDocument(Array(document.line.utf8))
        }
        if let flaw = after.flaw(for: [self]) { throw InvalidJobDocument(flaw) }
        if let flaw = document.flawInContent(for: entrance, payloadBytesMax: payloadBytesMax) {
            throw InvalidJobDocument(flaw)
        }
        return document
    }
}

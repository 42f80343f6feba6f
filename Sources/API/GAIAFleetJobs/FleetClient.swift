// What job types and handlers import. It depends on no driver and no C library, so it builds wherever Swift does.

@_exported import FleetJobs
@_exported import Logging

/// Sends jobs and waits for their results. It needs the broker, but no database. To read, cancel or retry jobs, it also needs
/// `WebAccess`.
///
/// ```swift
/// let greeting = try await FleetClient(url: url).withConnection { client in
///     try await client.send(Greet(name: "Ada"), key: "greet-ada").value(within: .seconds(30))
/// }
/// ```
///
/// ```
///  send ─▶ middleware ─▶ BrokerTransport ─┬─▶ gaia.jobs ──────────────────────────▶ worker
///                                         └─▶ gaia.enqueue ─▶ dispatcher (delay) ─▶   │
///  JobHandle ◀── PendingReplies ◀── gaia.reply.… ◀────────────────────────────────────┘
/// ```
///
/// Use one client for the whole process. It connects at its first use, and reconnects by itself. To close its connections in order, run
/// it as a service, or use ``withConnection(isolation:_:)``.
/// The initializers are in `GAIAFleetClient`. Code that is only given a client, such as a handler, needs only `GAIAFleetJobs`.
public struct FleetClient: Sendable {
    package let transport: any JobTransport
    let name: String
    let middleware: [any JobMiddleware]
    /// The fleet's setting `limits.payload_bytes`, as far as this client knows it.
    let payloadBytesMax: Int
    /// The W3C trace context of the current task.
    private let traceparent: @Sendable () -> String?

    /// The most jobs in one call of `send`: 10,000.
    public static let jobsMax = EnqueueRequest.jobsMax

    package init(
        transport: any JobTransport, name: String, middleware: [any JobMiddleware], payloadBytesMax: Int,
        traceparent: @escaping @Sendable () -> String? = { JobContext.current?.traceparent }
    ) {
        (self.transport, self.name, self.middleware) = (transport, name, middleware)
        (self.payloadBytesMax, self.traceparent) = (payloadBytesMax, traceparent)
    }

    /// Keeps the client connected while `body` runs. Then it closes the connections, and a later use opens them again.
    public func withConnection<Value: Sendable>(
        isolation: isolated (any Actor)? = #isolation, _ body: (FleetClient) async throws -> Value
    ) async throws -> Value {
        try await transport.use { try await body(self) }
    }

    /// Sends a job, and returns when the fleet has stored it. If you do not need the result, ignore the handle.
    ///
    /// - Parameters:
    ///   - parameters: the job's input. Their type names the job type.
    ///   - key: the idempotency key. If you send the same job again, it runs once, and both handles get its result.
    ///   - options: when and how the job runs. Those of a repeat have no effect: see ``JobHandle/arrival``.
    /// - Throws: ``FleetClientError``, the error that ended the client, or the error of a middleware. After any error you can
    ///   safely send the job again with the same key.
    @discardableResult
    public func send<Parameters: JobParameters>(
        _ parameters: Parameters, key: String, options: JobOptions = JobOptions()
    ) async throws -> JobHandle<Parameters> {
        try await send([(parameters, key)], options: options)[0]
    }

    /// Sends up to ``jobsMax`` jobs together, which is much faster than one by one.
    ///
    /// This is not a transaction. If a job is invalid, none is sent. After other errors the fleet can have some of the jobs, so send
    /// them all again.
    ///
    /// - Returns: a handle for each job, in the same order.
    @discardableResult
    public func send<Parameters: JobParameters>(
        _ jobs: [(parameters: Parameters, key: String)], options: JobOptions = JobOptions()
    ) async throws -> [JobHandle<Parameters>] {
        let jobs = jobs.map { job -> Unsent in (job.parameters, job.key, options) }
        return try await submit(jobs) { try await transport.send($0) }
    }

    /// Does the same for jobs of any types, each with its own options.
    ///
    /// - Returns: a handle for each job, in the same order. Its output is JSON.
    @discardableResult
    public func send(
        _ jobs: [(parameters: any JobParameters, key: String, options: JobOptions)]
    ) async throws -> [JobHandle<Any>] {
        try await submit(jobs) { try await transport.send($0) }
    }

    /// Enqueues a job in a transaction of your own PostgreSQL driver. The job exists only if you commit. Your tables must be in the
    /// fleet's database. The client needs no connection for this.
    ///
    /// ```swift
    /// let handle = try await client.send(Greet(name: "Ada"), key: "greet-ada") { sql, job in
    ///     try await connection.execute(sql, parameters: [job])
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - parameters: the job's input.
    ///   - key: the idempotency key.
    ///   - options: when and how the job runs. A delay counts from now, not from the commit.
    ///   - transaction: must execute `sql` on the connection of your transaction, with `job` as its only parameter, of the type `text`.
    /// - Returns: a handle that asks `gaia web` for the result. Wait for that only after the commit.
    /// - Throws: `invalid`, before anything is executed. If the database refuses the job, you get your driver's error: SQLSTATE 23505 if
    ///   the key belongs to another job, and 22023 if the type is unknown.
    @discardableResult
    public func send<Parameters: JobParameters>(
        _ parameters: Parameters, key: String, options: JobOptions = JobOptions(),
        transaction: (_ sql: String, _ job: String) async throws -> Void
    ) async throws -> JobHandle<Parameters> {
        try await send(
            parameters, key: key, options: options,
            query: { (sql: String, job: String) async throws -> String? in
                try await transaction(sql, job)
                return nil
            })
    }

    /// Does the same, and tells a new job from a repeat: see ``JobHandle/arrival``. Write the label `query`, and no trailing closure.
    ///
    /// - Parameters:
    ///   - parameters: the job's input.
    ///   - key: the idempotency key.
    ///   - options: when and how the job runs.
    ///   - query: must execute `sql` as `transaction` does, and return the one value of its result, a `text`.
    @discardableResult @_disfavoredOverload
    public func send<Parameters: JobParameters>(
        _ parameters: Parameters, key: String, options: JobOptions = JobOptions(),
        query: (_ sql: String, _ job: String) async throws -> String?
    ) async throws -> JobHandle<Parameters> {
        let job: Unsent = (parameters, key, options)
        let handles: [JobHandle<Parameters>] = try await submit([job], for: .transaction) { documents in
            [try await transport.send(documents[0], in: query)]
        }
        return handles[0]
    }

    private typealias Unsent = (parameters: any JobParameters, key: String, options: JobOptions)

    private func submit<Parameters>(
        _ jobs: [Unsent], for entrance: JobEntrance = .send, by send: ([JobDocument]) async throws -> [SentJob]
    ) async throws -> [JobHandle<Parameters>] {
        guard jobs.count <= Self.jobsMax else {
            throw FleetClientError.invalid("\(jobs.count) jobs are too many; send at most \(Self.jobsMax) at a time")
        }
        if jobs.isEmpty { return [] }
        var unsent: [Job] = []
        for (parameters, key, options) in jobs { unsent.append(try options.job(parameters, key: key, producer: name)) }
        var handles: [JobHandle<Parameters>] = []
        try await middleware[...].send(unsent, invalid: FleetClientError.invalid) { changed in
            var documents: [JobDocument] = []
            for job in changed {
                let document = try job.checked(for: entrance, payloadBytesMax: payloadBytesMax)
                // The job continues the trace of the current task, unless a middleware has set another.
                documents.append(job.traceparent == nil ? document.with { $0.traceparent = traceparent() } : document)
            }
            try Self.refuseConflicts(among: documents)
            let sent = try await send(documents)
            handles = zip(changed, sent).map { JobHandle($0.identity, sent: $1, transport: transport) }
        }
        return handles
    }

    /// If two different jobs of one call have the same key, a worker would dead-letter one of them.
    private static func refuseConflicts(among documents: [JobDocument]) throws {
        guard documents.count > 1 else { return }
        var lines = [JobIdentity: Int](minimumCapacity: documents.count)
        for (line, document) in documents.enumerated() {
            guard let earlier = lines.updateValue(line, forKey: document.job.identity) else { continue }
            if document.repeats(documents[earlier]) { continue }
            throw FleetClientError.invalid(
                "two different jobs of this call have the key '\(document.job.key)'; give each its own")
        }
    }

    /// The job of this type with this key, whoever has sent it. It need not exist yet.
    public func handle<Parameters: JobParameters>(_ type: Parameters.Type, key: String) -> JobHandle<Parameters> {
        JobHandle(JobIdentity(subsystem: Parameters.type.subsystem, key: key), transport: transport)
    }

    /// A job whose type you do not know. Its output is JSON.
    public func handle(_ job: JobIdentity) -> JobHandle<Any> { JobHandle(job, transport: transport) }

    /// The run with this name. It need not exist yet.
    public func handle(run name: String) -> RunHandle { RunHandle(name: name, transport: transport) }
}

/// Waits for the result message of a job, and returns its body. Nil if the time is over.
package typealias PendingResult = @Sendable (Duration) async throws -> [UInt8]?

/// A job that the fleet has.
package struct SentJob: Sendable {
    package let arrival: JobArrival
    package let result: PendingResult

    package init(_ arrival: JobArrival, result: @escaping PendingResult) {
        (self.arrival, self.result) = (arrival, result)
    }
}

/// Where a client's jobs go: to the broker, or to a recorder in tests.
package protocol JobTransport: Sendable {
    /// Stays connected until its task is cancelled. The other methods also work without it.
    func run() async throws
    /// - Returns: a result for each job, in the same order.
    func send(_ documents: [JobDocument]) async throws -> [SentJob]
    /// - Parameter query: executes a statement with one parameter, and returns its value if it can.
    func send(_ document: JobDocument, in query: (String, String) async throws -> String?) async throws -> SentJob
    /// Moves a waiting job to the time, or if that is nil, to the end of the delay.
    func reschedule(_ job: JobIdentity, to time: String?, after delay: Duration?) async throws
    func put(schedule: JobDocument) async throws
    /// By default this and `removeSchedule` ask `gaia web`.
    func schedules() async throws -> [ScheduleStatus]
    func removeSchedule(_ name: String) async throws -> Bool
    func send(_ signal: SignalMessage) async throws
    /// The result of a job that this client may not have sent.
    func result(of job: JobIdentity) -> PendingResult
    /// Sends a request to `gaia web`, and returns its answer.
    func request(_ method: String, _ path: String, body: [UInt8]?) async throws -> RawJSON
    /// The job's record in the HTTP API, or nil while the ledger does not have the job.
    func record(of job: JobIdentity) async throws -> RawJSON?
}

extension JobIdentity {
    /// The job's path in the HTTP API.
    package var path: String { "/v1/jobs/\(subsystem.percentEncoded)/\(key.percentEncoded)" }
}

extension RawJSON {
    /// - Parameter what: names the value in the error.
    package init(encoding value: some Encodable, as what: String) throws {
        do { try self.init(PayloadCoding.payload(value)) } catch {
            throw FleetClientError.invalid("\(what) cannot be written as JSON: \(error.explanation)")
        }
    }
}

extension JobTransport {
    /// - Parameter members: the body. Those that are nil are left out.
    package func request(_ method: String, _ path: String, _ members: [String: (any Encodable)?] = [:]) async throws
        -> RawJSON
    {
        var texts: [String] = []
        for case (let name, let value?) in members {
            let json = try RawJSON(encoding: value, as: "'\(name)'")
            texts.append("\"\(name)\":\(json.text)")
        }
        let body = members.isEmpty ? nil : Array("{\(texts.joined(separator: ","))}".utf8)
        return try await request(method, path, body: body)
    }

    /// Runs while `body` runs. If the transport has failed, its error is thrown, because it is the cause of the body's error.
    package func use<Value: Sendable>(
        isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
    ) async throws -> Value {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask { try await self.run() }
            let result: Result<Value, any Error>
            do { result = .success(try await body()) } catch { result = .failure(error) }
            group.cancelAll()
            try await group.waitForAll()
            return try result.get()
        }
    }
}

extension JobOptions {
    /// Checks and encodes the parameters.
    package func job<Parameters: JobParameters>(_ parameters: Parameters, key: String, producer: String?) throws -> Job
    {
        var job: Job
        do {
            try parameters.validate()
            job = try Job(parameters, key: key, options: self)
        } catch {
            throw FleetClientError.invalid("the job '\(key)' is not a valid \(Parameters.type): \(error.explanation)")
        }
        job.producer = producer
        return job
    }
}

extension Job {
    /// The same as `document(for:)`, with the error of a client.
    package func checked(for entrance: JobEntrance, payloadBytesMax: Int? = nil) throws -> JobDocument {
        do { return try document(for: entrance, payloadBytesMax: payloadBytesMax) } catch {
            throw FleetClientError.invalid("the job '\(key)' is not valid: \(error.explanation)")
        }
    }
}

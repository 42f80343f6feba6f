import AMQPClient
import FleetBroker
import FleetDispatcher
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import Logging

/// Performs the requests to `/v1/jobs` and `/v1/schedules`.
///
/// Waiting does not poll. When a job ends, its worker sends the result to the reply queue of this process. If the job was
/// enqueued here, the queue is in its `reply_to`. Otherwise the waiting request adds a row to `gaia.waiter`, which the worker
/// reads. The result only wakes the request, which then answers from the ledger.
///
/// Results can be lost with the connection to the broker. So all waiting requests read the ledger when the connection is back.
package final class JobAPI: WebPart {
    let store: FleetStore
    private let enqueuer: Enqueuer
    private let refusedSubsystems: [String: String]
    private let waits: WaitRegistry
    private let replies: ReplyQueue
    private let backendTimeout: Duration
    private let logger: Logger

    /// The producer that is stored with the jobs.
    private static let producer = "gaia http"
    /// The maximum number of jobs in one request.
    private static let jobsMax = 1_000

    init(_ context: WebContext) {
        let configuration = context.configuration
        (store, enqueuer, logger) = (context.store, context.enqueuer, context.logger)
        refusedSubsystems = context.settings.features.refusedSubsystems
        backendTimeout = configuration.backendTimeout
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) http waiting"
        let waits = WaitRegistry(limit: configuration.waitsMax)
        self.waits = waits
        replies = ReplyQueue(amqp, prefix: FleetBroker.waitPrefix, logger: logger, onEvent: { waits.noteLink($0) })
    }

    /// The queue for the results of jobs that requests of this process wait for.
    package var replyQueue: String { replies.name }

    package var openAPI: String? { EmbeddedText.openapi_json }

    package var routes: [RouteGroup] {
        let slashInKey = "the path of a job is /v1/jobs/SUBSYSTEM/KEY; write a '/' in its key as %2F"
        let jobs = RouteGroup(
            "/v1/jobs", credential: .httpToken, notFound: { $0.count > 2 ? slashInKey : nil },
            [
                Route(.post, query: ["wait"]) { try await self.enqueue($0) },
                Route(.get, "{subsystem}/{key}", query: ["wait"]) { try await self.show(Self.identity($0), $0) },
                Route(.delete, "{subsystem}/{key}", query: ["reason"]) { try await self.cancel(Self.identity($0), $0) },
            ])
        return [jobs, scheduleRoutes]
    }

    private static func identity(_ call: HTTPCall) throws(Problem) -> JobIdentity {
        let (subsystem, key) = (call.parameter("subsystem"), call.parameter("key"))
        guard JobType.isSubsystem(subsystem) else {
            throw .badRequest("'\(subsystem.prefix(100))' is not a subsystem; use the first part of the job's type")
        }
        if let flaw = Job.flaw(inKey: key) { throw .badRequest(flaw) }
        return JobIdentity(subsystem: subsystem, key: key)
    }

    // MARK: Start and shutdown

    package func run() async throws {
        try await withThrowingDiscardingTaskGroup { group in
            group.addTask { try await self.replies.consumer.run() }
            group.addTask {
                for await batch in self.replies.consumer.deliveries {
                    for delivery in batch { self.waits.arrived(delivery) }
                    self.replies.consumer.acknowledge(batch.map(\.tag))
                }
            }
        }
    }

    /// Connects to the broker first, so that the first requests can wait for jobs. If it is unreachable, starts without it.
    package func awaitStart() async {
        if await !waits.awaitLink(within: backendTimeout) {
            logger.warning("http: requests with 'wait' are refused until the broker is reachable")
        }
    }

    package func beginShutdown() { waits.endAll() }

    package func finish() async { await replies.consumer.close() }

    // MARK: Enqueue

    private func enqueue(_ call: HTTPCall) async throws -> Response {
        let text: String
        do { text = try RawJSON(call.body).text } catch {
            throw Problem.badRequest(error.description)
        }
        if EnqueueRequest.matches(text[...].utf8) { return try await many(text, call) }
        let document: JobDocument
        do { document = try JobDocument(compact: text[...].utf8) } catch {
            throw Problem(.unprocessableContent, error.description)
        }
        guard let limit = call.wait else {
            return try Self.response(await one(document, call, newTo: nil), document)
        }
        guard document.cron == nil else {
            throw Problem.badRequest("'wait' does not work with a schedule; remove 'wait' or 'cron'")
        }
        return try await enqueueAndWait(document, limit, call)
    }

    package func one(_ document: JobDocument, _ call: HTTPCall, newTo queue: String?) async -> EnqueueResult {
        await enqueuer.enqueue(
            [.success(document)], producer: Self.producer, traceparent: call.traceparent,
            repeats: .answered(newTo: queue), refusing: refusedSubsystems)[0]
    }

    private func many(_ text: String, _ call: HTTPCall) async throws -> Response {
        guard call.wait == nil else {
            throw Problem.badRequest("'wait' works only with one job; remove it, and use GET to wait for each job")
        }
        let request: EnqueueRequest
        do { request = try EnqueueRequest(compact: text[...].utf8, atMost: Self.jobsMax) } catch {
            throw Problem(.unprocessableContent, error.description)
        }
        let lines = await enqueuer.enqueue(
            request.jobs, producer: Self.producer, traceparent: call.traceparent, repeats: .answered(),
            refusing: refusedSubsystems)
        let jobs = "[" + lines.map(\.document).joined(separator: ",") + "]"
        let isOut = !lines.isEmpty && lines.allSatisfy { $0.status == .failed || $0.status == .unknown }
        if isOut {
            var problem = Problem.unavailable(Self.again)
            problem.documents = [("jobs", jobs)]
            throw problem
        }
        return .json(
            lines.allSatisfy(\.isSafe) ? .accepted : .multiStatus, Array(#"{"jobs":\#(jobs)}"#.utf8))
    }

    private static let again =
        "the broker or the database is unreachable; send the same request again: jobs that were already enqueued do not run twice"

    /// The response for one job, without waiting for it.
    private static func response(_ line: EnqueueResult, _ document: JobDocument) throws -> Response {
        func problem(_ problem: Problem) -> Problem {
            var problem = problem
            problem.members = [("key", line.key), ("job_type", line.type), ("outcome", line.status.rawValue)]
            return problem
        }
        let message = line.message ?? ""
        switch line.status {
        case .queued, .scheduled, .duplicate:
            let place =
                document.cron == nil
                ? "/v1/jobs/\(document.job.type.subsystem)/\(encoded(line.key))" : "/v1/schedules/\(encoded(line.key))"
            return .json(
                line.status == .duplicate ? .ok : .accepted, Array(line.document.utf8), [.location: place])
        case .conflict: throw problem(Problem(.conflict, "\(message); choose another key"))
        case .invalid: throw problem(Problem(.unprocessableContent, message))
        case .failed: throw problem(.unavailable("the job was not enqueued; send the same request again: \(message)"))
        case .unknown: throw problem(.unavailable(message))
        }
    }

    /// Percent-encodes a path segment (RFC 3986).
    static func encoded(_ text: String) -> String {
        let plain = Set("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~".utf8)
        let digits = Array("0123456789ABCDEF".utf8)
        return String(
            decoding: text.utf8.flatMap { byte in
                plain.contains(byte) ? [byte] : [UInt8(ascii: "%"), digits[Int(byte >> 4)], digits[Int(byte & 15)]]
            }, as: UTF8.self)
    }

    // MARK: Wait

    private func enqueueAndWait(_ document: JobDocument, _ limit: Duration, _ call: HTTPCall) async throws -> Response {
        try await waiting(for: document.job.identity, call) { wait in
            if document.job.replyTo != nil {
                // The result goes to the client's reply_to. Register this process too, before the job can end.
                _ = try await subscribe(wait)
            }
            let line = await one(document, call, newTo: replyQueue)
            guard line.isSafe else { return try Self.response(line, document) }
            if let refusal = try await end(of: wait, within: limit, isSubscribed: line.status == .queued, document) {
                var problem = Problem(
                    refusal.reason == "conflict" ? .conflict : .unprocessableContent, refusal.message)
                problem.members = [
                    ("key", line.key), ("job_type", line.type), ("outcome", "rejected"), ("reason", refusal.reason),
                ]
                throw problem
            }
            // Read the ledger after a timeout too: the message about the job's end may have been lost.
            if let record = try await record(document.job.identity), JobState(rawValue: record.state)?.isFinal == true {
                return .json(.ok, record.document)
            }
            return try Self.response(line, document)
        }
    }

    private func showAndWait(_ identity: JobIdentity, _ limit: Duration, _ call: HTTPCall) async throws -> Response {
        try await waiting(for: identity, call) { wait in
            _ = try await end(of: wait, within: limit, isSubscribed: false, nil)
            return try await present(identity)
        }
    }

    package func waiting(
        for identity: JobIdentity, _ call: HTTPCall, _ body: (WaitRegistry.Wait) async throws -> Response
    ) async throws -> Response {
        let wait = try waits.begin(identity)
        call.disconnect.whenHappened { wait.finish() }
        let result: Result<Response, any Error>
        do { result = .success(try await body(wait)) } catch { result = .failure(error) }
        waits.end(wait)
        do {
            try await store.removeWaiter(waiter(wait))
        } catch {
            // It is deleted later: when the job ends, or together with the job.
            logger.debug("could not delete a row from gaia.waiter: \(error)")
        }
        return try result.get()
    }

    private func waiter(_ wait: WaitRegistry.Wait) -> Waiter {
        Waiter(identity: wait.identity, replyTo: replyQueue, correlationID: wait.correlationID)
    }

    /// Makes sure that the end of the job wakes the request.
    ///
    /// - Returns: whether the job has already ended.
    private func subscribe(_ wait: WaitRegistry.Wait) async throws -> Bool {
        try await retryingOnce { try await store.addWaiter(waiter(wait)) }?.isFinal ?? false
    }

    /// Waits until the job has ended, but not longer than `limit`.
    ///
    /// - Parameters:
    ///   - isSubscribed: whether the end of the job already wakes this request. If not, this method subscribes to it.
    ///   - document: the job that the client sent. A refusal may concern another job with the same key.
    /// - Returns: why a worker refused the job, if it did.
    package func end(
        of wait: WaitRegistry.Wait, within limit: Duration, isSubscribed: Bool, _ document: JobDocument?
    ) async throws -> WaitRegistry.Refusal? {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                try await Task.sleep(for: limit)
                wait.finish()
            }
            defer { group.cancelAll() }
            if !isSubscribed, try await subscribe(wait) { return nil }
            for await wake in wait.wakes {
                switch wake {
                case .result, .reconnected:
                    if try await subscribe(wait) { return nil }
                case .refused(let refusal):
                    guard let document else { continue }
                    switch try await retryingOnce({ try await store.compareWithLedger([document]) })[0] {
                    case .duplicate, .scheduled: continue
                    case .conflict, .cycle, .upstreamNotAdded, nil: return refusal
                    }
                }
            }
            return nil
        }
    }

    // MARK: Show

    private func show(_ identity: JobIdentity, _ call: HTTPCall) async throws -> Response {
        guard let limit = call.wait else { return try await present(identity) }
        return try await showAndWait(identity, limit, call)
    }

    private func present(_ identity: JobIdentity) async throws -> Response {
        guard let record = try await record(identity) else {
            throw Problem(
                .notFound,
                "no job has this key yet; a job that was just enqueued is unknown until a worker gets it: use 'wait'"
            )
        }
        return .json(.ok, record.document)
    }

    package func record(_ identity: JobIdentity) async throws -> JobRecord? {
        try await retryingOnce { try await store.job(identity.key, subsystem: identity.subsystem) }.first
    }

    // MARK: Cancel

    /// The ledger stores at most this many characters.
    private static let reasonMax = 500

    private func cancel(_ identity: JobIdentity, _ call: HTTPCall) async throws -> Response {
        let reason = call.target.text("reason") ?? "cancelled over HTTP"
        guard reason.unicodeScalars.count <= Self.reasonMax, !reason.utf8.contains(0) else {
            throw Problem.badRequest("a reason can have at most \(Self.reasonMax) characters, and no NUL")
        }
        let answer = try await retryingOnce { try await store.cancel(identity, reason: reason) }
        var json = JSONWriter()
        json.beginObject()
        json.member("subsystem", identity.subsystem)
        json.member("key", identity.key)
        json.member("outcome", answer.rawValue)
        json.endObject()
        switch answer {
        case .cancelled, .noted: return .json(.ok, json.bytes)
        case .requested: return .json(.accepted, json.bytes)
        case .finished:
            var problem = Problem(.conflict, "the job has already ended; GET this path shows its result")
            problem.members = [("key", identity.key), ("outcome", answer.rawValue)]
            throw problem
        }
    }
}

import AMQPClient
import FleetBroker
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import Logging

/// Serves the operations on jobs, and lets requests wait for the end of a job.
///
/// Waiting does not poll. When a job ends, its worker sends the result to the reply queue of this process. If the job was
/// enqueued here, the queue is in its `reply_to`. Otherwise the waiting request adds a row to `gaia.waiter`, which the worker
/// reads. The result only wakes the request, which then answers from the ledger.
///
/// Results can be lost with the connection to the broker. So all waiting requests read the ledger when the connection is back.
final class JobAPI: WebPart {
    private let store: FleetStore
    private let context: WebContext
    private let waits: WaitRegistry
    private let replies: ReplyQueue
    private let watch: OnDemand<StatusWatch>
    private let backendTimeout: Duration
    private let logger: Logger

    /// The maximum number of jobs in one request.
    private static let jobsMax = 1_000

    init(_ context: WebContext) throws {
        watch = try context.topWatch()
        let configuration = context.configuration
        (self.context, store, logger) = (context, context.store, context.logger)
        backendTimeout = configuration.backendTimeout
        var amqp = configuration.amqp
        amqp.retriesFirstLogin = true
        amqp.connectionName = "\(configuration.name) http waiting"
        let waits = WaitRegistry()
        self.waits = waits
        replies = ReplyQueue(amqp, prefix: FleetBroker.waitPrefix, logger: logger, onEvent: { waits.noteLink($0) })
    }

    var routes: [RouteGroup] {
        let slashInKey = "the path of a job is /v1/jobs/SUBSYSTEM/KEY; write a '/' in its key as %2F"
        let jobs = RouteGroup(
            "/v1/jobs", notFound: { $0.count > 2 ? slashInKey : nil },
            [
                Route(.post, needs: .scoped("enqueue"), about: .enqueue.changing) { try await self.enqueue($0) },
                Route(.get, "{subsystem}/{key}", needs: .scoped("read", "view"), about: .show) {
                    try await self.show($0)
                },
            ])
        let slashInName = "the path of a run is /v1/runs/NAME; write a '/' in its name as %2F"
        let runs = RouteGroup("/v1/runs", notFound: { _ in slashInName }, [])
        return [jobs, runs] + context.routes(Self.operations, watch: watch)
    }

    private static var operations: [any FleetOperation.Type] {
        [
            ForgetPerson.self, LiftErasure.self,
            ListJobs.self, FindJobs.self, ExplainJob.self, CancelJob.self, RetryJob.self, PlanJobRetry.self,
            ListFailures.self, SignalJob.self, ListSteps.self, ListLog.self, ResolveJob.self, RunJobNow.self,
            RescheduleJob.self,
            CountBulkAction.self, ListBulkActions.self, ShowBulkAction.self, StartBulkAction.self,
            ContinueBulkAction.self, StopBulkAction.self,
            ListRuns.self, ShowRun.self, CancelRun.self, RetryRun.self, PlanRunRetry.self,
            ListSchedules.self, ShowSchedule.self, RunSchedule.self, PauseSchedule.self, RemoveSchedule.self,
            ShowStatus.self, ListWorkers.self, ListPauses.self, Pause.self, Resume.self,
            SetMode.self, ListBacklogs.self, SetWeight.self, SkipJob.self,
            ListLimits.self, SetLimit.self, RemoveLimit.self, CloseLimit.self, OpenLimit.self,
            ListTokens.self, SetToken.self, RotateToken.self, RemoveToken.self, RevokeUser.self,
            ListDevices.self, AddDevice.self, RemoveDevice.self,
            ListSubsystems.self, SetSubsystem.self, RemoveSubsystem.self, ListTypes.self, RemoveType.self,
            ListDeadLetters.self, ShowDead.self, RetryMessages.self, DropDead.self,
            ListUnpublished.self, RetryUnpublished.self, DropUnpublished.self, ListLostJobs.self,
            ListRoots.self, SetRoot.self, RemoveRoot.self,
            ListLocks.self, ReleaseLock.self, ShowJobTree.self, CheckDeployment.self, ShowTop.self,
        ]
    }

    // MARK: Start and shutdown

    func run() async throws {
        try await withThrowingDiscardingTaskGroup { group in
            group.addTask { try await self.replies.consumer.run() }
            group.addTask { await self.watch.run { await $0.run() } }
            group.addTask {
                for await batch in self.replies.consumer.deliveries {
                    for delivery in batch { self.waits.arrived(delivery) }
                    self.replies.consumer.acknowledge(batch.map(\.tag))
                }
            }
        }
    }

    /// Connects to the broker first, so that the first requests can wait for jobs. If it is unreachable, starts without it.
    func awaitStart() async {
        if await !waits.awaitLink(within: backendTimeout) {
            logger.warning("http: requests with 'wait' are refused until the broker is reachable")
        }
    }

    func beginShutdown() { waits.endAll() }

    func finish() async { await replies.consumer.close() }

    // MARK: Enqueue

    private func enqueue(_ call: HTTPCall) async throws -> Response {
        try context.unfinished.requireRoom(for: call.caller)
        _ = try call.headers.requestID()
        for name in call.headers.map(\.name.canonicalName) where JobHeader.options.contains(name) {
            throw Problem.badRequest(
                "the header \(name) works only over AMQP; use a member of the job, such as delay_ms")
        }
        let text = try call.json(hasJobs: true).text
        if EnqueueRequest.matches(text[...].utf8) { return try await many(text, call) }
        let given: JobDocument
        do { given = try JobDocument(compact: text[...].utf8) } catch { throw EnqueueResult(error).problem }
        let document = try await context.admit([given], from: call.caller)[0]
        guard let limit = call.wait else {
            return try Self.response(await one(document, call, newTo: nil), document)
        }
        guard document.cron == nil else {
            throw Problem.badRequest("'wait' does not work with a schedule; remove 'wait' or 'cron'")
        }
        try call.caller.require(Grant("read", document.job.type.name))
        return try await enqueueAndWait(document, limit, call)
    }

    private func one(_ document: JobDocument, _ call: HTTPCall, newTo queue: String?) async -> EnqueueResult {
        await enqueue([.success(document)], call, newTo: queue)[0]
    }

    private func enqueue(_ jobs: [Result<JobDocument, InvalidJobDocument>], _ call: HTTPCall, newTo queue: String?)
        async -> [EnqueueResult]
    {
        // `try?`: only schedules use the id, and `POST /v1/jobs` has already refused an invalid one.
        let id = (try? call.headers.requestID()) ?? .untimed()
        let request = ChangeRequest(id, from: call.caller.principal, actor: "\(call.caller.name) (API)", content: "")
        let lines = await context.enqueuer.enqueue(
            jobs, producer: nil, traceparent: call.traceparent, newTo: queue, request: request)
        for case (.success(let document), let line) in zip(jobs, lines) {
            // A repeat with `reply_to` is published again.
            let isPublishedAgain = line.status == .duplicate && document.cron == nil && document.job.replyTo != nil
            if line.status == .queued || line.status == .scheduled || isPublishedAgain {
                context.unfinished.add(document, for: call.caller)
            }
        }
        return lines
    }

    private func many(_ text: String, _ call: HTTPCall) async throws -> Response {
        guard call.wait == nil else {
            throw Problem.badRequest("'wait' works only with one job; remove it, and use GET to wait for each job")
        }
        let request: EnqueueRequest
        do { request = try EnqueueRequest(compact: text[...].utf8, atMost: Self.jobsMax) } catch {
            throw Problem(.unprocessableContent, error.description)
        }
        // One job that the caller cannot send refuses the whole request.
        var documents = try await context.admit(request.jobs.compactMap { try? $0.get() }, from: call.caller)[...]
        let admitted: [Result<JobDocument, InvalidJobDocument>] = request.jobs.map { job in
            switch job {
            case .success: return .success(documents.removeFirst())
            case .failure(let error):
                return .failure(call.caller.user == nil ? error : error.withKey(call.caller.ownKey))
            }
        }
        let lines = await enqueue(admitted, call, newTo: nil)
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
        guard line.isSafe else { throw line.problem }
        let place = document.cron == nil ? "/v1/jobs/\(document.job.type.subsystem)/" : "/v1/schedules/"
        return .json(
            line.status == .duplicate ? .ok : .accepted, Array(line.document.utf8),
            [.location: place + line.key.percentEncoded])
    }

    // MARK: Wait

    private func enqueueAndWait(_ document: JobDocument, _ limit: Duration, _ call: HTTPCall) async throws -> Response {
        let line = try await waiting(for: document.job.identity, call) { wait -> EnqueueResult in
            if document.job.replyTo != nil {
                // The result goes to the client's reply_to. Register this process too, before the job can end.
                _ = try await subscribe(wait)
            }
            let line = await one(document, call, newTo: replies.name)
            guard line.isSafe else { throw line.problem }
            let isSubscribed = line.status == .queued && document.job.replyTo == nil
            if let refusal = try await end(of: wait, within: limit, isSubscribed: isSubscribed, document) {
                let status: EnqueueResult.Status = refusal.reason == "conflict" ? .conflict : .invalid
                throw EnqueueResult(key: line.key, type: line.type, status: status, message: refusal.message).problem
            }
            return line
        }
        // Read the ledger after a timeout too: the message about the job's end may have been lost.
        if let record = try await record(of: document, for: call.caller),
            JobState(rawValue: record.state)?.isFinal == true
        {
            // It can be that of a job that was discarded before it ran, and so has left the key free.
            try call.caller.require(Grant("read", record.type))
            if document.isForQueue, let reason = record.rejection {
                throw EnqueueResult(document.job, .invalid, reason).problem
            }
            return .json(.ok, record.document)
        }
        return try Self.response(line, document)
    }

    /// Keep no record while this runs, and read it afterwards: it can have megabytes, and a thousand requests can wait for one job.
    private func waiting<Value>(
        for identity: JobIdentity, _ call: HTTPCall, _ body: (WaitRegistry.Wait) async throws -> Value
    ) async throws -> Value {
        let wait = try waits.begin(identity, on: call.channel)
        call.disconnect.whenHappened { wait.finish() }
        let result: Result<Value, any Error>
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
        Waiter(identity: wait.identity, replyTo: replies.name, correlationID: wait.correlationID)
    }

    /// Makes sure that the end of the job wakes the request, if the job is stored.
    ///
    /// - Returns: the job's state, or nil if it is not stored yet.
    private func subscribe(_ wait: WaitRegistry.Wait) async throws -> JobState? {
        try await retryingOnce { try await store.addWaiter(waiter(wait)) }
    }

    /// The first and the longest pause before we subscribe again to a job that is not stored yet.
    private static let subscribingPauses: ClosedRange<Duration> = .milliseconds(100)...(.seconds(1))

    /// Waits until the job has ended, but not longer than `limit`.
    ///
    /// - Parameters:
    ///   - isSubscribed: whether the end of the job already wakes this request. If not, this method subscribes to it.
    ///   - document: the job that the client sent. A refusal may concern another job with the same key.
    /// - Returns: why a worker refused the job, if it did.
    private func end(
        of wait: WaitRegistry.Wait, within limit: Duration, isSubscribed: Bool, _ document: JobDocument?
    ) async throws -> WaitRegistry.Refusal? {
        try await withThrowingTaskGroup(of: Void.self) { group in
            group.addTask {
                try await wait.channel.sleep(for: limit)
                wait.finish()
            }
            defer { group.cancelAll() }
            var (pause, isPausing) = (Self.subscribingPauses.lowerBound, false)
            func hasEnded(_ group: inout ThrowingTaskGroup<Void, any Error>) async throws -> Bool {
                if let state = try await subscribe(wait) { return state.isFinal }
                if isPausing { return false }
                group.addTask { [pause] in try await wait.wake(after: pause) }
                (pause, isPausing) = (min(pause * 2, Self.subscribingPauses.upperBound), true)
                return false
            }
            if !isSubscribed, try await hasEnded(&group) { return nil }
            for await wake in wait.wakes {
                switch wake {
                case .result, .reconnected, .pauseEnded:
                    if wake == .pauseEnded { isPausing = false }
                    if try await hasEnded(&group) { return nil }
                case .refused(let refusal):
                    guard let document else { continue }
                    switch try await retryingOnce({ try await store.compareWithLedger([document]) })[0] {
                    case .duplicate, .scheduled: continue
                    case .conflict, .cycle, .upstreamNotAdded, .needsFairMode, .expiresInDelay, nil: return refusal
                    }
                }
            }
            return nil
        }
    }

    // MARK: Show

    private func show(_ call: HTTPCall) async throws -> Response {
        let (subsystem, key) = (call.parameter("subsystem"), call.parameter("key"))
        let (request, operations) = try (
            ShowJob(JobIdentity(subsystem: subsystem, key: key)), context.operations(for: call)
        )
        func present() async throws -> Response {
            try request.response(await request.perform(in: operations))
        }
        guard let limit = call.wait else { return try await present() }
        try operations.require("read", within: subsystem)
        let identity = try await retryingOnce { () -> JobIdentity in
            let (identity, record) = try await operations.job(subsystem, key)
            if let record { try operations.require(Grant("read", record.type)) }
            return identity
        }
        // With a user's prefix, a key can be too long for any job.
        guard Job.flaw(inKey: identity.key) == nil else { return try await present() }
        _ = try await waiting(for: identity, call) { try await end(of: $0, within: limit, isSubscribed: false, nil) }
        return try await present()
    }

    /// The record of a job that the client has sent.
    ///
    /// - Throws: a conflict if this one was discarded before it ran, and another job has taken its key.
    private func record(of document: JobDocument, for caller: Caller) async throws -> JobRecord? {
        let (job, access) = (document.job, context.settings.access(of: caller))
        let found = try await retryingOnce { try await store.job(job.key, subsystem: job.type.subsystem, for: access) }
        guard let record = found.first else { return nil }
        if record.type == job.type.name, record.payload == document.payload { return record }
        if case .conflict(let difference) = try await retryingOnce({ try await store.compareWithLedger([document]) })[0]
        {
            throw EnqueueResult(key: job.key, type: job.type.name, status: .conflict, message: Job.keyInUse(difference))
                .problem
        }
        return record
    }
}

extension JobRecord {
    /// Why no worker could run the job, if it was discarded for that before its first claim.
    fileprivate var rejection: String? {
        guard state == JobState.discarded.rawValue, claimedAt == nil,
            let error = RawJSON(unchecked: errors).elements?.last,
            Rejection.Reason(rawValue: error["code"]?.string ?? "") != nil
        else { return nil }
        return error["message"]?.string
    }
}

extension RouteDescription {
    private static let wait: APIMembers = [
        "wait": .wait(
            "How many seconds to wait for the job to end, at most. 0 means an immediate response. The setting `http.wait_ms` can limit this further. The connection is closed after the response."
        )
    ]

    fileprivate static let enqueue = RouteDescription(
        "enqueue", .jobs,
        "Enqueue one or more jobs, delayed jobs or schedules. The body is one job, or an object with the member `jobs`. The response comes when they are in the ledger. With `wait` (only for one job) it comes when the job has ended, and is the job's record.",
        query: wait,
        body: .anyOf([.job, .schedule, .jobList]).with(
            "examples",
            json: """
                [
                  {"type": "gaia.noop.v1", "key": "hello-1", "payload": {}},
                  {"type": "gaia.noop.v1", "key": "hello-2", "payload": {}, "delay_ms": 300000},
                  {"type": "gaia.noop.v1", "key": "morning", "payload": {}, "cron": {"every": "30 7 * * mon-fri", "zone": "Europe/Berlin"}},
                  {"jobs": [{"type": "gaia.noop.v1", "key": "hello-3", "payload": {}}, {"type": "gaia.noop.v1", "key": "hello-4", "payload": {}}]}
                ]
                """), answerHeaders: ["Location": .location],
        statuses: [
            200: .anyOf(
                [.enqueueResult, .jobRecord],
                "The same job was enqueued before. With `wait`: the job has ended, and this is its record."),
            202: .anyOf([.enqueueResult, .enqueueResults], "All jobs are enqueued."),
            207: .enqueueResults.described(
                "At least one of several jobs is not enqueued. The status of each job says why."),
            409: "The key belongs to another job.",
            422:
                "The body is JSON, but the job or its payload is not valid. For an unknown type, `detail` suggests the closest known type.",
        ])

    fileprivate static var show: RouteDescription {
        var about = ShowJob.about
        about.query = wait
        return about
    }
}

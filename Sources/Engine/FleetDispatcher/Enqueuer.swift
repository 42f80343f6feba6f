import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetObservability
import FleetStore
import PostgresClient
import Synchronization
import Tracing

extension EnqueueResult {
    fileprivate mutating func note(_ answer: ScheduleAnswer, of document: JobDocument) {
        switch answer {
        case .scheduled: status = .scheduled
        case .duplicate(let state): (status, jobState, message) = (.duplicate, state, "the job is \(state.rawValue)")
        case .conflict(let difference): (status, message) = (.conflict, Job.keyInUse(difference))
        case .upstreamNotAdded: break
        case .needsFairMode: (status, message) = (.invalid, document.job.modeRefusal)
        case .expiresInDelay: (status, message) = (.invalid, JobExpiry.delayRefusal)
        case .cycle: (status, message) = (.invalid, "the job would wait for itself; remove the cycle from 'after'")
        }
    }
}

/// Enqueues the jobs of `gaia enqueue`, and of requests over HTTP and AMQP. Immediate jobs are published to the broker. Delayed jobs and
/// schedules are written to the ledger. Jobs that no worker could run are refused. It returns after broker or ledger have
/// confirmed. A repeat is answered from the ledger, and is published again only if its `reply_to` must get the result.
///
/// A job is refused if it waits for a refused job of the same request. So an immediate job that others in the request wait for is
/// written to the ledger too, in one transaction with them: only the ledger can tell that its key is taken, and can take it.
///
/// So is a job with a run, a priority, a group or an expiry: see `JobDocument.isDirect`.
///
/// A sender over HTTP reads its result by the key, so the key must be its own when it gets the answer. So there all jobs of a request
/// are written to the ledger in one transaction, and the immediate ones are published afterwards.
package final class Enqueuer: Sendable {
    /// Sends jobs that have passed the checks. It returns a result for each, in the same order.
    package typealias Relay = ([JobDocument]) async throws -> [EnqueueResult]

    private let ledger: any LedgerReader
    private let schedules: (any ScheduleWriter)?
    private let publisher: AMQPPublisher?
    private let payloadBytesMax: @Sendable () -> Int
    private let patience: Duration
    private let known: KnownTypesCache
    private let uncheckedAfter: Duration?
    /// When the ledger last failed to compare jobs. Without a pause, each further request would wait for it again.
    private let ledgerFailedAt = Mutex<ContinuousClock.Instant?>(nil)
    private static let ledgerPause: Duration = .seconds(10)

    /// The most schedules in one request. Each needs its own statements.
    package static let schedulesMax = 100

    /// - Parameters:
    ///   - ledger: a `FleetStore`, unless each request has a relay.
    ///   - schedules: nil if each request has a relay.
    ///   - publisher: nil if the requests have a relay, or only schedules.
    ///   - patience: how long to wait for the database before the jobs are reported as failed. The publisher has its own
    ///     time limit for the broker.
    ///   - uncheckedAfter: if the ledger does not answer in this time, immediate jobs are published anyway, and a worker finds the
    ///     repeats among them. With nil, no job is published before the ledger has it.
    package init(
        ledger: any LedgerReader, schedules: (any ScheduleWriter)?, publisher: AMQPPublisher?,
        payloadBytesMax: @autoclosure @escaping @Sendable () -> Int, check: JobCheck, patience: Duration,
        uncheckedAfter: Duration? = nil
    ) {
        (self.ledger, self.publisher, self.payloadBytesMax) = (ledger, publisher, payloadBytesMax)
        (self.schedules, self.patience, self.uncheckedAfter) = (schedules, patience, uncheckedAfter)
        known = KnownTypesCache(ledger: ledger, check: check)
    }

    private var storesAll: Bool { uncheckedAfter == nil }

    private var store: FleetStore {
        guard let store = ledger as? FleetStore else { preconditionFailure("without a store, a request needs a relay") }
        return store
    }

    /// Reads the known job types, so that requests can be served while the database is unreachable.
    func readTypes() async throws { try await known.refresh() }

    /// Checks the payloads of these types with their own code, and not only against their schemas.
    package func add(_ definitions: [JobDefinition]) { known.add(definitions) }

    /// Which strings in the payloads of these types need a grant.
    package func marks(of types: Set<JobType>) async throws -> KnownMarks {
        try await patiently(until: .now + patience) { try await known.marks(of: types) }
    }

    /// For jobs that the caller stores itself: for each, why no worker would run it, or nil.
    package func refusals(of documents: [JobDocument]) async throws -> [String?] {
        let types = try await known.types(for: Set(documents.map(\.job.type)), toleratesAge: false)
        return zip(documents, await known.refusals(of: documents)).map { document, flaw in
            flaw ?? types.refusal(of: document.job.type, suggests: documents.count <= Self.suggestionsMax)?.description
        }
    }

    private typealias Entry = (line: Int, document: JobDocument)

    /// - Parameters:
    ///   - producer: the sender, which is stored with the jobs.
    ///   - traceparent: the trace context of the request, for the jobs that have none.
    ///   - newTo: the `reply_to` for new immediate jobs that have none, if the ledger stores them.
    ///   - request: a job has its key, but a schedule needs this to be set only once. Nil if the caller takes care of that.
    ///   - relay: for a process that cannot write to the ledger. It must pass the jobs that need the ledger on to the dispatcher.
    /// - Returns: a result for each job, in the same order.
    package func enqueue(
        _ jobs: [Result<JobDocument, InvalidJobDocument>], producer: String?, traceparent: String? = nil,
        newTo: String? = nil, request: ChangeRequest? = nil, relay: Relay? = nil
    ) async rethrows -> [EnqueueResult] {
        var lines: [EnqueueResult] = []
        var (now, later, schedules): ([Entry], [Entry], [Entry]) = ([], [], [])
        // Invalid jobs are reported below.
        var dependencies = RequestDependencies(jobs.map { try? $0.get() })
        let end = ContinuousClock.now + patience
        let (refusals, unknownUpstream) = await refusals(jobs, isRelayed: relay != nil, until: end)
        var flaws = await known.refusals(of: jobs.compactMap { try? $0.get() })[...]
        for (index, element) in jobs.enumerated() {
            switch element {
            case .failure(let error):
                lines.append(EnqueueResult(error))
            case .success(let document):
                var line = EnqueueResult(document.job, .queued)
                let entry = (
                    index,
                    document.with {
                        $0.producer = producer ?? $0.producer
                        $0.traceparent = $0.traceparent ?? traceparent
                    }
                )
                let flaw = flaws.removeFirst()
                if let flaw = document.flaw(inSizeOver: payloadBytesMax()) ?? document.flawInOptions ?? flaw {
                    line.status = .invalid
                    line.message = flaw
                } else if let refusal = refusals[document.job.type], relay == nil || document.isImmediate {
                    line.status = refusal.status
                    line.message = refusal.message
                } else if !unknownUpstream.isEmpty,
                    let upstream = document.after.first(where: { unknownUpstream.contains($0.subsystem) })
                {
                    line.status = .invalid
                    line.message =
                        "'after' names \(upstream.job), but there is no subsystem '\(upstream.subsystem)'; "
                        + "write SUBSYSTEM/KEY, also if the key contains a slash"
                } else if document.cron != nil, schedules.count == Self.schedulesMax {
                    line.status = .invalid
                    line.message =
                        "a request can have at most \(Self.schedulesMax) schedules; send the others separately"
                } else if document.cron != nil {
                    schedules.append(entry)
                } else if !storesAll, document.isDirect, !dependencies.needsLedger(index) {
                    now.append(entry)
                } else {
                    later.append(entry)
                }
                lines.append(line)
            }
        }
        for case .failure(let error) in jobs { refuse(dependencies.refuseDependents(of: error), as: .invalid, &lines) }
        if relay != nil {
            refuseDependents(of: Array(lines.indices), &dependencies, &lines)
            // The relay publishes a job directly if only refused jobs wait for it, so its key must be checked here too.
            let safe = (later + schedules).filter { lines[$0.line].isSafe }
            let remaining = RequestDependencies(safe.map(\.document))
            var others: [Entry] = []
            for (index, entry) in safe.enumerated() {
                if entry.document.isDirect, !remaining.needsLedger(index) {
                    now.append(entry)
                } else {
                    others.append(entry)
                }
            }
            now.sort { $0.line < $1.line }
            let open = (await look(now, &lines) + others).sorted { $0.line < $1.line }
            let results = try await relay?(open.map(\.document)) ?? []
            // A repeat that was published again stays a duplicate.
            for (entry, result) in zip(open, results) where result.status != .queued { lines[entry.line] = result }
            return lines
        }
        for (index, schedule) in schedules.enumerated() {
            if let error = await put(schedule, for: request, until: end, &lines), ContinuousClock.now >= end {
                // The database is unreachable. Do not wait again for each of the others.
                fail(schedules[(index + 1)...], error, &lines)
                break
            }
        }
        await schedule(later, newTo: newTo, &dependencies, until: end, &lines)
        now = await look(now, &lines)
        await publish(now, &lines)
        return lines
    }

    // MARK: Types

    /// If a request has more unknown types than this, the answer does not suggest similar names: that would take too long.
    private static let suggestionsMax = 20

    /// The types whose jobs are refused, and why; and the subsystems of upstream jobs that do not exist.
    ///
    /// - Parameter isRelayed: whether the dispatcher checks scheduled jobs and upstream jobs. It may know more types.
    private func refusals(
        _ jobs: [Result<JobDocument, InvalidJobDocument>], isRelayed: Bool, until end: ContinuousClock.Instant
    ) async -> ([JobType: (status: EnqueueResult.Status, message: String)], Set<String>) {
        var refusals: [JobType: (status: EnqueueResult.Status, message: String)] = [:]
        var wanted: Set<JobType> = []
        var (upstream, unknownUpstream): (Set<String>, Set<String>) = ([], [])
        for case .success(let document) in jobs {
            if !isRelayed || document.isImmediate { wanted.insert(document.job.type) }
            if !isRelayed { upstream.formUnion(document.after.lazy.map(\.subsystem)) }
        }
        let toleratesAge = uncheckedAfter != nil
        // The other jobs need the database anyway.
        let isAnyDirect = jobs.contains { (try? $0.get())?.isDirect == true }
        do {
            let types = try await patiently(until: end) {
                try await known.types(for: wanted, subsystems: upstream, toleratesAge: toleratesAge && isAnyDirect)
            }
            unknownUpstream = upstream.subtracting(types.subsystems)
            let unknown = wanted.filter { !types.accepts($0) }
            let suggests = unknown.count <= Self.suggestionsMax
            for type in unknown {
                guard let refusal = types.refusal(of: type, suggests: suggests) else { continue }
                refusals[type] = (.invalid, refusal.description)
            }
        } catch {
            // Without the database, only jobs of types that were known before can be published.
            let last = toleratesAge ? known.last : KnownTypes()
            for type in wanted where !last.accepts(type) { refusals[type] = (.failed, "\(error)") }
        }
        return (refusals, unknownUpstream)
    }

    // MARK: Into the ledger

    /// - Returns: the error, if it is temporary and the schedule was not stored.
    private func put(
        _ entry: Entry, for request: ChangeRequest?, until end: ContinuousClock.Instant, _ lines: inout [EnqueueResult]
    ) async -> (any Error)? {
        guard let schedules else { preconditionFailure("without a writer of schedules, a request needs a relay") }
        let part = request?.part(entry.line, content: entry.document.with { $0.traceparent = nil }.line)
        do {
            lines[entry.line] = try await patiently(until: end) {
                try await schedules.setSchedule(entry.document, for: part)
            }
            return nil
        } catch {
            fail([entry], error, &lines)
            return error
        }
    }

    /// Jobs whose upstream job turns out to be a duplicate need another round.
    private func schedule(
        _ later: [Entry], newTo: String?, _ dependencies: inout RequestDependencies, until end: ContinuousClock.Instant,
        _ lines: inout [EnqueueResult]
    ) async {
        if later.isEmpty { return }
        refuseDependents(of: Array(lines.indices), &dependencies, &lines)
        for job in contested(later.filter { lines[$0.line].isSafe }) {
            refuse(dependencies.refuseDependents(of: job), as: .invalid, &lines)
        }
        var open = later.filter { lines[$0.line].isSafe }
        while !open.isEmpty {
            let requests = open.map { _, document in
                document.with { job in
                    if document.isImmediate { job.replyTo = job.replyTo ?? newTo }
                    // A duration counts from now, however long we wait for the database.
                    job.expiry = job.expiry?.fixed
                }
            }
            let answers: [ScheduleAnswer]
            let isPublishing = storesAll && publisher != nil
            do {
                answers = try await patiently(until: end) {
                    try await self.store.schedule(requests, isPublishing: isPublishing)
                }
            } catch {
                return fail(open, error, &lines)
            }
            var (repeats, again): ([Entry], [Entry]) = ([], [])
            for (entry, answer) in zip(open, answers) {
                lines[entry.line].note(answer, of: entry.document)
                switch answer {
                case .upstreamNotAdded: again.append(entry)
                case .scheduled where entry.document.isImmediate: lines[entry.line].status = .queued
                // A worker answers the repeat with the result.
                case .duplicate where entry.document.job.replyTo != nil:
                    repeats.append((entry.line, entry.document.with { $0 = $0.withoutOrder }))
                default: break
                }
            }
            if isPublishing {
                await publish(stored: zip(requests, answers).filter { $0.isForQueue && $1 == .scheduled }.map(\.0.job))
            }
            if !repeats.isEmpty { await publish(repeats, &lines) }
            refuseDependents(of: open.map(\.line), &dependencies, &lines)
            open = again.filter { lines[$0.line].isSafe }
        }
    }

    /// The keys that different jobs of the request have. The ledger will refuse at least one of these jobs.
    private func contested(_ entries: [Entry]) -> [JobIdentity] {
        var first: [JobIdentity: JobDocument] = [:]
        return entries.map(\.document).filter { document in
            guard let earlier = first[document.job.identity] else {
                first[document.job.identity] = document
                return false
            }
            return !document.repeats(earlier) || !Set(earlier.after).isSuperset(of: document.after)
        }.map(\.job.identity)
    }

    /// Refuses the jobs that wait for those of these lines that are refused: for good, if their upstream job is.
    private func refuseDependents(
        of candidates: [Int], _ dependencies: inout RequestDependencies, _ lines: inout [EnqueueResult]
    ) {
        for line in candidates where lines[line].isFinal {
            refuse(dependencies.refuseDependents(of: line), as: .invalid, &lines)
        }
        for line in candidates where !lines[line].isSafe {
            refuse(dependencies.refuseDependents(of: line), as: .failed, &lines)
        }
    }

    /// A job that has a reason of its own keeps it.
    private func refuse(
        _ refusals: [RequestDependencies.Refusal], as status: EnqueueResult.Status, _ lines: inout [EnqueueResult]
    ) {
        for refusal in refusals where lines[refusal.line].isSafe {
            lines[refusal.line].status = status
            lines[refusal.line].message = refusal.message
        }
    }

    // MARK: To the broker

    /// Answers the jobs that the ledger already has, and repeats within the request.
    ///
    /// - Returns: the jobs to publish.
    private func look(_ now: [Entry], _ lines: inout [EnqueueResult]) async -> [Entry] {
        guard let uncheckedAfter, !now.isEmpty else { return [] }
        let standing = await compare(now.map(\.document), within: uncheckedAfter)
        var open: [Entry] = []
        var first: [JobIdentity: JobDocument] = [:]
        for (index, (line, document)) in now.enumerated() {
            if let answer = standing?[index] {
                lines[line].note(answer, of: document)
            } else if let earlier = first[document.job.identity] {
                let difference = document.difference(from: earlier)
                lines[line].status = difference == nil ? .duplicate : .conflict
                lines[line].message =
                    difference.map { "another job in this request has the same key, and another \($0)" }
                    ?? "the request has this job twice"
            } else {
                first[document.job.identity] = document
                if standing == nil { lines[line].message = Self.unchecked }
                open.append((line, document))
                continue
            }
            if lines[line].isSafe, document.job.replyTo != nil { open.append((line, document)) }
        }
        return open
    }

    private static let unchecked = "the ledger could not be read, so a worker checks whether the key is taken"

    /// - Returns: nil if the ledger does not answer, and the jobs can be published without it.
    private func compare(_ documents: [JobDocument], within limit: Duration) async -> [ScheduleAnswer?]? {
        if let failedAt = ledgerFailedAt.withLock({ $0 }), .now - failedAt < Self.ledgerPause { return nil }
        // `try?`: the results say that the keys were not checked.
        let standing = try? await runDespiteCancellation(within: limit) {
            try await self.ledger.compareWithLedger(documents)
        }
        if standing == nil { ledgerFailedAt.withLock { $0 = .now } }
        return standing
    }

    private func publish(_ now: [Entry], _ lines: inout [EnqueueResult]) async {
        let outcomes = await publish(now.map(\.document.job), areStored: false)
        for (entry, outcome) in zip(now, outcomes) { lines[entry.line].note(outcome) }
    }

    /// These jobs are safe whatever the broker answers.
    private func publish(stored jobs: [Job]) async {
        let outcomes = await publish(jobs, areStored: true)
        // `try?`: the leader also finds jobs without a message by itself, as after a crash at this point. That only takes longer.
        try? await store.publishLater(zip(jobs, outcomes).filter { $1 != .confirmed }.map(\.0.identity))
    }

    private func publish(_ jobs: [Job], areStored: Bool) async -> [AMQPPublishOutcome] {
        if jobs.isEmpty { return [] }
        guard let publisher else { preconditionFailure("immediate jobs need a publisher") }
        let time = WallClock.milliseconds
        var spans: [any Span] = []
        let messages = jobs.map { job -> AMQPMessage in
            var job = job
            if let span = JobSpan.start(for: &job) { spans.append(span) }
            var message = job.message(publishedAt: time)
            if areStored { message.properties.headers[JobHeader.stored] = .bool(true) }
            return message
        }
        let outcomes = await publisher.publish(messages)
        for (span, outcome) in zip(spans, outcomes) { JobSpan.end(span, outcome) }
        return outcomes
    }

    // MARK: The database

    /// Retries until the time is over. If it is unknown whether a statement was committed, it is executed again, and then finds
    /// what the first one wrote.
    private func patiently<Value>(
        until end: ContinuousClock.Instant, _ body: () async throws -> Value
    ) async throws -> Value {
        try await RetryLoop(limit: end - .now)(
            isHopeless: { !(($0 as? PostgresError)?.isTransient ?? false) }, body)
    }

    private func fail(_ entries: some Sequence<Entry>, _ error: any Error, _ lines: inout [EnqueueResult]) {
        let isUnknown = (error as? PostgresError)?.kind == .outcomeUnknown
        for entry in entries {
            lines[entry.line].status = isUnknown ? .unknown : .failed
            lines[entry.line].message = "\(error)"
        }
    }
}

/// The span of publishing a job, which is the parent of its attempts.
enum JobSpan {
    /// - Returns: nil if tracing is off.
    static func start(for job: inout Job) -> (any Span)? {
        let tracer = InstrumentationSystem.tracer
        if tracer is NoOpTracer { return nil }
        let span = tracer.startSpan(
            "send \(FleetBroker.jobsExchange)", context: tracer.context(from: job.traceparent), ofKind: .producer)
        let described = job
        span.setMessaging(
            "send", "\(FleetBroker.jobsExchange):\(described.type.name)",
            [
                "messaging.rabbitmq.destination.routing_key": .string(described.type.name),
                "messaging.message.id": .string(described.key),
                "messaging.message.conversation_id": described.correlationID.map { .string($0) },
                "gaia.job.type": .string(described.type.name), "gaia.job.key": .string(described.key),
            ])
        job.traceparent = tracer.traceparent(of: span.context)
        return span
    }

    static func end(_ span: any Span, _ outcome: AMQPPublishOutcome) {
        switch outcome {
        case .confirmed: span.end()
        case .unknown: span.fail("unknown")
        case .returned, .refused, .notSent, .unsendable: span.fail("not-enqueued")
        }
    }
}

import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging
import Synchronization

/// Writes the jobs of `gaia.ordered` to the ledger in the order of that queue, which gives them their places in their groups.
///
/// ```
///  gaia.ordered ──▶ new job ──▶ ledger, committed ──▶ acknowledged
///               ├─▶ repeat ──▶ its reply_to waits for the result, or gets the stored one
///               └─▶ invalid, or its key belongs to another job ──▶ gaia.dead
/// ```
///
/// The broker delivers to one dispatcher at a time. A job is stored only after all earlier jobs of its group. So the order holds
/// even if two dispatchers have the same messages after a lost connection: for the slower one they are repeats. No valid message is
/// returned alone, and the subscription is never cancelled, because later messages would overtake. To give up, the service closes
/// its connection. Then the next dispatcher gets all unsettled messages, in order.
struct OrderedService: Sendable {
    private let store: FleetStore
    private let publisher: AMQPPublisher
    private let known: KnownTypesCache
    private let deadLetters: DeadLettering
    private let configuration: DispatcherConfiguration
    private let logger: Logger

    /// The most messages in memory, and in one transaction.
    static let prefetch: UInt16 = 500
    /// How long it keeps the queue while the database fails, and how long an open transaction can stop all groups.
    static let patience: Duration = .seconds(10)
    /// How soon a job whose key was locked is tried again.
    private static let lockPause: Duration = .milliseconds(200)
    /// A connection without messages is replaced after this time: see `AMQPSubscription.keepsOrder`.
    private static let quietMax: Duration = .seconds(60)

    init(store: FleetStore, publisher: AMQPPublisher, configuration: DispatcherConfiguration, logger: Logger) {
        var impatient = store
        impatient.isImpatient = true
        self.store = impatient
        self.publisher = publisher
        self.configuration = configuration
        self.logger = logger
        known = KnownTypesCache(ledger: store, check: configuration.jobCheck)
        deadLetters = DeadLettering(store: store, publisher: publisher, name: configuration.name, logger: logger)
    }

    /// Runs until the task is cancelled.
    func run() async {
        var isRenewal = false
        while !Task.isCancelled {
            do {
                try await consume(isRenewal: isRenewal)
                isRenewal = true
            } catch {
                isRenewal = false
                if Task.isCancelled { return }
                logger.warning("the jobs in \(FleetBroker.orderedQueue) wait for the next try: \(error)")
                // Cancellation ends the sleep and then the loop.
                try? await Task.sleep(for: error is AMQPError || error is UnfinishedMove ? Self.patience : .seconds(1))
            }
        }
    }

    private final class Inbox: Sendable {
        let deliveries = Mutex<[AMQPDelivery]>([])
        let hasMore = AsyncSignal()
    }

    /// Serves one connection, until it has been quiet for long or the database fails.
    ///
    /// - Parameter isRenewal: whether the last connection was in order until now. The broker logs each search for a move, so
    ///   we do not search again then.
    private func consume(isRenewal: Bool) async throws {
        // The other dispatchers get nothing until the broker notices that this one hangs.
        var amqp = configuration.watchedAMQP
        amqp.connectionName = "\(configuration.name) ordered"
        var subscription = AMQPSubscription(
            queue: FleetBroker.orderedQueue, prefetch: Self.prefetch, arguments: FleetBroker.ownConsumer)
        subscription.keepsOrder = true
        var topology = FleetBroker.topology(subsystems: [])
        topology.isBound = isRenewal
        let consumer = AMQPConsumer(
            configuration: amqp, subscriptions: [subscription], topology: topology,
            logger: logger, onEvent: { [store, logger] in store.noteVanishedParts(in: $0, logger: logger) })
        let inbox = Inbox()
        @Sendable func receive() async {
            for await batch in consumer.deliveries {
                inbox.deliveries.withLock { $0 += batch }
                inbox.hasMore.notify()
            }
        }
        try await runTogether([consumer.run, receive]) {
            try await serve(inbox, consumer, checkedGeneration: isRenewal ? 1 : 0)
        }
    }

    private struct UnfinishedMove: Error, CustomStringConvertible {
        let description = "a move of this queue is unfinished, and has earlier jobs; run gaia topology apply"
    }

    /// An interrupted `gaia topology apply` can have taken the first jobs out of the queue. Later ones must not overtake them.
    private func requireFirstJobs() async throws {
        let old = QueueMove(of: FleetBroker.orderedQueue).old
        let hasEarlierJobs = try await AMQPSession.withConnection(configuration.amqp) { session -> Bool in
            switch try await session.look(at: old) {
            case .found(let status): return status.messages > 0
            case .missing: return false
            case .hidden: return try await session.sees(exchange: QueueMove.orderedMark) == true
            }
        }
        if hasEarlierJobs { throw UnfinishedMove() }
    }

    /// A message that is not settled yet.
    private struct Entry {
        let delivery: AMQPDelivery
        let document: JobDocument
        /// Since when another transaction has had its key.
        var lockedSince: ContinuousClock.Instant?

        var job: Job { document.job }
        var group: ExactText { ExactText("\(job.type.subsystem)/\(job.group?.name ?? "")") }
    }

    /// What a round has decided so far.
    private struct Verdicts {
        var stored: [AMQPDeliveryTag] = []
        var repeats: [Entry] = []
        var refusals: [(delivery: AMQPDelivery, rejection: Rejection)] = []
        var locked: Set<AMQPDeliveryTag> = []
        /// Groups whose next job is locked. Their later jobs wait too.
        var heldGroups: Set<ExactText> = []
    }

    private func serve(_ inbox: Inbox, _ consumer: AMQPConsumer, checkedGeneration: UInt32) async throws {
        var checkedGeneration = checkedGeneration
        var open: [Entry] = []
        // The latest marker. It has passed when all messages before it are settled.
        var marked: (marker: QueueMarker, tag: AMQPDeliveryTag)?
        var busyAt = ContinuousClock.now
        while !Task.isCancelled, ContinuousClock.now - busyAt < Self.quietMax {
            await inbox.hasMore.wait(atMost: open.isEmpty ? Self.quietMax : Self.lockPause)
            let arrived = inbox.deliveries.withLock { exchange(&$0, with: []) }
            if let generation = arrived.last?.tag.generation, generation > checkedGeneration {
                try await requireFirstJobs()
                checkedGeneration = generation
            }
            try await store.refresh(configuration.shared, for: arrived.map(\.bodyBytes))
            var invalid: [(delivery: AMQPDelivery, rejection: Rejection)] = []
            for delivery in arrived {
                if let marker = QueueMarker(delivery) {
                    marked = (marker, delivery.tag)
                    consumer.acknowledge([delivery.tag])
                    continue
                }
                do throws(Rejection) {
                    try delivery.requireNeutralPriority(sortsEachPriority: consumer.sortsEachPriority)
                    open.append(try entry(delivery))
                } catch { invalid.append((delivery, error)) }
            }
            // The messages of a lost connection are delivered again.
            let generation = consumer.currentGeneration
            open.removeAll { $0.delivery.tag.generation != generation }
            if !open.isEmpty || !invalid.isEmpty {
                open = try await RetryLoop(limit: Self.patience)({ try await round(open, invalid, consumer) })
                busyAt = .now
            }
            if let (marker, tag) = marked, tag.generation == generation,
                open.allSatisfy({ $0.delivery.tag.value > tag.value })
            {
                try await store.passed(marker)
                marked = nil
            }
        }
    }

    private func entry(_ delivery: AMQPDelivery) throws(Rejection) -> Entry {
        var job = try Job(delivery, payloadBytesMax: configuration.payloadBytesMax)
        let payload: String
        do { payload = try RawJSON(job.payload).text } catch { throw Rejection(.invalidJSON, error.description) }
        let delay = try delivery.delay(before: &job.expiry)
        return Entry(delivery: delivery, document: JobDocument(job: job, payload: payload, delay: delay))
    }

    /// Settles the messages that it can. It settles none if it throws.
    ///
    /// - Returns: the others, in their order.
    private func round(
        _ open: [Entry], _ invalid: [(delivery: AMQPDelivery, rejection: Rejection)], _ consumer: AMQPConsumer
    ) async throws -> [Entry] {
        var verdicts = Verdicts(refusals: invalid)
        let new = try await check(open, &verdicts)
        // These are the first of their groups. Alone, they do not make the whole batch fail again.
        for entry in new where entry.lockedSince != nil { try await write([entry], &verdicts) }
        try await write(new.filter { $0.lockedSince == nil }, &verdicts)
        let answered = try await answerRepeats(&verdicts)
        // The broker sends no more messages while these wait, so all other groups would wait too.
        if open.count >= Self.prefetch,
            let first = open.first(where: { verdicts.locked.contains($0.delivery.tag) }),
            let since = first.lockedSince, ContinuousClock.now - since >= Self.patience
        {
            let text = "an open transaction holds the job's key; end that transaction, then retry this message"
            verdicts.refusals.append((first.delivery, Rejection(.conflict, text)))
        }
        let dead = verdicts.refusals.filter { $0.rejection.reason != .conflict }
        try await store.noteDeadLetters(
            .added, letters: dead.compactMap { DeadLetter($0.delivery).deadJob($0.rejection) })
        consumer.acknowledge(verdicts.stored + answered)
        if !verdicts.refusals.isEmpty {
            await deadLetters.refuse(
                verdicts.refusals.sorted { $0.delivery.tag.value < $1.delivery.tag.value }, of: consumer)
        }
        let settled = Set(verdicts.stored + answered + verdicts.refusals.map(\.delivery.tag))
        return open.filter { !settled.contains($0.delivery.tag) }.map { entry in
            var entry = entry
            entry.lockedSince = verdicts.locked.contains(entry.delivery.tag) ? entry.lockedSince ?? .now : nil
            return entry
        }
    }

    /// Finds repeats and conflicts, and jobs that no worker could run. It waits for no lock.
    ///
    /// - Returns: the new jobs.
    private func check(_ open: [Entry], _ verdicts: inout Verdicts) async throws -> [Entry] {
        var new: [Entry] = []
        for (entry, answer) in zip(open, try await store.compareWithLedger(open.map(\.document))) {
            if let answer { note(answer, of: entry, &verdicts) } else { new.append(entry) }
        }
        if new.isEmpty { return [] }
        let types = try await known.types(for: Set(new.map(\.job.type)), toleratesAge: false)
        let flaws = await known.refusals(of: new.map(\.document))
        var valid: [Entry] = []
        for (entry, flaw) in zip(new, flaws) {
            if let refusal = types.refusal(of: entry.job.type) {
                verdicts.refusals.append((entry.delivery, Rejection(.unknownType, refusal.description)))
            } else if let flaw {
                verdicts.refusals.append((entry.delivery, Rejection(.invalidParameters, flaw)))
            } else {
                valid.append(entry)
            }
        }
        return valid
    }

    /// Stores jobs in one transaction. If one of them is locked or cannot be written, it stores each half separately, and so on.
    private func write(_ candidates: [Entry], _ verdicts: inout Verdicts) async throws {
        let entries = candidates.filter { !verdicts.heldGroups.contains($0.group) }
        guard let first = entries.first else { return }
        do {
            let answers = try await store.schedule(entries.map(\.document))
            for (entry, answer) in zip(entries, answers) { note(answer, of: entry, &verdicts) }
        } catch  where DatabaseFault.isLock(error) || DatabaseFault.isData(error) {
            if entries.count > 1 {
                try await write(Array(entries[..<(entries.count / 2)]), &verdicts)
                try await write(Array(entries[(entries.count / 2)...]), &verdicts)
            } else if DatabaseFault.isLock(error) {
                verdicts.locked.insert(first.delivery.tag)
                verdicts.heldGroups.insert(first.group)
            } else {
                verdicts.refusals.append(
                    (first.delivery, Rejection(.malformed, "the ledger cannot store the job: \(error)")))
            }
        }
    }

    private func note(_ answer: ScheduleAnswer, of entry: Entry, _ verdicts: inout Verdicts) {
        switch answer {
        case .scheduled: verdicts.stored.append(entry.delivery.tag)
        case .duplicate: verdicts.repeats.append(entry)
        case .needsFairMode:
            verdicts.refusals.append((entry.delivery, Rejection(.malformed, entry.job.modeRefusal)))
        case .expiresInDelay: verdicts.refusals.append((entry.delivery, Rejection(.malformed, JobExpiry.delayRefusal)))
        // A message cannot name upstream jobs.
        case .conflict, .cycle, .upstreamNotAdded:
            let difference: String? = if case .conflict(let difference) = answer { difference } else { nil }
            let text = "\(Job.keyInUse(difference)); if this is meant to be another job, use a new key"
            verdicts.refusals.append((entry.delivery, Rejection(.conflict, text)))
        }
    }

    /// - Returns: the repeats that can be acknowledged. The others do not hold up their groups, since their jobs have places.
    private func answerRepeats(_ verdicts: inout Verdicts) async throws -> [AMQPDeliveryTag] {
        var answered: [AMQPDeliveryTag] = []
        var results: [(tag: AMQPDeliveryTag, name: UnpublishedResult, message: AMQPMessage)] = []
        for (entry, answer) in zip(verdicts.repeats, try await store.noteRepeats(verdicts.repeats.map(\.job))) {
            let (job, tag) = (entry.job, entry.delivery.tag)
            switch answer {
            case .locked: verdicts.locked.insert(tag)
            case .waiting: answered.append(tag)
            case .finished(let result):
                answered.append(tag)
                let id = job.correlationID
                results.append(
                    (
                        tag, UnpublishedResult(job.identity, replyTo: nil, correlationID: id),
                        result.message(correlationID: id)
                    ))
                if let queue = job.replyTo, !queue.isEmpty {
                    let name = UnpublishedResult(job.identity, replyTo: queue, correlationID: id)
                    results.append((tag, name, result.reply(to: queue, correlationID: id)))
                }
            }
        }
        if results.isEmpty { return answered }
        var (unconfirmed, refused): (Set<AMQPDeliveryTag>, [UnpublishedResult]) = ([], [])
        // All groups wait meanwhile, and a queue without a majority never answers.
        let outcomes = await publisher.publish(results.map(\.message), within: .seconds(2))
        for (result, outcome) in zip(results, outcomes) where outcome != .confirmed {
            if case .unsendable(let reason) = outcome {
                logger.error("the answer to a repeat cannot be sent and is dropped: \(reason)")
            } else if outcome.isRefusal(isOpen: publisher.isOpen) {
                refused.append(result.name)
            } else {
                unconfirmed.insert(result.tag)
            }
        }
        try await store.keepUnpublished(refused)
        return answered.filter { !unconfirmed.contains($0) }
    }
}

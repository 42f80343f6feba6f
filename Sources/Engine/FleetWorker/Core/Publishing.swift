import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Messages to publish before a delivery is acknowledged.
///
/// Crash table: "before or while publishing the result", "before the acknowledgement". Until the broker has confirmed the result,
/// the delivery stays unacknowledged. If the worker dies, the message is redelivered and `Claiming` publishes the stored result.
package struct Publication: Sendable {
    /// The result and its replies, or the message for `gaia.dead`. The delivery is acknowledged when the broker has confirmed them,
    /// or when the ledger has noted that it refuses them.
    package var required: [AMQPMessage] = []
    /// Events, and the notice for the sender of a dead letter. If the broker refuses them, the delivery does not wait.
    package var bestEffort: [AMQPMessage] = []
    /// The job whose result is among the required messages.
    package var job: JobIdentity?
    package var acknowledge: AMQPDeliveryTag?
    /// The same for a picked job.
    package var taken: BacklogDelivery?
    /// Whether that job was parked for a worker of another release.
    package var isParked = false
    /// Whether the required message is the delivery itself, which is moved to `gaia.dead`.
    package var isDeadLetter = false
    /// Whether a required message is not tried again: it is too large, or `gaia.dead` has refused it.
    package var isFlawed = false
    /// The repeats that this publication answers.
    package var waiters: [Waiter] = []
    /// How often the broker refused one of its messages.
    package var refusedTries = 0
    /// The attempt to which the messages belong.
    package var settledRun: SettledRun?

    package init() {}

    /// Names the delivery to acknowledge.
    package mutating func settle(_ tag: DeliveryTag?) { (acknowledge, taken) = (tag?.message, tag?.backlog) }

    package var isDone: Bool { required.isEmpty && bestEffort.isEmpty }
    /// Whether it has only events. They are published once, whatever the outcome.
    var hasOnlyEvents: Bool {
        required.isEmpty && acknowledge == nil && taken == nil && settledRun == nil && waiters.isEmpty
    }

    /// Removes the messages for which the delivery need not wait any longer.
    ///
    /// - Parameters:
    ///   - outcomes: one for each message of this publication, in order.
    ///   - isOpen: ``AMQPPublisher/isOpen``
    ///   - areKept: whether the ledger has the refused results and replies, for the leader to repeat.
    /// - Returns: the best-effort messages that were refused.
    @discardableResult
    package mutating func apply(_ outcomes: ArraySlice<AMQPPublishOutcome>, isOpen: Bool, areKept: Bool)
        -> [AMQPMessage]
    {
        let (ownRequired, ownBestEffort) = (exchange(&required, with: []), exchange(&bestEffort, with: []))
        if outcomes.allSatisfy({ $0 == .confirmed }) { return [] }
        for (message, outcome) in zip(ownRequired, outcomes) {
            switch outcome {
            case .confirmed: break
            case .unsendable: isFlawed = true
            // Dead letters that wait for room would fill the prefetch window. The broker can keep them without a worker.
            case .returned where isDeadLetter, .refused where isDeadLetter: isFlawed = true
            default: if !(areKept && job != nil && outcome.isRefusal(isOpen: isOpen)) { required.append(message) }
            }
        }
        var refused: [AMQPMessage] = []
        for (message, outcome) in zip(ownBestEffort, outcomes.dropFirst(ownRequired.count)) {
            switch outcome {
            case .confirmed, .unsendable: break
            case _ where outcome.isRefusal(isOpen: isOpen): refused.append(message)
            // The connection is lost or blocked, so no destination has refused it.
            default: bestEffort.append(message)
            }
        }
        if outcomes.contains(where: { $0.isRefusal(isOpen: false) }) { refusedTries += 1 }
        return refused
    }
}

extension [Publication] {
    /// All messages. They are published in this order.
    package var messages: [AMQPMessage] {
        var messages: [AMQPMessage] = []
        messages.reserveCapacity(count)
        for publication in self {
            messages += publication.required
            messages += publication.bestEffort
        }
        return messages
    }

    /// Divides the outcomes of ``messages`` among the publications.
    package func divide(_ outcomes: [AMQPPublishOutcome]) -> [ArraySlice<AMQPPublishOutcome>] {
        var rest = outcomes[...]
        return map { publication in
            let own = rest.prefix(publication.required.count + publication.bestEffort.count)
            rest.removeFirst(own.count)
            return own
        }
    }

    /// The results and replies that the broker has refused.
    ///
    /// - Parameter outcomes: one for each message, in order.
    package func refusedResults(_ outcomes: [AMQPPublishOutcome], isOpen: Bool) -> [UnpublishedResult] {
        zip(self, divide(outcomes)).flatMap { publication, own -> [UnpublishedResult] in
            guard let job = publication.job else { return [] }
            return zip(publication.required, own).filter { $1.isRefusal(isOpen: isOpen) }.map { message, _ in
                UnpublishedResult(job, replyTo: message.replyQueue, correlationID: message.properties.correlationID)
            }
        }
    }
}

/// Publications that wait for the broker's confirms.
///
/// Messages to a destination that recently refused one go to a separate, slow lane. RabbitMQ does not answer while a quorum
/// queue has no majority, and the other messages of the batch would have to wait.
package struct Publishing: Sendable {
    package enum Lane: Sendable { case main, slow }

    /// How long the slow lane waits for confirms.
    static let slowWait: Duration = .seconds(1)
    /// When a refused event is tried again. RabbitMQ 3.10 was seen to refuse messages for five seconds after it had lost a node.
    /// There is only one more try, because each gives the healthy subscribers another copy.
    static let eventPause: Duration = .seconds(10)
    /// The most events that wait for that try. Further ones are dropped.
    static let eventsMax = 1_000

    private var main = Batcher<Publication>()
    private var slow = Batcher<Publication>()
    private var later = DelayQueue<Publication>()
    /// A worker that stops does not wait for these.
    private var refusedEvents = DelayQueue<AMQPMessage>()
    private var blocked = BlockedDestinations()
    /// Publications that are confirmed, but whose deliveries are not acknowledged yet.
    private var concluding = 0

    var isEmpty: Bool { main.isEmpty && slow.isEmpty && later.isEmpty && concluding == 0 }
    /// All publications, with those in flight.
    package var total: Int { main.total + slow.total + later.count + concluding }
    package var count: Int { main.count + slow.count + later.count }

    mutating func add(_ publications: [Publication]) { main.add(contentsOf: publications) }

    mutating func next(at now: ContinuousClock.Instant) -> ([Publication], Lane)? {
        if !later.isEmpty { slow.add(contentsOf: later.due(at: now)) }
        if !refusedEvents.isEmpty {
            var publication = Publication()
            publication.bestEffort = refusedEvents.due(at: now)
            if !publication.isDone { slow.add(publication) }
        }
        if let batch = slow.next(at: now) { return (batch, .slow) }
        guard var batch = main.next(at: now) else { return nil }
        if !blocked.isEmpty {
            let isBlocked = { [blocked] (publication: Publication) in
                (publication.required + publication.bestEffort).contains(where: blocked.contains)
            }
            slow.add(contentsOf: batch.filter(isBlocked))
            batch.removeAll(where: isBlocked)
            if batch.isEmpty {
                main.done(at: now)
                return next(at: now)
            }
        }
        return (batch, .main)
    }

    /// - Parameters:
    ///   - outcomes: one for each message of the batch, in order.
    ///   - isOpen, areKept: see ``Publication/apply(_:isOpen:areKept:)``.
    /// - Returns: the publications that are done, and deliveries that only the broker can move to `gaia.dead`, because they are
    ///   too large to be published again, or because that queue is full.
    mutating func published(
        _ batch: [Publication], _ lane: Lane, _ outcomes: [AMQPPublishOutcome], isOpen: Bool, areKept: Bool,
        at now: ContinuousClock.Instant, using random: inout some RandomNumberGenerator
    ) -> (done: [Publication], flawed: [AMQPDeliveryTag]) {
        if lane == .main { main.done(at: now) } else { slow.done(at: now) }
        if !blocked.isEmpty || !outcomes.allSatisfy({ $0 == .confirmed }) {
            for (message, outcome) in zip(batch.messages, outcomes) {
                blocked.note(outcome, of: message, at: now, isOpen: isOpen)
            }
        }
        var (done, flawed): ([Publication], [AMQPDeliveryTag]) = ([], [])
        for (sent, own) in zip(batch, batch.divide(outcomes)) {
            var publication = sent
            let hadOnlyEvents = publication.hasOnlyEvents
            let refused = publication.apply(own, isOpen: isOpen, areKept: areKept)
            if hadOnlyEvents { continue }
            for event in refused where refusedEvents.count < Self.eventsMax {
                refusedEvents.add(event, until: now + Self.eventPause)
            }
            if !publication.isDone {
                let retryLoop = RetryLoop(initial: .milliseconds(100))
                let pause = retryLoop.pause(afterFailure: publication.refusedTries + 1, using: &random)
                later.add(publication, until: now + pause)
                continue
            }
            // A result that cannot be sent is still in the ledger. A dead letter must be moved by the broker.
            if publication.isFlawed, publication.isDeadLetter, let tag = publication.acknowledge {
                flawed.append(tag)
                publication.acknowledge = nil
            }
            done.append(publication)
        }
        concluding += done.count
        return (done, flawed)
    }

    mutating func concluded(_ count: Int) { concluding -= count }
}

import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Messages to publish before a delivery is acknowledged.
///
/// Crash table: "before or while publishing the result", "before the acknowledgement". Until the broker has confirmed the result,
/// the delivery stays unacknowledged. If the worker dies, the message is redelivered and `Claiming` publishes the stored result.
package struct Publication: Sendable {
    /// The result, or the message for `gaia.dead`. These must be confirmed before the delivery is acknowledged.
    package var required: [AMQPMessage] = []
    /// Replies and events. The required messages have the same facts, so these are dropped if the broker refuses them for long.
    package var bestEffort: [AMQPMessage] = []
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

    /// Removes messages that were confirmed, and best-effort messages that the broker keeps refusing.
    ///
    /// - Parameters:
    ///   - outcomes: one for each message of this publication, in order.
    ///   - isHopeless: whether to drop a best-effort message that was refused.
    package mutating func apply(_ outcomes: ArraySlice<AMQPPublishOutcome>, isHopeless: (AMQPMessage) -> Bool) {
        if outcomes.allSatisfy({ $0 == .confirmed }) {
            (required, bestEffort) = ([], [])
            return
        }
        var (wasRefused, keep) = (false, [Bool]())
        for (index, outcome) in outcomes.enumerated() {
            let isRequired = index < required.count
            let isForDeadQueue = isRequired && required[index].exchange == FleetBroker.deadExchange
            let stays = isRequired || !isHopeless(bestEffort[index - required.count])
            switch outcome {
            case .confirmed: keep.append(false)
            // Dead letters that wait for room would fill the prefetch window. The broker can keep them without a worker.
            case .returned where isForDeadQueue, .refused where isForDeadQueue:
                isFlawed = true
                keep.append(false)
            case .returned, .refused:
                wasRefused = true
                keep.append(stays)
            case .unknown: keep.append(stays)
            // It did not reach its destination, so that did not refuse it.
            case .notSent: keep.append(true)
            case .unsendable:
                isFlawed = isFlawed || isRequired
                keep.append(false)
            }
        }
        if wasRefused { refusedTries += 1 }
        bestEffort = zip(bestEffort, keep.dropFirst(required.count)).filter(\.1).map(\.0)
        required = zip(required, keep).filter(\.1).map(\.0)
    }
}

/// Publications that wait for the broker's confirms.
///
/// Messages to a destination that recently refused one go to a separate, slow lane. RabbitMQ does not answer while a quorum
/// queue has no majority, and the other messages of the batch would have to wait.
package struct Publishing: Sendable {
    package enum Lane: Sendable { case main, slow }

    private var main = Batcher<Publication>()
    private var slow = Batcher<Publication>()
    private var later = DelayQueue<Publication>()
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
    ///   - isOpen: ``AMQPPublisher/isOpen``
    /// - Returns: the publications that are done, and deliveries that only the broker can move to `gaia.dead`, because they are
    ///   too large to be published again, or because that queue is full.
    mutating func published(
        _ batch: [Publication], _ lane: Lane, _ outcomes: [AMQPPublishOutcome], isOpen: Bool,
        at now: ContinuousClock.Instant, using random: inout some RandomNumberGenerator
    ) -> (done: [Publication], flawed: [AMQPDeliveryTag]) {
        if lane == .main { main.done(at: now) } else { slow.done(at: now) }
        var position = 0
        if !blocked.isEmpty || !outcomes.allSatisfy({ $0 == .confirmed }) {
            for message in batch.lazy.flatMap({ $0.required + $0.bestEffort }) {
                blocked.note(outcomes[position], of: message, at: now, isOpen: isOpen)
                position += 1
            }
            position = 0
        }
        var (done, flawed): ([Publication], [AMQPDeliveryTag]) = ([], [])
        for var publication in batch {
            let end = position + publication.required.count + publication.bestEffort.count
            publication.apply(outcomes[position..<end]) { blocked.isHopeless($0, at: now) }
            position = end
            if publication.hasOnlyEvents { continue }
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

import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Tells the ledger about messages that the broker has dead-lettered by itself, for example because their time to live has ended.
/// Their jobs then count in their runs, a filter finds them, and the jobs that wait for them say why.
///
/// Nobody announces such a message, and a queue cannot be searched. So we compare the length of `gaia.dead` with the number of
/// dead letters in the ledger. We read the queue when that difference has grown. All messages return to it, in their order.
///
/// Whoever can read a queue can also empty it. So the broker's user `gaia-dispatcher` cannot read `gaia.dead`, unless the operator allows it.
actor LetterDuty {
    private let store: FleetStore
    private let amqp: AMQPConfiguration
    private let logger: Logger
    private var watch = LetterWatch(at: .now)
    private var hasExplainedRefusal = false

    /// Others cannot read the queue while we do, so we stop after this many messages, or when ``readingMax`` is over. That is shorter than
    /// the time for which a viewer waits for a turn.
    private static let messagesMax = 10_000
    private static let readingMax: Duration = .seconds(3)
    private static let batchMax = 500
    /// The broker logs each refusal as an error.
    private static let pauseAfterRefusal: Duration = .hours(1)

    init(_ context: DutyContext) {
        var amqp = context.configuration.amqp
        amqp.connectionName = "\(context.configuration.name) dead letters"
        (self.store, self.amqp, self.logger) = (context.store, amqp, context.logger)
    }

    func round(term _: Int64) async throws -> Duration {
        do {
            try await readIfGrown()
        } catch let error as AMQPError where error.kind == .accessRefused || error.isAccessRefusal {
            if !hasExplainedRefusal {
                logger.notice(
                    "this dispatcher cannot read gaia.dead, so a run does not count a message that the broker has dead-lettered by itself; to change that, let its broker user read that queue"
                )
            }
            hasExplainedRefusal = true
            return Self.pauseAfterRefusal
        }
        return LetterWatch.interval
    }

    private func readIfGrown() async throws {
        let (store, amqp) = (store, amqp)
        let length = try await Self.length(amqp)
        let known = try await store.deadLetterCount()
        guard watch.beginsReading(length: length, known: known, at: .now) else { return }
        do {
            let added = try await Self.noteLetters(store, amqp)
            watch.hasRead(length: length, known: known + added)
        } catch is DeadLetterTurn.Busy {
            // An operator reads the messages. The next round tries again.
        }
    }

    private static func length(_ amqp: AMQPConfiguration) async throws -> Int {
        let status = try await AMQPSession.withConnection(amqp) { try await $0.queueStatus(FleetBroker.deadQueue) }
        return status.map { Int($0.messages) } ?? 0
    }

    /// - Returns: how many of the letters were new to the ledger.
    private static func noteLetters(_ store: FleetStore, _ amqp: AMQPConfiguration) async throws -> Int {
        try await DeadLetterTurn.take(store) { renew in
            let letters = try await AMQPSession.withConnection(amqp) { try await read($0) }
            var added = 0
            for start in stride(from: 0, to: letters.count, by: batchMax) {
                let batch = Array(letters[start..<min(start + batchMax, letters.count)])
                try await renew()
                try await store.applyBulkCancels(to: batch)
                added += try await store.noteFoundLetters(batch)
            }
            return added
        }
    }

    private static func read(_ broker: AMQPSession) async throws -> [DeadJob] {
        var letters: [DeadJob] = []
        let end = ContinuousClock.now + readingMax
        for _ in 0..<messagesMax {
            let delivery: AMQPDelivery?
            do throws(AMQPError) { delivery = try await broker.get(FleetBroker.deadQueue) } catch {
                // The session cannot read past such a message. `gaia dead list` says how to remove it.
                guard error.kind == .undecodable else { throw error }
                break
            }
            guard let delivery, ContinuousClock.now < end else { break }
            let letter = DeadLetter(delivery)
            // Our own processes record what they reject. An enqueue request is no job.
            if letter.worker == nil, letter.queue != FleetBroker.enqueueQueue, let job = letter.deadJob() {
                letters.append(job)
            }
        }
        return letters
    }
}

/// Decides when to read `gaia.dead`. A reading hides messages from others for a moment, so a queue that does not change is left alone.
package struct LetterWatch: Sendable {
    /// The least time between two readings, also if one has failed.
    package static let interval: Duration = .seconds(30)
    /// Two changes can leave the difference as it was, so we read a queue that has changed in any way after this time.
    private static let intervalMax: Duration = .seconds(600)

    /// The length of the queue and the letters in the ledger, as we have last seen them.
    private var counts = (length: 0, known: 0)
    /// The part of their difference that needs no reading. Some messages never get a row.
    private var surplus = 0
    private var hasChanged = false
    private var readAt: ContinuousClock.Instant

    package init(at now: ContinuousClock.Instant) { readAt = now - Self.interval }

    package mutating func beginsReading(length: Int, known: Int, at now: ContinuousClock.Instant) -> Bool {
        if (length, known) != counts { hasChanged = true }
        counts = (length, known)
        surplus = min(surplus, length - known)
        let isDue = length - known > surplus || hasChanged && now - readAt >= Self.intervalMax
        guard isDue, length > 0, now - readAt >= Self.interval else { return false }
        readAt = now
        return true
    }

    /// - Parameter known: includes the letters that the reading has added.
    package mutating func hasRead(length: Int, known: Int) {
        counts = (length, known)
        surplus = length - known
        hasChanged = false
    }
}

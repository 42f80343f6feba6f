import AMQPClient
import FleetBroker
import FleetModel
import FleetStore

/// Tells the ledger about messages that the broker has dead-lettered by itself, for example because their time to live has ended.
/// Their jobs then count in their runs, a filter finds them, and the jobs that wait for them say why.
///
/// Nobody announces such a message, and a queue cannot be searched. So we compare the length of `gaia.dead` with the number of
/// dead letters in the ledger. We read the queue when that difference has changed. All messages return to it.
actor LetterDuty {
    private let store: FleetStore
    private let amqp: AMQPConfiguration
    /// The difference before the last reading, without the letters that it has added. Some messages never get a row.
    private var surplus = 0
    private var readAt = ContinuousClock.now

    private static let interval: Duration = .seconds(30)
    /// Two changes can leave the difference as it was, so we also read the queue after this time.
    private static let intervalMax: Duration = .seconds(600)
    /// Operators cannot read the queue while we do, so we stop after this many messages, or when ``readingMax`` is over.
    private static let messagesMax = 10_000
    private static let readingMax: Duration = .seconds(10)
    private static let batchMax = 500

    init(_ context: DutyContext) {
        var amqp = context.configuration.amqp
        amqp.connectionName = "\(context.configuration.name) dead letters"
        (self.store, self.amqp) = (context.store, amqp)
    }

    func round(term _: Int64) async throws -> Duration {
        let (store, amqp) = (store, amqp)
        let length = try await Self.length(amqp)
        let known = try await store.deadLetterCount()
        if length == 0 || length - known == surplus && ContinuousClock.now - readAt < Self.intervalMax {
            surplus = length - known
            return Self.interval
        }
        do {
            let added = try await Self.noteLetters(store, amqp)
            (surplus, readAt) = (length - known - added, .now)
        } catch is DeadLetterTurn.Busy {
            // An operator reads the messages. The next round tries again.
        }
        return Self.interval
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

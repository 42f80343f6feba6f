import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import Logging

/// Removes erased people from the dead-lettered and unroutable messages. The other messages stay unacknowledged, and return to their
/// queue when the session ends.
struct DeadLetterEraser {
    let amqp: AMQPConfiguration
    let management: ManagementAddress?
    let store: FleetStore
    let logger: Logger

    /// How many messages are in memory at once.
    private static let batchMax = 32
    /// How many messages to read if the broker counts none, which it also does for a queue that answers late.
    private static let uncountedMax = 1_000_000
    /// How many messages can arrive meanwhile and overtake the earlier ones, as they do in RabbitMQ 4 with a higher priority.
    private static let overtakingMax = 10_000

    func erase(in queue: String) async throws -> [Erasure] {
        try await DeadLetterTurn.take(store, patience: .seconds(30)) { renew in try await erase(in: queue, renew) }
    }

    private func erase(in queue: String, _ renew: () async throws -> Void) async throws -> [Erasure] {
        try await AMQPSession.withConnection(amqp) { broker in
            let look = try await broker.look(at: queue)
            let counted = look.status?.messages ?? 0
            // Without a limit, a queue that keeps growing would never end. Our copy of each message can overtake others too.
            let limit = counted > 0 ? 2 * counted + Self.overtakingMax : Self.uncountedMax
            var unread = look == .missing ? 0 : limit
            var (removed, kept, unknown) = (0, 0, 0)
            while unread > 0 {
                var letters: [DeadLetter] = []
                while letters.count < min(unread, Self.batchMax), let delivery = try await broker.get(queue) {
                    letters.append(DeadLetter(delivery))
                }
                unread = letters.isEmpty ? 0 : unread - letters.count
                unknown += letters.count { $0.delivery.formatRejection != nil }
                try await renew()
                let counts = try await erase(letters, broker)
                (removed, kept) = (removed + counts.removed, kept + counts.kept)
            }
            if removed > 0 { try await broker.awaitAcknowledgements(in: queue) }
            let advice =
                "messages for others too whose copy the broker refused (\(kept)); make room with 'gaia dead drop'"
            var stays = kept > 0 ? [advice] : []
            if unknown > 0 {
                stays.append(
                    "messages of an unknown format (\(unknown)); upgrade, or remove them with 'gaia dead drop'")
            }
            let isMoving = try await BrokerView(broker, amqp, management).sees(exchange: QueueMove(of: queue).gate)
            if isMoving == true {
                stays.append("the messages of an unfinished move; run 'gaia topology apply'")
            }
            let unchecked = isMoving == nil ? "; to check for an unfinished move, set management.url" : ""
            return [Erasure(queue, .removed, "messages, or the person's entries in them" + unchecked, count: removed)]
                + stays.map { Erasure(queue, .stays, $0) }
        }
    }

    private func erase(_ letters: [DeadLetter], _ broker: AMQPSession) async throws -> (removed: Int, kept: Int) {
        let jobs = letters.map(\.jobs)
        var verdicts = try await store.screen(Array(jobs.joined()))[...]
        var (removed, kept) = (0, 0)
        for (letter, jobs) in zip(letters, jobs) {
            let own = Array(verdicts.prefix(jobs.count))
            verdicts.removeFirst(jobs.count)
            guard let body = letter.body(after: own) else { continue }
            if body.isEmpty {
                try await store.noteDeadLetters(.dropped, of: letter.identity.map { [$0] } ?? [])
            } else {
                guard let copy = letter.copy(body: body), try await publish(copy) else {
                    kept += 1
                    continue
                }
            }
            try await broker.acknowledge(letter.delivery.tag)
            removed += 1
        }
        return (removed, kept)
    }

    private func publish(_ message: AMQPMessage) async throws -> Bool {
        let publisher = AMQPPublisher(
            configuration: amqp, publishTimeout: .seconds(30), logger: logger.quiet(below: .error))
        return try await publisher.runDuring { await publisher.publish([message]) == [.confirmed] }
    }
}

extension DeadLetter {
    /// This dead letter with another body, and without the explanation, which can quote the old one.
    fileprivate func copy(body: [UInt8]) -> AMQPMessage? {
        guard var copy = original else { return nil }
        (copy.exchange, copy.body) = (FleetBroker.deadExchange, body)
        copy.properties.headers[JobHeader.reason] = .string(reason)
        copy.properties.headers[JobHeader.error] = .string("(erased)")
        copy.properties.headers[JobHeader.queue] = queue.map { .string($0) }
        return copy
    }
}

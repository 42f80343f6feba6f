import AMQPClient
import FleetBroker
import FleetModel
import FleetOperator
import FleetStore

/// The first dead-lettered and unroutable messages. They stay unacknowledged until the broker's session ends. Then those that were
/// not settled return to their queue.
package struct DeadLetters: Sendable {
    package static let queues = [FleetBroker.deadQueue, FleetBroker.unroutableQueue]

    /// Each with the name of its group.
    package let messages: [(message: DeadLetter, group: String)]
    /// Why messages are missing.
    package let gaps: [String]

    /// - Parameters:
    ///   - limit: the most messages to read from each queue.
    ///   - bytesMax: stops reading a queue after this many bytes, because all messages are in memory at once.
    package init(
        _ broker: AMQPSession, _ store: FleetStore, atMost limit: Int, bytesMax: Int
    ) async throws {
        var (found, gaps): ([DeadLetter], [String]) = ([], [])
        // We look at all queues first, because a refusal would return the messages that we have read.
        var queues: [String] = []
        for queue in Self.queues where try await broker.look(at: queue) != .missing { queues.append(queue) }
        for queue in queues {
            var (count, bytes) = (0, 0)
            do throws(AMQPError) {
                while count < limit, bytes < bytesMax, let delivery = try await broker.get(queue) {
                    found.append(DeadLetter(delivery))
                    count += 1
                    bytes += delivery.body.count
                }
            } catch {
                guard error.kind == .undecodable else { throw error }
                // The session cannot continue, but the messages read so far can be shown.
                gaps.append(
                    "message \(count + 1) of \(queue) cannot be decoded, so the messages after it are not shown: \(error) "
                        + "Remove it on the queue's page in RabbitMQ's management UI")
                break
            }
            if count == limit || bytes >= bytesMax {
                gaps.append("only the first \(Format.count(count)) messages of \(queue) were read")
            }
        }
        let names = try await store.fingerprints(found.map { ($0.type, $0.reason, $0.explanation) })
        messages = zip(found, names).map { ($0, "m-\($1)") }
        self.gaps = gaps
    }

    /// The messages by cause, the largest group first.
    package var groups: [(name: String, members: [DeadLetter])] {
        Dictionary(grouping: messages, by: \.group).map { (name: $0.key, members: $0.value.map(\.message)) }
            .sorted { ($1.members.count, $0.name) < ($0.members.count, $1.name) }
    }
}

extension DeadLetters {
    /// Deletes messages that `broker` has read. The dispatcher then cancels the jobs that wait for them.
    package static func drop(_ messages: [DeadLetter], _ broker: AMQPSession, _ store: FleetStore) async throws {
        try await store.noteDeadLetters(.dropped, letters: messages.compactMap { $0.deadJob() })
        try await remove(messages, broker)
    }

    private static func remove(_ messages: [DeadLetter], _ broker: AMQPSession) async throws {
        for message in messages { try await broker.acknowledge(message.delivery.tag) }
        for queue in Set(messages.map(\.delivery.queue)) {
            do throws(AMQPError) { try await broker.awaitAcknowledgements(in: queue) } catch {
                // After such a message the session cannot read, so it cannot wait. The acknowledgements were still sent.
                guard error.kind == .undecodable else { throw error }
            }
        }
    }

    /// Publishes messages again that `broker` has read, except those that it cannot read. It changes nothing about a
    /// message until the broker has confirmed its copy. So this process can die at any step.
    ///
    /// - Returns: for each message that stays in its queue, why.
    package static func retry(
        _ messages: [DeadLetter], _ publisher: AMQPPublisher, _ broker: AMQPSession, _ store: FleetStore
    ) async throws -> [String] {
        let (begin, whole) = (try await store.now(), messages.filter { $0.original != nil })
        var originals = whole.compactMap(\.original)
        // A retry lifts the expiry, as `gaia.run_again` does for a job in the ledger.
        for index in originals.indices { originals[index].properties.headers[JobHeader.expiresAt] = nil }
        try await store.applyBulkCancels(to: whole.filter { $0.worker == nil }.compactMap { $0.deadJob() })
        let outcomes = await publisher.publish(originals)
        let confirmed = zip(whole, outcomes).filter { $1 == .confirmed }.map(\.0)
        try await store.noteDeadLetters(.retried(since: begin), of: confirmed.compactMap(\.identity))
        try await remove(confirmed, broker)
        let reasons = outcomes.compactMap(\.problem)
        let tooLarge = "it is too large to read; publish it again from its source, then drop this one"
        return reasons
            + messages.filter { $0.original == nil }.map { $0.delivery.formatRejection?.description ?? tooLarge }
    }
}

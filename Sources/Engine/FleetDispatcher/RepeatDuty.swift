import AMQPClient
import FleetBroker
import FleetDuties
import FleetModel
import FleetStore
import Logging

/// Repeats the results and replies that the broker has refused.
///
/// A refusal names no queue, and each repeat gives all healthy subscribers another copy. So a round sends only one result to each
/// destination. If that is confirmed it sends two, then four, and it stops at the first refusal, like the slow start of TCP.
extension DutyContext {
    private static let batchMax = 500

    private struct Destination {
        var waiting: ArraySlice<(name: UnpublishedResult, message: AMQPMessage)> = []
        var hasTakenOne = false
    }

    func repeatResults(term: Int64) async throws -> Duration {
        guard publisher.isOpen else { return .seconds(1) }
        let due = try await store.dueRepeats(atMost: Self.batchMax, term: term)
        var outcomes: [(name: UnpublishedResult, outcome: UnpublishedOutcome)] = []
        var byName: [[UInt8]: Destination] = [:]
        for row in due {
            guard let message = Self.message(of: row) else {
                outcomes.append((row.name, row.hasJob ? .running : .done))
                continue
            }
            let name = Array("\(message.exchange)/\(message.routingKey)".utf8)
            byName[name, default: Destination()].waiting.append((row.name, message))
        }
        var (destinations, size) = (Array(byName.values), 1)
        while !destinations.isEmpty {
            outcomes += await send(size, toEachOf: &destinations)
            size *= 2
        }
        try await store.settle(outcomes, term: term)
        let refused = outcomes.filter { $0.outcome == .refused }
        if let first = refused.first {
            logger.warning(
                "repeat: the broker still refuses \(counted(refused.count, "result")), such as that of \(first.name.identity); gaia status says why"
            )
        }
        return due.count == Self.batchMax ? .milliseconds(20) : .seconds(1)
    }

    /// Sends the next results, and removes the destinations that have refused one or have got all.
    private func send(
        _ size: Int, toEachOf destinations: inout [Destination]
    ) async -> [(name: UnpublishedResult, outcome: UnpublishedOutcome)] {
        let messages = destinations.flatMap { $0.waiting.prefix(size).map(\.message) }
        var answers = await publisher.publish(messages, within: FleetBroker.confirmWait)[...]
        let isOpen = publisher.isOpen
        var outcomes: [(name: UnpublishedResult, outcome: UnpublishedOutcome)] = []
        for index in destinations.indices {
            var (open, failure): ([UnpublishedResult], UnpublishedOutcome?) = ([], nil)
            for _ in 0..<size {
                guard let name = destinations[index].waiting.popFirst()?.name else { break }
                let outcome = Self.outcome(of: answers.removeFirst(), isOpen: isOpen)
                if outcome == .done {
                    outcomes.append((name, .done))
                    destinations[index].hasTakenOne = true
                } else {
                    open.append(name)
                    failure = outcome
                }
            }
            guard let failure else { continue }
            open += exchange(&destinations[index].waiting, with: []).map(\.name)
            // The leader never gives up on a subscriber that keeps taking results.
            let rest = destinations[index].hasTakenOne ? UnpublishedOutcome.slow : failure
            outcomes += open.map { ($0, rest) }
        }
        destinations.removeAll { $0.waiting.isEmpty }
        return outcomes
    }

    private static func outcome(of answer: AMQPPublishOutcome, isOpen: Bool) -> UnpublishedOutcome {
        switch answer {
        case .confirmed: .done
        // It can never be sent, so an operator must hear of it.
        case .unsendable: .refused
        default: answer.isRefusal(isOpen: isOpen) ? .refused : .skipped
        }
    }

    private static func message(of row: DueRepeat) -> AMQPMessage? {
        guard let result = row.result else { return nil }
        let id = row.name.correlationID
        var messages = [
            row.name.replyTo.map { result.reply(to: $0, correlationID: id) } ?? result.message(correlationID: id)
        ]
        messages.setTraceparent(row.traceparent)
        return messages[0]
    }
}

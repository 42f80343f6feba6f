import AMQPClient
import FleetModel
import FleetStore
import Logging

/// A task that only the leading dispatcher performs. It runs during one term and ends by cancellation.
package protocol Duty: Sendable {
    var name: String { get }
    /// Ends the pause between two rounds early.
    var wakeUp: AsyncSignal { get }
    /// Does everything that is due now.
    ///
    /// - Returns: how long to wait before the next round.
    func round(term: Int64) async throws -> Duration
}

/// What the duties of features work with.
package struct DutyContext: Sendable {
    package let store: FleetStore
    package let publisher: AMQPPublisher
    package let record: LeadershipRecord
    package let logger: Logger
}

/// The broker has not confirmed what a duty published. The next round publishes it again.
struct Unconfirmed: Error, CustomStringConvertible {
    let what: String
    let outcome: AMQPPublishOutcome
    var description: String { "\(what) were not confirmed and will be published again: \(outcome)" }
}

/// A number with its noun, for the log: "1 job", "2 jobs".
package func counted(_ number: Int, _ noun: String) -> String { "\(number) \(noun)\(number == 1 ? "" : "s")" }

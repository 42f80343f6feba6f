import AMQPClient
import FleetModel
import FleetStore
import Logging
import PostgresClient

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

/// A duty whose rules are in SQL.
package struct StatementDuty: Duty {
    package let name: String
    package let wakeUp = AsyncSignal()
    private let statement: PostgresStatement
    private let store: FleetStore

    /// - Parameter statement: gets the term as `$1`. It returns the milliseconds until it is due again, or no row if the term is over.
    package init(_ name: String, _ statement: PostgresStatement, store: FleetStore) {
        (self.name, self.statement, self.store) = (name, statement, store)
    }

    package func round(term: Int64) async throws -> Duration {
        .milliseconds(try await store.pool.execute(statement, [.int64(term)]).first?.get(0, as: Int.self) ?? 1_000)
    }
}

/// The broker has not confirmed what a duty published. The next round publishes it again.
struct Unconfirmed: Error, CustomStringConvertible {
    let what: String
    let outcome: AMQPPublishOutcome
    var description: String { "\(what) were not confirmed and will be published again: \(outcome)" }
}

/// A number with its noun, for the log: "1 job", "2 jobs".
package func counted(_ number: Int, _ noun: String) -> String { "\(number) \(noun)\(number == 1 ? "" : "s")" }

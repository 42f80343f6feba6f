import AMQPClient
import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// A task that only the leading dispatcher performs. It runs during one term and ends by cancellation.
package struct Duty: Sendable {
    package let name: String
    /// Ends the pause between two rounds early.
    package let wakeUp: AsyncSignal
    /// Does everything that is due now, and returns how long to wait before the next round.
    package let round: @Sendable (_ term: Int64) async throws -> Duration

    package init(
        _ name: String, wakeUp: AsyncSignal = AsyncSignal(),
        _ round: @escaping @Sendable (Int64) async throws -> Duration
    ) {
        (self.name, self.wakeUp, self.round) = (name, wakeUp, round)
    }

    /// A duty whose rules are in SQL.
    ///
    /// - Parameter tick: returns the time until it is due again, or no row if the term is over.
    package init(
        _ name: String, _ tick: @escaping @Sendable (_ term: Int64) -> PostgresQuery<Duration?>, store: FleetStore
    ) {
        self.init(name) { term in try await store.pool.execute(tick(term)) ?? .seconds(1) }
    }

    /// The same duty, which does nothing while `isNeeded` is false. It asks every few seconds.
    package func only(while isNeeded: @escaping @Sendable () async throws -> Bool) -> Duty {
        let interval = Duration.seconds(5)
        let neededUntil = Mutex(ContinuousClock.now)
        return Duty(name, wakeUp: wakeUp) { term in
            if neededUntil.withLock({ $0 <= .now }) {
                guard try await isNeeded() else { return interval }
                neededUntil.withLock { $0 = .now + interval }
            }
            return try await round(term)
        }
    }
}

/// What duties work with.
package struct DutyContext: Sendable {
    package let store: FleetStore
    package let publisher: AMQPPublisher
    package let record: LeadershipRecord
    package let logger: Logger
    package let configuration: DispatcherConfiguration
    /// Wakes the duty `stage`.
    package let jobsDue = AsyncSignal()
    /// Notified when the leader has ended the epoch of a dead worker.
    package let epochEnded = AsyncSignal()

    package init(
        store: FleetStore, publisher: AMQPPublisher, record: LeadershipRecord, logger: Logger,
        configuration: DispatcherConfiguration
    ) {
        (self.store, self.publisher, self.record, self.logger) = (store, publisher, record, logger)
        self.configuration = configuration
    }
}

/// A number with its noun, for the log: "1 job", "2 jobs".
package func counted(_ number: Int, _ noun: String) -> String { "\(number) \(noun)\(number == 1 ? "" : "s")" }

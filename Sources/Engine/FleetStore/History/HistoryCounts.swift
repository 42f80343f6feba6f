import FleetModel
import PostgresClient

/// How jobs and attempts have ended in some time. A job that an operator retries counts each time that it ends.
package struct OutcomeCounts: Sendable, Equatable {
    package var succeeded, discarded, cancelled, indeterminate: Int
    /// Attempts that failed and are retried.
    package var retried: Int

    package init(succeeded: Int = 0, retried: Int = 0, discarded: Int = 0, cancelled: Int = 0, indeterminate: Int = 0) {
        (self.succeeded, self.retried, self.discarded) = (succeeded, retried, discarded)
        (self.cancelled, self.indeterminate) = (cancelled, indeterminate)
    }

    /// Jobs that reached a final state.
    package var ended: Int { succeeded + discarded + cancelled + indeterminate }

    package mutating func add(_ other: OutcomeCounts) {
        succeeded += other.succeeded
        retried += other.retried
        discarded += other.discarded
        cancelled += other.cancelled
        indeterminate += other.indeterminate
    }
}

/// Outcomes and durations in some time.
package struct HistoryCounts: Sendable, Equatable {
    package var outcomes: OutcomeCounts
    /// From when a job was published or due until an attempt claimed it, if that is known.
    package var wait = LatencyCounts()
    /// How long attempts ran, whatever their outcome.
    package var run = LatencyCounts()

    package init(_ outcomes: OutcomeCounts = OutcomeCounts()) { self.outcomes = outcomes }

    package mutating func add(_ other: HistoryCounts) {
        outcomes.add(other.outcomes)
        wait.add(other.wait)
        run.add(other.run)
    }
}

extension FleetStore {
    /// Adds counts, unless this report or a later one of the same sender was added before.
    ///
    /// - Parameters:
    ///   - entries: each with the time since it was counted. So the sender's clock does not matter.
    ///   - report: rises with each report of the sender.
    package func addHistory(
        _ entries: [(type: String, age: Duration, counts: HistoryCounts)], sender: Int64 = .random(in: 0...Int64.max),
        report: Int64 = 1
    ) async throws {
        func numbers(_ value: (HistoryCounts) -> Int) -> [Int64] { entries.map { Int64(value($0.counts)) } }
        func buckets(_ times: (HistoryCounts) -> LatencyCounts) -> [String] {
            entries.map { "{\(times($0.counts).packed.map(String.init).joined(separator: ","))}" }
        }
        try await pool.execute(
            SQL.addHistory(
                sender: sender, report: report, types: entries.map(\.type), ages: entries.map(\.age),
                succeeded: numbers(\.outcomes.succeeded), retried: numbers(\.outcomes.retried),
                discarded: numbers(\.outcomes.discarded), cancelled: numbers(\.outcomes.cancelled),
                indeterminate: numbers(\.outcomes.indeterminate),
                waits: numbers(\.wait.total), waitSeconds: entries.map(\.counts.wait.seconds),
                waitBuckets: buckets(\.wait),
                runs: numbers(\.run.total), runSeconds: entries.map(\.counts.run.seconds), runBuckets: buckets(\.run)))
    }
}

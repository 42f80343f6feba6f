import FleetModel
import FleetStore
import Logging
import PostgresClient
import Synchronization

/// Bounds what a principal has left in the queues and the ledger: jobs that have not ended with their signals, steps and logs,
/// schedules, and cancellations and signals for unknown keys and runs.
///
/// The ledger does not know the jobs in a queue, and the broker does not know their senders. So each is noted in
/// `gaia.unfinished_job`, and a periodic count deletes the notes of those that have ended. A request needs no statement for this.
package final class UnfinishedJobs: Sendable {
    private struct Note {
        let owner: String
        let job: JobIdentity
        let weight: Int
        /// Steps and lines of a log can be repeated or deleted. So their weight holds only until the count measures them in the ledger.
        let isEstimate: Bool
    }

    private struct State {
        /// The last count, plus what this process has noted since. The key is the hash of the principal, in hexadecimal.
        var weights: [String: Int] = [:]
        var unstored: [Note] = []
    }

    private let store: FleetStore
    private let perToken: Int
    private let logger: Logger
    private let state = Mutex(State())
    private let due = AsyncSignal()

    /// Each 10 KiB of a payload count as one more job.
    private static let unitBytes = 10 << 10
    /// Each entry of `after` needs a row in the ledger, so it counts as 1 KiB of payload.
    private static let upstreamBytes = 1 << 10
    /// The count runs after this time or this many notes, and when a principal has half of its bound.
    private static let period: Duration = .seconds(60)
    private static let unstoredMax = 1_000
    private static let rowsPerStatement = 20_000

    init(store: FleetStore, perToken: Int, logger: Logger) {
        (self.store, self.perToken, self.logger) = (store, perToken, logger)
    }

    /// Call it before a request adds something. It reserves nothing, so concurrent requests can exceed the bound.
    ///
    /// - Parameter toCancel: doubles the bound, so that a caller can still cancel, signal or run the jobs that it has.
    package func requireRoom(for caller: Caller, toCancel: Bool = false) throws(Problem) {
        let (owner, bound) = (AccessSecret.hash(caller.principal), bound(of: caller))
        if state.withLock({ $0.weights[owner, default: 0] }) < (toCancel ? 2 * bound : bound) { return }
        due.notify()
        throw .tooMany(
            code: "too_many_unfinished",
            "this token can have \(bound) unfinished jobs, schedules, signals and cancellations, "
                + "and large payloads, steps and logs count as more (http.unfinished_jobs); "
                + "nothing was changed: wait until some have ended, or cancel some", retryAfter: 2)
    }

    /// Charges a job or a schedule that was enqueued.
    package func add(_ document: JobDocument, for caller: Caller) {
        let job = document.job
        add(
            document.cron == nil ? job.identity : JobIdentity(subsystem: "", key: job.key),
            bytes: job.payload.count + document.after.count * Self.upstreamBytes, for: caller)
    }

    /// Charges a job, a signal for it, or a cancellation that waits for it.
    package func add(_ job: JobIdentity, bytes: Int = 0, for caller: Caller) {
        charge(1 + bytes / Self.unitBytes, job, isEstimate: false, caller)
    }

    /// Charges a worker for the steps and the log of a job.
    package func add(written bytes: Int, to job: JobIdentity, for caller: Caller) {
        charge(bytes / Self.unitBytes, job, isEstimate: true, caller)
    }

    /// Charges the cancellation of a run that the ledger does not have.
    package func add(cancelledRun name: String, for caller: Caller) {
        // A run's name can contain a person's id, and an erasure does not reach this table.
        add(JobIdentity(subsystem: "(run)", key: AccessSecret.hash(name)), for: caller)
    }

    private func charge(_ units: Int, _ job: JobIdentity, isEstimate: Bool, _ caller: Caller) {
        let note = Note(owner: AccessSecret.hash(caller.principal), job: job, weight: units, isEstimate: isEstimate)
        let (weight, unstored) = state.withLock { state in
            state.unstored.append(note)
            state.weights[note.owner, default: 0] += note.weight
            return (state.weights[note.owner, default: 0], state.unstored.count)
        }
        if 2 * weight >= bound(of: caller) || unstored >= Self.unstoredMax { due.notify() }
    }

    private func bound(of caller: Caller) -> Int { caller.user == nil ? perToken : max(1, perToken / 10) }

    /// Runs until it is cancelled.
    func run() async {
        // Jobs have ended while this process was down, and retention can delete them before the first period is over.
        due.notify()
        while true {
            await due.wait(atMost: Self.period)
            if Task.isCancelled { return }
            let began = ContinuousClock.now
            do { try await count() } catch {
                if !Task.isCancelled { logger.warning("cannot count unfinished jobs; the last count holds: \(error)") }
            }
            // A client at its bound must not keep the database busy. `try?`: the loop checks for a cancellation.
            try? await Task.sleep(for: min(max(.seconds(1), (ContinuousClock.now - began) * 5), Self.period))
        }
    }

    private func count() async throws {
        let notes = state.withLock { $0.unstored }
        if !notes.isEmpty {
            try await store.pool.execute(
                SQL.unfinishedAdd(
                    owners: notes.map(\.owner), subsystems: notes.map(\.job.subsystem), keys: notes.map(\.job.key),
                    weights: notes.map { Int64($0.isEstimate ? 0 : $0.weight) }))
            state.withLock { $0.unstored.removeFirst(notes.count) }
        }
        var after: Int64 = 0
        while let last = try await store.pool.execute(SQL.unfinishedSweep(afterID: after, limit: Self.rowsPerStatement))
        {
            after = last
        }
        var weights: [String: Int] = [:]
        for row in try await store.pool.execute(SQL.unfinishedWeights()) { weights[row.owner] = Int(row.weight) }
        state.withLock { [weights] state in
            state.weights = state.unstored.reduce(into: weights) { $0[$1.owner, default: 0] += $1.weight }
        }
    }
}

import FleetModel
import PostgresClient

extension FleetStore {
    /// How long a signal waits for an open transaction that has used its key.
    private static let signalPatience: Duration = .seconds(2)

    /// Sends a signal to a job, which need not exist yet. It is safe to repeat.
    ///
    /// - Throws: `SignalRefusal` or `PostgresError`.
    @discardableResult
    package func signal(_ signal: JobSignal) async throws -> SignalAnswer {
        if let flaw = signal.flaw { throw SignalRefusal(.invalid, flaw) }
        let values = [signal.job.description, signal.name, signal.payload.text, signal.key].map(PostgresValue.text)
        let word: String
        var store = self
        store.isImpatient = true
        do {
            // It holds no connection while it waits.
            word = try await retryingLocks(for: Self.signalPatience) {
                try await store.lockingJobs(SQL.sendSignal, values).single().get(0)
            }
        } catch  where DatabaseFault.isLock(error) {
            throw SignalRefusal(
                .busy,
                "the signal '\(signal.name)' was not sent: an open transaction has used its key; send it again later")
        } catch let error as PostgresError {
            let reasons: [String?: SignalRefusal.Reason] = [
                "22023": .invalid, "23505": .conflict, "55000": .ended, "54000": .full,
            ]
            guard let reason = reasons[error.sqlState] else { throw error }
            throw SignalRefusal(reason, error.message + (error.hint.map { "; \($0)" } ?? ""))
        }
        return try SignalAnswer(stored: word)
    }

    /// Whether the job has a signal with this key.
    package func has(_ signal: JobSignal) async throws -> Bool {
        try await !pool.execute(SQL.hasSignal, signal.job.values + [.text(signal.key)]).isEmpty
    }

    /// The names of the signals that a job waits for. `wait` identifies the first step that waits for each.
    package func awaitedSignals(of job: JobIdentity, atMost limit: Int32) async throws -> [(name: String, wait: String)]
    {
        try await pool.execute(SQL.awaitedSignals, job.values + [.int32(limit)]).map { (try $0.get(0), try $0.get(1)) }
    }
}

import FleetDuties
import FleetModel
import FleetStore
import PostgresClient

extension FleetStore {
    /// How long a signal waits for an open transaction that has used its key.
    private static let signalPatience: Duration = .seconds(2)

    /// Sends a signal to a job, which need not exist yet. It is safe to repeat.
    ///
    /// - Parameters:
    ///   - sender: empty for a trusted one.
    ///   - canRead: whether the sender may read the job. Otherwise only its own signal can be a duplicate.
    /// - Throws: `SignalRefusal` or `PostgresError`.
    @discardableResult
    package func signal(_ signal: SignalMessage, from sender: String = "", canRead: Bool = true) async throws
        -> SignalAnswer
    {
        if let flaw = signal.flaw { throw SignalRefusal(.invalid, flaw) }
        let sending = SQL.sendSignal(
            job: signal.job.description, name: signal.name, payload: signal.payload.text, key: signal.key,
            sender: sender, canRead: canRead)
        let word: String
        do {
            // It holds no connection while it waits.
            word = try await retryingLocks(for: Self.signalPatience) { try await pool.execute(sending.impatient) }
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
    package func has(_ signal: SignalMessage) async throws -> Bool {
        let job = signal.job
        return try await pool.execute(SQL.hasSignal(key: job.key, subsystem: job.subsystem, signalKey: signal.key)) > 0
    }

    /// The names of the signals that a job waits for. `wait` identifies the first step that waits for each.
    package func awaitedSignals(of job: JobIdentity, atMost limit: Int) async throws -> [(name: String, wait: String)] {
        try await pool.execute(SQL.awaitedSignals(subsystem: job.subsystem, key: job.key, limit: limit)).map {
            ($0.signal, $0.wait)
        }
    }
}

extension FleetStore: SignalSender {
    package func send(_ message: SignalMessage) async throws -> SignalAnswer { try await signal(message) }
}

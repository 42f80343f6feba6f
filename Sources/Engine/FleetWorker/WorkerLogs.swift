import FleetModel
import FleetStore
import PostgresClient

extension Run {
    var hasNewLines: Bool { handler.log.withLock { !$0.isEmpty } }
}

/// Writes what handlers have logged to the ledger.
extension Worker {
    /// Not in the loop of ``reportProgress()``, which a locked job can hold up.
    func keepWritingLogs() async {
        await every(Self.progressInterval) {
            await writeLogs(of: activeRuns.filter(\.hasNewLines), haveEnded: false)
        }
    }

    /// Stops at the first error, and never fails a job. The lines stay in their buffers for the next call.
    func writeLogs(of runs: [Run], haveEnded: Bool) async {
        do {
            for (owner, runs) in Dictionary(grouping: runs, by: \.owner) {
                let logs = runs.compactMap { run in
                    LogWrite(run.handler.log.withLock { $0 }, of: ClaimID(run.identity, token: run.ownership.token))
                        .map { (run: run, write: $0) }
                }
                let writes = logs.map(\.write)
                for range in LogWrite.statements(for: writes) {
                    try await store.write(writes[range], by: owner)
                    for (run, write) in logs[range] { run.handler.log.withLock { $0.forget(through: write.highest) } }
                }
            }
        } catch {
            let open = runs.filter(\.hasNewLines)
            guard let first = open.first, logFailureLines.withLock({ $0.take(at: .now) }) != nil else { return }
            let effect = haveEnded ? "their last lines can be missing" : "the worker tries again"
            // Not the whole error, whose details can quote the lines.
            let cause = (error as? PostgresError)?.message ?? "\(error)"
            logger.warning(
                "the logs of \(open.count) jobs, such as \(first.identity), were not stored; \(effect): \(cause)")
        }
    }
}

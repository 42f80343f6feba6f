import FleetModel
import FleetStore
import Logging
import Synchronization

/// Deletes old finished jobs. It scans the job table, some pages at a time, and pauses after each full scan. An index on the time
/// of completion would be simpler, but would cost every job a write.
final class RetainDuty: Duty {
    private let store: FleetStore
    private let retention: Retention
    private let record: LeadershipRecord
    private let logger: Logger
    private let nextPage = Mutex<Int64>(0)
    let wakeUp = AsyncSignal()

    /// Pages per step. That is about five thousand jobs of average size.
    static let pagesPerStep: Int64 = 256
    /// The pause between steps, so that the scan uses only a small part of the database's capacity.
    static let stepPause: Duration = .milliseconds(200)
    /// The pause between full scans.
    static let roundPause: Duration = .seconds(60)

    init(store: FleetStore, retention: Retention, record: LeadershipRecord, logger: Logger) {
        self.store = store
        self.retention = retention
        self.record = record
        self.logger = logger
    }

    var name: String { "retain" }

    func round(term: Int64) async throws -> Duration {
        let first = nextPage.withLock { $0 }
        let next = first + Self.pagesPerStep
        let removed: Int
        let pages: Int64
        do {
            (removed, pages) = try await store.retain(pages: first..<next, retention, term: term)
        } catch {
            // Skip these pages, so that an error in them does not block the rest of the table.
            nextPage.withLock { $0 = next }
            throw error
        }
        record.count(.removed, removed)
        if removed > 0 { logger.debug("retain: \(removed) finished jobs deleted") }
        if next < pages {
            nextPage.withLock { $0 = next }
            return Self.stepPause
        }
        nextPage.withLock { $0 = 0 }
        _ = try await store.retainRest(retention, term: term)
        while try await store.retainSignals(retention, term: term) { try await Task.sleep(for: Self.stepPause) }
        while try await store.retainHistory(term: term) { try await Task.sleep(for: Self.stepPause) }
        return Self.roundPause
    }
}

import Metrics
import Synchronization

/// The metrics of the network subsystem.
final class NetworkMetrics: Sendable {
    // MARK: Names

    /// Lookups by source of the answer: `hit`, `negative_hit`, `joined` (the same lookup was already running), `miss`.
    private let hits, negativeHits, joined, misses: Counter
    /// Queries to the system by outcome: `answered` or `failed`.
    private let answered, unanswered: Counter
    /// How long a query to the system took.
    private let queryTime: Metrics.Timer
    /// The number of answers in the cache.
    private let cacheEntries: Gauge
    /// The cache's hit ratio since the start, from 0 to 1.
    private let hitRatio: Gauge

    // MARK: Downloads

    /// Downloads by outcome: `done`, `kept` (the file already existed), `failed`.
    private let downloadsDone, downloadsKept, downloadsFailed: Counter
    /// How often a download was resumed.
    private let resumed: Counter
    /// Bytes downloaded.
    private let bytes: Counter
    /// How long successful downloads took.
    private let downloadTime: Metrics.Timer
    /// Running downloads.
    private let downloadsActive: Gauge

    private struct State {
        var cached = 0
        var asked = 0
        var downloads = 0
    }

    private let state = Mutex(State())

    init(_ factory: any MetricsFactory) {
        func counter(_ name: String, _ dimensions: [(String, String)] = []) -> Counter {
            Counter(label: "gaia_network_\(name)_total", dimensions: dimensions, factory: factory)
        }
        func timer(_ name: String) -> Metrics.Timer {
            Timer(label: "gaia_network_\(name)_seconds", dimensions: [], factory: factory)
        }
        func gauge(_ name: String) -> Gauge { Gauge(label: "gaia_network_\(name)", dimensions: [], factory: factory) }

        hits = counter("name_questions", [("source", "hit")])
        negativeHits = counter("name_questions", [("source", "negative_hit")])
        joined = counter("name_questions", [("source", "joined")])
        misses = counter("name_questions", [("source", "miss")])
        answered = counter("name_queries", [("outcome", "answered")])
        unanswered = counter("name_queries", [("outcome", "failed")])
        queryTime = timer("name_query")
        cacheEntries = gauge("name_cache_entries")
        hitRatio = gauge("name_cache_hit_ratio")

        downloadsDone = counter("downloads", [("outcome", "done")])
        downloadsKept = counter("downloads", [("outcome", "kept")])
        downloadsFailed = counter("downloads", [("outcome", "failed")])
        resumed = counter("downloads_resumed")
        bytes = counter("download_bytes")
        downloadTime = timer("download")
        downloadsActive = gauge("downloads_active")
    }

    // MARK: Names

    enum NameSource { case hit, negativeHit, joined, miss }

    func asked(_ source: NameSource) {
        switch source {
        case .hit: hits.increment()
        case .negativeHit: negativeHits.increment()
        case .joined: joined.increment()
        case .miss: misses.increment()
        }
        let ratio = state.withLock { state in
            state.asked += 1
            if source == .hit || source == .negativeHit { state.cached += 1 }
            return Double(state.cached) / Double(state.asked)
        }
        hitRatio.record(ratio)
    }

    func lookedUp(in duration: Duration, isAnswered: Bool, cacheEntries entries: Int) {
        (isAnswered ? answered : unanswered).increment()
        queryTime.record(duration: duration)
        cacheEntries.record(entries)
    }

    // MARK: Downloads

    enum DownloadEnd {
        case done(Duration)
        case kept, failed
    }

    func downloading<Value>(
        isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
    ) async rethrows -> Value {
        func change(_ by: Int) {
            downloadsActive.record(
                state.withLock { state in
                    state.downloads += by
                    return state.downloads
                })
        }
        change(1)
        defer { change(-1) }
        return try await body()
    }

    func downloaded(_ end: DownloadEnd) {
        switch end {
        case .done(let duration):
            downloadsDone.increment()
            downloadTime.record(duration: duration)
        case .kept: downloadsKept.increment()
        case .failed: downloadsFailed.increment()
        }
    }

    func received(_ count: Int) { bytes.increment(by: count) }
    func downloadResumed() { resumed.increment() }
}

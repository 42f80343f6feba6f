import Metrics
import SubsystemKit

/// The metrics of the ``Resolver``.
struct NameMetrics: Sendable {
    /// Where the answer to a lookup came from.
    enum Source: String, CaseIterable {
        case hit, miss
        case negativeHit = "negative_hit"
        /// The same lookup was already running.
        case joined
    }

    enum QueryEnd: String, CaseIterable { case answered, failed }

    /// Lookups by source of the answer.
    private let questions: [Source: Counter]
    /// Queries to the system by outcome.
    private let queries: [QueryEnd: Counter]
    /// How long a query to the system took.
    private let queryTime: Metrics.Timer
    /// The number of answers in the cache.
    private let cacheEntries: Gauge

    init(_ factory: any MetricsFactory) {
        questions = Dictionary(label: "source") {
            Counter(label: "gaia_network_name_questions_total", dimensions: $0, factory: factory)
        }
        queries = Dictionary(label: "outcome") {
            Counter(label: "gaia_network_name_queries_total", dimensions: $0, factory: factory)
        }
        queryTime = Timer(label: "gaia_network_name_query_seconds", factory: factory)
        cacheEntries = Gauge(label: "gaia_network_name_cache_entries", factory: factory)
    }

    func asked(_ source: Source) { questions[source]?.increment() }

    func lookedUp(in duration: Duration, isAnswered: Bool, cacheEntries entries: Int) {
        queries[isAnswered ? .answered : .failed]?.increment()
        queryTime.record(duration: duration)
        cacheEntries.record(entries)
    }
}

import Metrics
import SubsystemKit

/// The metrics of downloads.
final class NetworkMetrics: Sendable {
    enum DownloadEnd: String, CaseIterable {
        case done, failed
        /// The file already existed.
        case kept
    }

    /// Downloads by outcome.
    private let downloads: [DownloadEnd: Counter]
    /// How often a download was resumed.
    private let resumed: Counter
    /// Bytes downloaded.
    private let bytes: Counter
    /// How long successful downloads took.
    private let downloadTime: Metrics.Timer
    /// Running downloads.
    private let downloadsActive: Meter

    init(_ factory: any MetricsFactory) {
        func counter(_ name: String, _ dimensions: [(String, String)] = []) -> Counter {
            Counter(label: "gaia_network_\(name)_total", dimensions: dimensions, factory: factory)
        }
        downloads = Dictionary(label: "outcome") { counter("downloads", $0) }
        resumed = counter("downloads_resumed")
        bytes = counter("download_bytes")
        downloadTime = Timer(label: "gaia_network_download_seconds", factory: factory)
        downloadsActive = Meter(label: "gaia_network_downloads_active", factory: factory)
    }

    func downloading<Value>(_ body: () async throws -> Value) async rethrows -> Value {
        downloadsActive.increment()
        defer { downloadsActive.decrement() }
        return try await body()
    }

    func downloaded(_ end: DownloadEnd, in duration: Duration? = nil) {
        downloads[end]?.increment()
        if let duration { downloadTime.record(duration: duration) }
    }

    func received(_ count: Int) { bytes.increment(by: count) }
    func downloadResumed() { resumed.increment() }
}

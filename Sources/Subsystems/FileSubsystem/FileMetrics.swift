import FleetModel
import Metrics
import RootedFiles

/// The metrics of the file subsystem. `op` is the middle part of a job type, such as `parse-json`.
struct FileMetrics: Sendable {
    private let factory: any MetricsFactory
    /// Running operations.
    private let active: Meter
    /// Busy threads, and steps that wait for a thread. Both count file threads and parse threads.
    private let threadsActive: Meter
    private let stepsQueued: Meter
    /// Bytes that were returned in results, hashed or parsed.
    let bytesRead: Counter
    /// Bytes written to files.
    private let bytesWritten: Counter
    /// Entries that listings returned.
    let entriesListed: Counter
    /// Jobs that did nothing because an earlier attempt had already done the work.
    private let repeats: Counter

    init(_ factory: any MetricsFactory) {
        self.factory = factory
        active = Meter(label: "gaia_file_active", factory: factory)
        threadsActive = Meter(label: "gaia_file_threads_active", factory: factory)
        stepsQueued = Meter(label: "gaia_file_steps_queued", factory: factory)
        bytesRead = Counter(label: "gaia_file_read_bytes_total", factory: factory)
        bytesWritten = Counter(label: "gaia_file_written_bytes_total", factory: factory)
        entriesListed = Counter(label: "gaia_file_entries_listed_total", factory: factory)
        repeats = Counter(label: "gaia_file_repeats_total", factory: factory)
    }

    func wrote(_ bytes: Int, isRepeat: Bool) { isRepeat ? repeats.increment() : bytesWritten.increment(by: bytes) }

    /// Runs an operation, counts it and measures its time.
    func measured<Value>(
        _ operation: String, _ loads: [FileThreads.Load], isolation: isolated (any Actor)? = #isolation,
        _ body: () async throws -> Value
    ) async throws -> Value {
        active.increment()
        threadsActive.set(loads.reduce(0) { $0 + $1.active })
        stepsQueued.set(loads.reduce(0) { $0 + $1.queued })
        let begin = ContinuousClock.now
        var outcome = "succeeded"
        defer {
            // Finished operations by outcome: `succeeded`, or the kind of failure.
            let labels = [("op", operation), ("outcome", outcome)]
            Counter(label: "gaia_file_operations_total", dimensions: labels, factory: factory).increment()
            active.decrement()
            // How long operations take, including the wait for a thread.
            Timer(label: "gaia_file_operation_seconds", dimensions: [("op", operation)], factory: factory)
                .record(duration: ContinuousClock.now - begin)
        }
        do { return try await body() } catch {
            outcome = JobFailure(error).kind.name
            throw error
        }
    }
}

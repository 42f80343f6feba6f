import Metrics
import ProcessRunner
import Synchronization

/// The metrics of the process subsystem.
struct ProcessMetrics: Sendable {
    private let factory: any MetricsFactory
    /// Running programs.
    private let active: Meter
    /// The memory that running programs use now.
    private let memory: Meter
    /// The most memory that each program has used.
    private let peakMemory: Recorder
    /// The time from the request to the end of the last process.
    private let duration: Timer
    /// The processor time of all processes.
    private let processor: Timer
    /// Bytes written to standard output and standard error, whether kept or not.
    private let output: Counter
    /// Processes that outlived their program and were killed.
    private let strays: Counter

    init(_ factory: any MetricsFactory) {
        self.factory = factory
        active = Meter(label: "gaia_process_active", factory: factory)
        memory = Meter(label: "gaia_process_memory_bytes", factory: factory)
        peakMemory = Recorder(label: "gaia_process_peak_memory_bytes", factory: factory)
        duration = Timer(label: "gaia_process_run_seconds", factory: factory)
        processor = Timer(label: "gaia_process_cpu_seconds", factory: factory)
        output = Counter(label: "gaia_process_output_bytes_total", factory: factory)
        strays = Counter(label: "gaia_process_strays_total", factory: factory)
    }

    func measuring<Value>(_ body: () async throws -> Value) async throws -> Value {
        var outcome = "failed"
        active.increment()
        defer {
            // Finished runs by outcome.
            Counter(label: "gaia_process_runs_total", dimensions: [("outcome", outcome)], factory: factory).increment()
            active.decrement()
        }
        let value = try await body()
        outcome = "succeeded"
        return value
    }

    /// Runs a program, and records what it uses.
    func run(_ command: ProcessCommand, on runner: ProcessRunner) async throws -> ProcessEnd {
        let used = Mutex((now: 0, peak: 0))
        var command = command
        command.onMemory = { bytes in
            used.withLock { used in
                // A meter can ignore negative amounts.
                memory.increment(by: Double(max(bytes - used.now, 0)))
                memory.decrement(by: Double(max(used.now - bytes, 0)))
                used = (bytes, max(bytes, used.peak))
            }
        }
        defer { memory.decrement(by: Double(used.withLock { $0.now })) }
        let end = try await runner.run(command)
        // A short program ends before its first check, but the kernel knows the peak of its largest process.
        peakMemory.record(max(used.withLock { $0.peak }, end.residentBytesMax))
        duration.record(duration: end.duration)
        processor.record(duration: end.userTime + end.systemTime)
        output.increment(by: end.output.byteCount + end.error.byteCount)
        strays.increment(by: end.strayCount)
        return end
    }
}

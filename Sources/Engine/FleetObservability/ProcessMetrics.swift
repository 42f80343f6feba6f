import PortableC

/// The kernel's data about this process, with the same metric names as in Prometheus' client libraries.
package enum ProcessMetrics {
    /// Use it with ``MetricsRegistry/collect(_:)``.
    package static func read() -> [MetricSample] {
        let usage = gaia_process_usage()
        var samples = [
            MetricSample(
                "process_cpu_seconds_total", .counter, help: "CPU time, user and system.", value: usage.cpu_seconds)
        ]
        // What the kernel does not tell is left out.
        func gauge(_ name: String, _ help: String, _ value: Double) {
            if value >= 0 { samples.append(MetricSample(name, .gauge, help: help, value: value)) }
        }
        gauge("process_resident_memory_bytes", "Resident memory, including shared pages.", usage.resident_bytes)
        gauge("process_virtual_memory_bytes", "Virtual memory, used or not.", usage.virtual_bytes)
        gauge("process_start_time_seconds", "When the process started, in seconds since 1970.", began)
        gauge("process_max_fds", "Maximum number of file descriptors.", usage.descriptors_max)
        gauge("process_threads", "Threads.", usage.threads)
        gauge("process_open_fds", "Open file descriptors.", usage.descriptors)
        return samples
    }

    /// Read once, so it does not change when the clock is set.
    private static let began = gaia_process_usage().started
}

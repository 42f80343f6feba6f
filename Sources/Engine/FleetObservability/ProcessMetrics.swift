import Platform

/// The kernel's data about this process, with the same metric names as in Prometheus' client libraries.
package enum ProcessMetrics {
    /// Use it with ``MetricsRegistry/collect(_:)``.
    package static func read() -> [MetricSample] {
        let usage = gaia_process_usage()
        var samples: [MetricSample] = []
        // What the kernel does not tell is left out.
        func add(_ name: String, _ help: String, _ value: Double, _ kind: MetricKind = .gauge) {
            if value >= 0 { samples.append(MetricSample(name, kind, help: help, value: value)) }
        }
        add("process_cpu_seconds_total", "CPU time, user and system.", usage.cpu_seconds, .counter)
        add("process_resident_memory_bytes", "Resident memory, including shared pages.", usage.resident_bytes)
        add("process_virtual_memory_bytes", "Virtual memory, used or not.", usage.virtual_bytes)
        add("process_start_time_seconds", "When the process started, in seconds since 1970.", began)
        add("process_max_fds", "Maximum number of file descriptors.", usage.descriptors_max)
        add("process_threads", "Threads.", usage.threads)
        add("process_open_fds", "Open file descriptors.", usage.descriptors)
        return samples
    }

    /// Read once, so it does not change when the clock is set.
    private static let began = gaia_process_usage().started
}

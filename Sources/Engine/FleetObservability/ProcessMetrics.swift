import Glibc

/// The kernel's data about this process, with the same metric names as in Prometheus' client libraries.
package enum ProcessMetrics {
    /// Use it with ``MetricsRegistry/collect(_:)``.
    package static func read() -> [MetricSample] {
        var samples: [MetricSample] = []
        var usage = rusage()
        if getrusage(__rusage_who_t(RUSAGE_SELF.rawValue), &usage) == 0 {
            let seconds = [usage.ru_utime, usage.ru_stime].map { Double($0.tv_sec) + Double($0.tv_usec) / 1e6 }
            samples.append(
                MetricSample(
                    "process_cpu_seconds_total", .counter, help: "CPU time, user and system.",
                    value: seconds.reduce(0, +)))
        }
        // What the kernel does not tell is left out.
        func gauge(_ name: String, _ help: String, _ value: Double?) {
            if let value { samples.append(MetricSample(name, .gauge, help: help, value: value)) }
        }
        let resident = field(1, of: "/proc/self/statm").map { $0 * Double(sysconf(Int32(_SC_PAGESIZE))) }
        gauge("process_resident_memory_bytes", "Resident memory, including shared pages.", resident)
        gauge("process_virtual_memory_bytes", "Virtual memory, used or not.", field(22, of: "/proc/self/stat"))
        gauge("process_start_time_seconds", "When the process started, in seconds since 1970.", began)
        var limit = rlimit()
        if getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 {
            gauge("process_max_fds", "Maximum number of file descriptors.", Double(limit.rlim_cur))
        }
        gauge("process_threads", "Threads.", field(19, of: "/proc/self/stat"))
        gauge("process_open_fds", "Open file descriptors.", descriptors().map { Double($0) })
        return samples
    }

    /// The current time minus the age of the process. Computed once, so it does not change when the clock is set.
    private static let began: Double = {
        let ticks = (field(21, of: "/proc/self/stat") ?? 0) / Double(sysconf(Int32(_SC_CLK_TCK)))
        var uptime = timespec()
        clock_gettime(CLOCK_BOOTTIME, &uptime)
        var now = timespec()
        clock_gettime(CLOCK_REALTIME, &now)
        let age = Double(uptime.tv_sec) + Double(uptime.tv_nsec) / 1e9 - ticks
        return Double(now.tv_sec) + Double(now.tv_nsec) / 1e9 - age
    }()

    /// The number at an index, starting at 0. The command's name is removed first, because it can contain spaces.
    private static func field(_ place: Int, of path: String) -> Double? {
        guard let file = fopen(path, "re") else { return nil }
        defer { fclose(file) }
        var line = [UInt8](repeating: 0, count: 1_024)
        let text = String(decoding: line[..<fread(&line, 1, line.count, file)], as: UTF8.self)
        let fields: [Substring] =
            text.lastIndex(of: ")").map { ["", ""] + text[text.index(after: $0)...].split(separator: " ") }
            ?? text.split(separator: " ")
        return fields.indices.contains(place) ? Double(fields[place]) : nil
    }

    private static func descriptors() -> Int? {
        guard let directory = opendir("/proc/self/fd") else { return nil }
        defer { closedir(directory) }
        var count = 0
        while readdir(directory) != nil { count += 1 }
        // Do not count `.`, `..` and the descriptor of this directory.
        return count - 3
    }
}

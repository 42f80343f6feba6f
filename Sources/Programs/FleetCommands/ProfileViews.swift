import FleetHost
import FleetModel
import FleetProfiler
import FleetWorker
import Foundation

extension ProcessTasks {
    var text: PrintableText {
        var parts: [PrintableText] = worker?.parts ?? []
        let busiest = threads.sorted { $0.user + $0.system > $1.user + $1.system }
        parts.append(
            Terminal.table(
                ["thread", "state", "user s", "system s"],
                busiest.map {
                    [$0.name, $0.state, String(format: "%.2f", $0.user), String(format: "%.2f", $0.system)]
                }))
        return parts.joined(separator: "\n\n")
    }
}

extension WorkerTasks {
    /// The number of jobs to print; the JSON has more.
    private static let jobsShown = 20

    fileprivate var parts: [PrintableText] {
        var parts: [PrintableText] = [
            Terminal.table(
                ["subsystem", "slots", "busy", "waiting", ""],
                subsystems.sorted { $0.key < $1.key }.map { name, subsystem in
                    [
                        name, "\(subsystem.slots)", "\(subsystem.busy)", "\(subsystem.waiting)",
                        ((subsystem.paused ? ["paused"] : []) + subsystem.notices
                            + [subsystem.holdings].compactMap { $0 }).joined(separator: "; "),
                    ]
                }),
            """
            queued: \(queued.claim) to claim, \(queued.settle) to settle, \(queued.publish) to publish
            database: \(database.connected) connections, \(database.busy) busy, \(database.waiting) requests waiting
            locks: \(waits.locksHeld) held, \(waits.locksWanted) awaited; limits: \(waits.limitsWaiting) jobs waiting
            """,
        ]
        if jobs.isEmpty {
            parts.append("no running jobs")
        } else {
            let rows = jobs.prefix(Self.jobsShown).map { job in
                [
                    job.type, job.key,
                    job.attempt > job.attemptsMax ? "\(job.attempt)" : "\(job.attempt)/\(job.attemptsMax)",
                    job.stage.rawValue,
                    String(format: "%.1f", job.age), String(format: "%.1f", job.left), job.reason ?? "",
                ]
            }
            let rest = jobs.count + jobsLeftOut - rows.count
            parts.append(
                Terminal.table(["type", "key", "attempt", "stage", "age s", "left s", ""], rows)
                    + (rest > 0 ? "\nand \(rest) more" : ""))
        }
        return parts
    }
}

extension LeakReport {
    func text(of samples: Int) -> PrintableText {
        func amount(_ number: Int, _ resource: Resource) -> String {
            resource.isBytes ? Terminal.megabytes(number) : Terminal.grouped(number)
        }
        let words: [Trend: String] = [.level: "level", .settled: "grew, then settled", .grows: "GROWS"]
        let growing = resources.filter { $0.trend == .grows }.map(\.name)
        var parts: [PrintableText] = [
            growing.isEmpty
                ? "✓ Nothing keeps growing." : "✗ Still growing at the end: \(growing.joined(separator: ", ")).",
            Terminal.table(
                ["", "start", "middle", "end", "trend"],
                resources.map { resource in
                    [resource.name] + resource.lows.map { amount($0, resource) } + [words[resource.trend] ?? ""]
                })
                + "\nEach number is the lowest in its third of \(samples) profiles.",
        ]
        for resource in resources where !resource.places.isEmpty {
            let lines: [PrintableText] = resource.places.map { "  +\(amount($0.growth, resource))  \($0.name)" }
            parts.append(
                "\(resource.name)\(resource.name == "heap" ? ", estimated from samples" : ""):\n\(lines.joined(separator: "\n"))"
            )
        }
        if let heap = resources.first, heap.trend == .grows, heap.places.isEmpty {
            parts.append(
                "The heap has grown too little to tell where. Watch for longer, or start the process with TCMALLOC_SAMPLE_PARAMETER=65536."
            )
        }
        return parts.joined(separator: "\n\n")
    }
}

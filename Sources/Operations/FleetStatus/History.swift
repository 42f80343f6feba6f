import FleetOperator
import FleetStore

/// The recent rates and latencies of a subsystem.
package struct SubsystemRates: Sendable, Equatable {
    /// Finished jobs per second; nil if no worker has reported.
    package var ended: Double?
    package var failed: Double?
    package var retried: Double?
    package var queued = LatencyCounts()
    package var run = LatencyCounts()
    /// The number of live workers that have not reported rates.
    package var silent = 0

    package init() {}

    mutating func add(_ counters: SubsystemCounters, over seconds: Double) {
        ended = (ended ?? 0) + Double(counters.ended) / seconds
        failed = (failed ?? 0) + Double(counters.failed) / seconds
        retried = (retried ?? 0) + Double(counters.retried) / seconds
        queued.add(counters.queued)
        run.add(counters.run)
    }
}

/// Calculates rates from the workers' counters. It keeps the reports of the last ten seconds for each worker, with the database's
/// timestamps.
package struct History: Sendable {
    private struct Report {
        var at: Double
        var counters: [String: SubsystemCounters]
    }

    private struct Track {
        var reports: [Report]
        /// Whether its last report is recent enough.
        var isFresh = true
        var subsystems: [String] = []
    }

    /// The number of seconds over which rates are calculated.
    package static let window = 10.0
    /// The maximum number of reports to keep; a worker sends at most two per second.
    private static let reportsMax = 32

    private var tracks: [Int64: Track] = [:]
    private var lastNow: Double?
    /// How many snapshots were added.
    private(set) var snapshots = 0

    package init() {}

    package mutating func add(_ snapshot: LedgerSnapshot, at now: Double) {
        snapshots += 1
        // The attempts of remote workers are in the counters of gaia web.
        let present = snapshot.present.filter { !$0.isRemote }
        var kept: [Int64: Track] = [:]
        for worker in present {
            var track = tracks[worker.id] ?? Track(reports: beginning(of: worker))
            track.subsystems = worker.load.map(\.name)
            track.isFresh = worker.now - worker.reported <= Double(worker.leaseWholeMilliseconds) / 2_000 + 1
            let counters = Dictionary(
                worker.load.compactMap { load in load.counters.map { (load.name, $0) } }, uniquingKeysWith: { $1 })
            Self.append(Report(at: worker.reported, counters: counters), to: &track.reports)
            kept[worker.id] = track
        }
        tracks = kept
        if let read = present.first?.now { lastNow = read }
    }

    /// For a worker that started after the last poll, its counters start at zero at that time.
    private func beginning(of worker: WorkerRecord) -> [Report] {
        guard let lastNow, worker.started > lastNow else { return [] }
        return [Report(at: worker.started, counters: [:])]
    }

    private static func append(_ report: Report, to reports: inout [Report]) {
        guard let last = reports.last else {
            reports = [report]
            return
        }
        if report.at <= last.at { return }
        let hasFallen = last.counters.contains { name, counters in
            report.counters[name].map { $0.since(counters) == nil } ?? true
        }
        // The counters were reset, because a new process uses the same name.
        if hasFallen { reports = [Report(at: last.at, counters: [:])] }
        reports.append(report)
        while reports.count > 2, reports[0].at < report.at - window || reports.count > reportsMax {
            reports.removeFirst()
        }
    }

    /// The rates by subsystem.
    package var rates: [String: SubsystemRates] {
        var rates: [String: SubsystemRates] = [:]
        for track in tracks.values where track.isFresh {
            guard let first = track.reports.first, let last = track.reports.last else { continue }
            for name in track.subsystems {
                let earlier = first.counters[name] ?? SubsystemCounters()
                if first.at < last.at, let difference = last.counters[name]?.since(earlier) {
                    rates[name, default: SubsystemRates()].add(difference, over: last.at - first.at)
                } else {
                    rates[name, default: SubsystemRates()].silent += 1
                }
            }
        }
        return rates
    }
}

import FleetHost
import FleetModel
import FleetStatus
import FleetStore

extension Fault {
    package static let offersStuck = Fault(
        "offers-stuck", .error, "Jobs wait for a pull worker, but no live worker can take them.", hasAlarm: true)
    package static let sessionWaiting = Fault(
        "session-waiting", .warning, "A session has asked a question and waits for a person.", hasAlarm: true)
}

/// The offers and the pull workers in the status of the fleet.
struct PullStatus: StatusPart {
    let affinityWait: Duration
    let webSubsystems: [String]

    /// Younger offers do not count as stuck, because their workers may be starting.
    private static let stuckAfter: Duration = .seconds(10)

    func takers(_ store: FleetStore) async throws -> [String: String] {
        Dictionary(uniqueKeysWithValues: try await store.pullSubsystems().map { ($0.name, "pull workers") })
    }

    func report(_ store: FleetStore, _ ledger: LedgerSnapshot, isDetailed: Bool) async throws -> StatusReport {
        let pulled = try await store.pullOverview()
        var stuck: [StuckOffers] = []
        if pulled.values.contains(where: { $0.offered > 0 }) {
            stuck = try await store.stuckOffers(countMax: FleetOverview.countMax).filter {
                $0.oldest >= Self.stuckAfter
            }
        }
        let states = try await store.pullWorkerStates()
        var report = StatusReport()
        report.workerStates = states
        report.alarms = alarms(stuck, ledger) + questions(ledger.present.filter { states[$0.id] == "waiting" })
        report.text = text(ledger)
        report.json = ["pull": pulled]
        let live = ledger.workers.count { $0.isRemote && $0.state == "live" && $0.leaseMilliseconds > 0 }
        if live > 0 { report.summary = "\(live) pull worker\(live == 1 ? "" : "s")" }
        report.help = ["STATE   waiting: a session waits for a person; see gaia session list"]
        if isDetailed { report.details = try await store.sessions(atMost: FleetStore.workersMax) }
        return report
    }

    private func alarms(_ stuck: [StuckOffers], _ ledger: LedgerSnapshot) -> [Alarm] {
        let web = ledger.present.contains(where: \.isRelay) ? "" : "gaia web and "
        return stuck.filter { !ledger.paused.isPaused(subsystem: $0.subsystem) }.map { stuck in
            let jobs = stuck.jobs == 1 ? "1 job" : "\(Format.capped(stuck.jobs)) jobs"
            return Alarm(
                .bad,
                "Nobody can take \(jobs) of \(stuck.subsystem), up to \(Format.span(stuck.oldest / .seconds(1))) old: \(stuck.reason).",
                "start \(web)such a worker; see gaia session list", fault: .offersStuck,
                place: "subsystem \(stuck.subsystem)")
        }
    }

    private func questions(_ asking: [WorkerRecord]) -> [Alarm] {
        if asking.isEmpty { return [] }
        let names = Format.list(asking.map(\.name))
        let (verb, name) = asking.count == 1 ? ("waits", names) : ("wait", "NAME")
        return [
            Alarm(
                .warning, "\(names) \(verb) for a person.",
                "gaia session show \(name), then gaia session answer \(name) TEXT",
                fault: .sessionWaiting, place: "session \(names)")
        ]
    }

    private func text(_ ledger: LedgerSnapshot) -> [PrintableText] {
        let webs = ledger.present.filter(\.isRelay).map(\.name).joined(separator: ", ")
        return webs.isEmpty ? [] : ["gaia web: \(webs)"]
    }

    func explain(_ identity: JobIdentity, _ job: JobDiagnostics, _ store: FleetStore) async throws -> Verdict? {
        if job.state == .running {
            guard let owner = job.owner, let question = try await store.question(about: identity) else { return nil }
            return (
                "waiting-for-person",
                "It is running on \(owner.name), which waits for a person: '\(question)'. "
                    + "To answer: gaia session answer \(owner.name) TEXT"
            )
        }
        guard let wait = try await store.offerWait(of: identity, affinityWait: affinityWait) else { return nil }
        switch wait {
        case .stuck(let reason):
            return ("no-taker", "Nobody can take it: \(reason). Start such a worker; see gaia session list.")
        case .paths(let task, let name):
            return ("paths-in-use", "Its paths are used by the task \(task) on the session \(name).")
        case .reserved(let lesson):
            return (
                "reserved",
                "It is reserved for sessions that prefer the lesson \(lesson), until pull.affinity_wait_ms has passed."
            )
        case .idleWorker:
            return ("needs-idle-worker", "Two workers died with it, so it waits for a worker that has no other jobs.")
        case .claim(freeWorkers: 0):
            return ("offered", "It is offered to pull workers, but all that can take it are busy.")
        case .claim(let free):
            return ("offered", "It is offered and waits for a claim. Pull workers with a free slot for it: \(free).")
        }
    }
}

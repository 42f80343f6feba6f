import FleetHost
import FleetModel
import FleetStatus
import FleetStore

extension Fault {
    package static let sessionWaiting = Fault(
        "session-waiting", .warning, "A session has asked a question and waits for a person.", hasAlarm: true)
}

/// The pull workers in the status of the fleet.
struct PullStatus: StatusPart {
    let webSubsystems: [String]

    func takers(_ store: FleetStore) async throws -> [String: String] {
        Dictionary(uniqueKeysWithValues: try await store.pullSubsystems().map { ($0, "pull workers") })
    }

    func report(_ store: FleetStore, _ ledger: LedgerSnapshot, isDetailed: Bool) async throws -> StatusReport {
        let states = try await store.pullWorkerStates()
        var report = StatusReport()
        report.workerStates = states
        report.alarms = questions(ledger.present.filter { states[$0.id] == "waiting" })
        report.text = text(ledger)
        let live = ledger.workers.count { $0.isRemote && $0.state == "live" && $0.leaseMilliseconds > 0 }
        if live > 0 { report.summary = "\(live) pull worker\(live == 1 ? "" : "s")" }
        report.help = ["STATE   waiting: a session waits for a person; see gaia session list"]
        if isDetailed { report.details = try await store.sessions(atMost: FleetStore.workersMax) }
        return report
    }

    private func questions(_ asking: [WorkerRecord]) -> [Alarm] {
        if asking.isEmpty { return [] }
        let names = Format.list(asking.map(\.name))
        let (verb, name) = asking.count == 1 ? ("waits", names) : ("wait", "NAME")
        return [
            Alarm(
                .warning, "\(names) \(verb) for a person.",
                command: "\(shell: "gaia session show \(name)"); then \(shell: "gaia session answer \(name) TEXT")",
                link: .workers,
                fault: .sessionWaiting, place: "session \(names)")
        ]
    }

    private func text(_ ledger: LedgerSnapshot) -> [PrintableText] {
        let webs = ledger.present.filter(\.isRelay).map(\.name).joined(separator: ", ")
        return webs.isEmpty ? [] : ["gaia web: \(webs)"]
    }

    func explain(_ identity: JobIdentity, _ job: JobDiagnostics, _ store: FleetStore) async throws -> Verdict? {
        guard job.state == .running, let owner = job.owner, let question = try await store.question(about: identity)
        else {
            return nil
        }
        return (
            "waiting-for-person",
            "It is running on \(owner.name), which waits for a person: '\(question)'. "
                + "To answer: \(shell: "gaia session answer \(owner.name) TEXT")"
        )
    }
}

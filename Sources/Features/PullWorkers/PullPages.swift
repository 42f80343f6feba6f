import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore

/// What pull workers do, and the buttons for them, in the tables of workers.
struct PullPages: PageBuilder {
    /// The most jobs that are listed for one worker.
    private static let linesMax = 5

    let context: PageContext

    static var part: PagePart {
        var part = PagePart()
        part.actions["drain"] = { Self(context: $0).drain() }
        part.workerCells = { Self(context: $0).cells($1, $2, isBrief: $3) }
        return part
    }

    private func cells(_ worker: WorkerRecord, _ ledger: LedgerSnapshot, isBrief: Bool) -> WorkerCells? {
        guard worker.isRemote, worker.state != "gone",
            let record = ledger.details([PullWorkerRecord].self)?.first(where: { $0.name == worker.name })
        else { return nil }
        return (
            work: work(of: record, isBrief),
            buttons: record.isDraining ? "" : button("Drain", "drain", ["worker": worker.name])
        )
    }

    private func work(of record: PullWorkerRecord, _ isBrief: Bool) -> HTML {
        let jobs: [HTML] = record.jobs.prefix(isBrief ? 1 : Self.linesMax).map { job in
            guard let identity = JobIdentity(job.id) else { return "" }
            let words: [String?] =
                isBrief || access.hides(identity.subsystem)
                ? [] : [job.title, access.shown(job.note, of: identity.subsystem)]
            let facts: [String?] = [
                job.fraction.map(Format.percent), Format.span(Double(job.runningMs) / 1_000),
            ]
            let text = (words + facts).compactMap(\.self).joined(separator: " · ")
            return "<div>\(HTML.link(to: identity)) <span class='hint'>\(text, max: 400)</span></div>"
        }
        return "\(if: jobs.isEmpty, "idle")\(for: jobs, { $0 })"
    }

    private func drain() -> Action {
        Action(target: self["worker"], question: "Drain this worker? It finishes its jobs and gets no new ones.") {
            try await store.drain(pullWorker: self["worker"]) ? "The worker gets no new jobs." : nil
        }
    }
}

import Digests
import FleetModel
import FleetStore
import FleetWeb

extension PageContext {
    /// The most jobs, subsystems or notices that are listed for one worker.
    private static let linesMax = 5

    func workersPage() async -> WebPage {
        let state = await dashboard.watch.use().read()
        let frame = state.frame
        let table = workerTable(frame.workers.filter { matches($0.record.name) }, state, isBrief: false)
        return WebPage(
            title: "Workers", menu: "/workers", refresh: 1, age: frame.ledgerAge ?? state.now,
            content: "\(headingWithFilter("Workers and sessions"))<section>\(table)</section>")
    }

    func workerTable(_ rows: [FleetFrame.WorkerRow], _ state: FleetWatch.State, isBrief: Bool) -> HTML {
        let sessions = Dictionary(grouping: state.snapshot.ledger.content?.sessions ?? [], by: \.name)
        return .table(
            ["Worker", "State", "Slots", "Doing"] + (isBrief ? [] : ["#Processed/s", "#Last report", ""]),
            rows.filter { $0.record.mode != .intake },
            empty: state.snapshot.ledger.content == nil
                ? "The database has not answered yet." : "No workers found. Start one with <code>gaia worker</code>.",
            bytesMax: isBrief ? 3_000 : 60_000
        ) { row in
            let worker = row.record
            let session = worker.mode == .pull && !row.isGone ? sessions[worker.name]?.first : nil
            let place: HTML = "<small>\(worker.host, max: 100) · \(session?.kind ?? worker.version, max: 60)</small>"
            let cells: [HTML] = [
                "<b>\(worker.name, max: 120)</b>\(if: !isBrief, place)", Self.badge(row),
                row.isGone ? "" : .meter(session?.jobs.count ?? worker.busy, of: worker.slots),
                row.isGone ? "" : session.map { work(of: $0, isBrief) } ?? work(of: row, isBrief),
            ]
            let details: [HTML] = [
                "\(Format.rate(row.ended))", "\(Format.span(worker.now - worker.reported)) ago",
                session == nil || session?.status == "draining"
                    ? "" : button("Drain", .drain, ["session": worker.name]),
            ]
            return isBrief ? cells : cells + details
        }
    }

    private static func badge(_ row: FleetFrame.WorkerRow) -> HTML {
        if row.hasLapsed { return .badge("silent", .bad) }
        if row.record.lostSeconds != nil { return .badge("lost", .bad) }
        if row.isGone { return .badge("stopped", .note) }
        let word = row.record.pullStatus ?? row.record.state
        return .badge(word, word == "waiting" || word == "draining" ? .warning : .good)
    }

    private func work(of row: FleetFrame.WorkerRow, _ isBrief: Bool) -> HTML {
        let busy = row.record.load.filter { $0.busy > 0 }.map { "\($0.busy) × \($0.name)" }
        let notes = isBrief ? [] : ["serves " + row.record.subsystems.joined(separator: ", ")] + row.notices
        return """
            \(busy.isEmpty ? "idle" : busy.joined(separator: ", "), max: 200)\
            \(for: notes.prefix(Self.linesMax), { "<small>\($0, max: 300)</small>" })
            """
    }

    private func work(of session: SessionRecord, _ isBrief: Bool) -> HTML {
        let jobs: [HTML] = session.jobs.prefix(isBrief ? 1 : Self.linesMax).map { job in
            guard let identity = JobIdentity(job.id) else { return "" }
            let words: [String?] = isBrief || settings.hides(identity.subsystem) ? [] : [job.title, job.note]
            let facts: [String?] = [
                job.fraction.map(Format.percent), Format.span(Double(job.runningMilliseconds) / 1_000),
            ]
            let text = (words + facts).compactMap(\.self).joined(separator: " · ")
            return "<div>\(HTML.link(to: identity)) <span class='hint'>\(text, max: 400)</span></div>"
        }
        let input: HTML = "<input name='text' aria-label='Your answer' placeholder='Your answer' required>"
        let hash = Digest.sha256(session.question ?? "")
        let answer = button("Answer", .answer, ["session": session.name, "question": hash], inputs: input)
        let question = isBrief || session.answer != nil ? nil : session.question
        return
            "\(if: jobs.isEmpty, "idle")\(for: jobs, { $0 })\(with: question, { "<blockquote>\($0, max: 2_000)\(answer)</blockquote>" })"
    }

    func answerSession() -> Action {
        Action(target: self["session"], question: "Send your answer? The session acts on it.") {
            try await store.answer(session: self["session"], with: self["text"], questionHash: self["question"])
                ? "The session gets the answer with its next heartbeat." : nil
        }
    }

    func drainSession() -> Action {
        Action(target: self["session"], question: "Drain this worker? It finishes its jobs and gets no new ones.") {
            try await store.drain(session: self["session"]) ? "The worker gets no new jobs." : nil
        }
    }
}

import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import StepsCapability

extension DashboardPages {
    /// - Parameter field: the field that names the job.
    func identity(_ field: String = "id") throws -> JobIdentity {
        guard let job = JobIdentity(self[field]), JobType.isSubsystem(job.subsystem), Job.flaw(inKey: job.key) == nil
        else {
            throw PageError("Name the job as SUBSYSTEM/KEY.", status: 404)
        }
        return job
    }

    private func missing(_ job: JobIdentity) -> PageError {
        PageError(
            "The ledger has no job \(job). It may still be in a queue, or retention has deleted it.", status: 404
        )
    }

    func record(_ field: String = "id") async throws -> JobRecord {
        let job = try identity(field)
        guard let record = try await store.job(job.key, subsystem: job.subsystem, for: access).first else {
            throw missing(job)
        }
        return record
    }

    func jobPage() async throws -> WebPage {
        let record = try await record()
        guard let job = try await store.diagnostics(of: record.identity) else { throw missing(record.identity) }
        let isHidden = record.level < .masked
        var explainer = JobExplainer(
            store: store, parts: dashboard.servers.parts, level: record.level
        ) { name in
            let broker = await dashboard.watch.use().read().snapshot.broker
            return broker.fault == nil ? broker.content?.queues.first { $0.name == name } : nil
        }
        explainer.namesCommands = false
        let explanation = try await explainer.explain(record, job, listsSteps: false)
        let actions = try await store.actions(on: record.identity.description, atMost: Self.rowsMax)
        let whole: HTML = isHidden ? "" : "<a href='\(address("/job.json", ["id": self["id"]]))'>Whole job as JSON</a>"
        func document(_ json: String) -> HTML { isHidden ? .concealed : .json(json) }
        let canRetry = isOperator && [.discarded, .cancelled].contains(job.state) && !record.areDetailsRemoved
        let payload: HTML =
            record.areDetailsRemoved
            ? "<p class='hint'>Removed by retention, with the result.</p>"
            : "\(document(record.payload))\(if: canRetry && !isHidden, editor(record))"
        var noResult: HTML = ""
        if let reason = record.outputError {
            noResult = .section("Result", "<p class='hint'>Not stored: \(reason, max: 1_000)</p>")
        }
        let undecodable = try await RetryAdvice(store: store, namesCommands: false)
            .stepToResolveAgain(of: record.identity)
        let repair: HTML = isOperator ? "\(with: undecodable, { resultForm(record, step: $0) })" : ""
        var obstacle: StepObstacle?
        if job.state == .indeterminate, let stopped = try await store.stoppedJob(record.identity) {
            obstacle = StepObstacle(stopped)
        }
        let decision: HTML = obstacle.map { resolver(record, at: $0) } ?? resolver(record)
        // The choices for an obstacle have the retry, if that helps.
        let controls: HTML =
            obstacle == nil ? buttons(job, record, suggestsRetry: undecodable == nil) : skipButton(job, record)
        let canCopy = isOperator && job.state.isFinal && record.level == .whole && !record.areDetailsRemoved
        let copy: HTML = "<a class='button' href='\(address("/enqueue", ["copy": self["id"]]))'>Run again as a copy</a>"
        let bars = try await timeline(of: record)
        let tree = try await JobTree(record.identity, store)
        // A large tree reads many jobs.
        let isLarge =
            (tree.upstream + tree.downstream).contains { $0.count > 1_000 } || record.summary.stepCount > 1_000
        let signals = try await signalForms(record)
        let log = try await log(of: record)
        var added: [HTML] = []
        for section in site.parts.compactMap(\.jobSection) where !isHidden {
            added.append(try await section(context, record))
        }
        // The job can end between the two queries.
        let isSettled = job.state.isFinal && job.state.rawValue == record.state
        return WebPage(
            title: PrintableText.escaped(record.identity.key), menu: "/jobs", refresh: isSettled || isLarge ? 10 : 1,
            content: """
                <header><h1>\(record.identity.key, max: 1_200) \(HTML.state(record.shownState))</h1><div>\(if: canCopy, copy)\(controls)</div></header>
                <p id='explanation'>\(explanation.sentence, max: 3_000)</p>
                \(if: job.state == .indeterminate && isOperator, decision)\(repair)
                \(bars)\(for: added, { $0 })\(if: canRetry, repeatForm(record))\(unreadSignals(of: record))
                \(signals)\(log)\(for: tree.parts, { HTML.section($0.title, .tree($0.lines)) })
                <div class='columns'><div>\(HTML.section("Events", events(explanation)))</div>
                <div>\(HTML.section("Payload", aside: whole, payload))\(with: record.output, { .section("Result", document($0)) })\(noResult)
                \(HTML.section("Details", details(record)))</div></div>
                \(activity(actions))
                """)
    }

    func jobDocument() async throws -> PageResponse {
        let record = try await record()
        if record.level < .masked {
            throw PageError("This type is hidden for you.", status: 403)
        }
        if let name = fields["step"] {
            let steps =
                StepLimit.flaw(inName: name) == nil
                ? try await store.steps(of: record, for: access, named: name).steps : []
            guard let step = steps.first else { throw PageError("The job has no such step.", status: 404) }
            return PageResponse(step.document, type: "application/json")
        }
        return PageResponse(String(decoding: record.document, as: UTF8.self), type: "application/json")
    }

    private func events(_ explanation: JobExplanation) -> HTML {
        let bytes = 16_000 / max(1, explanation.timeline.count)
        let items: [HTML] = explanation.timeline.map {
            // As in the log: without the microseconds.
            let at = $0.at.isEmpty ? "" : "\($0.at.prefix(10)) \($0.at.dropFirst(11).prefix(12)) UTC"
            return "<li>\($0.what, max: bytes)<small>\(at)</small></li>"
        }
        return "<ol class='timeline'>\(for: items, { $0 })</ol>"
    }

    private func details(_ record: JobRecord) -> HTML {
        func text(_ value: String?) -> HTML? { value.map { "\($0, max: 400)" } }
        let subject: HTML? = record.subject.map {
            "<a href='\(address("/jobs", ["subject": $0, "exact": "true"]))'>\($0, max: 400)</a>"
        }
        let replacement: HTML? = record.replacedBy.map {
            "<a href='\(address("/job", ["id": record.identity.subsystem + "/" + $0]))'>\($0, max: 400)</a>"
        }
        let worker: HTML? = record.workerID.map {
            "<a href='\(address("/worker", ["id": String($0)]))'>\(record.worker ?? "", max: 400)</a>"
        }
        let facts: [(name: String, value: HTML?)] = [
            ("Type", "\(HTML.link(toType: record.type))"), ("Subject", record.level < .masked ? .concealed : subject),
            ("Attempt", text(record.attemptsMax > 0 ? Format.attempt(record.attempt, of: record.attemptsMax) : nil)),
            ("Worker", worker), ("Release", text(record.release)),
            ("Priority", text(record.priority == 0 ? nil : String(record.priority))),
            ("Group", text(record.group?.name)), ("Replaced by", replacement),
            ("Run", record.run.map { HTML.link(toRun: $0) }),
            ("Headers", text(record.headers)), ("Backoff", text(record.backoff)),
            ("Producer", text(record.producer)), ("Reply to", text(record.replyTo)),
            ("Correlation id", text(record.correlationID)),
            ("Fencing token", text(String(record.token))), ("Trace", trace(record)),
        ]
        return
            "<dl class='facts'>\(for: facts.filter { $0.value != nil }, { "<dt>\($0.name)</dt><dd>\($0.value ?? "")</dd>" })</dl>"
    }

    private func trace(_ record: JobRecord) -> HTML? {
        guard let id = record.traceparent?.split(separator: "-").dropFirst().first.map({ String($0) }),
            id.utf8.count == 32,
            id.allSatisfy(\.isHexDigit)
        else { return nil }
        guard let url = settings.traceURL?.replacing("TRACE", with: id) else { return "\(id)" }
        return "<a href='\(url)'>\(id)</a>"
    }

    // MARK: Actions

    /// A form names the fencing token, so that it does nothing if the job has run again since.
    private func version(_ record: JobRecord) -> [String: String] { ["id": self["id"], "token": String(record.token)] }
    private var seenToken: Int64 { Int64(self["token"]) ?? -1 }

    private func skipButton(_ job: JobDiagnostics, _ record: JobRecord) -> HTML {
        job.place?.state == .blocked ? button("Skip", "skip", version(record)) : ""
    }

    private func buttons(_ job: JobDiagnostics, _ record: JobRecord, suggestsRetry: Bool) -> HTML {
        let id = version(record)
        let skip = skipButton(job, record)
        if job.state == .discarded {
            let drop = button(record.outstandingUndos > 0 ? "Undo and drop" : "Drop", "drop", id)
            return "\(skip)\(drop)\(button("Retry", "retry", id, isPrimary: suggestsRetry))"
        }
        if job.state == .cancelled || job.state == .indeterminate {
            let started = record.summary.steps.filter(\.isStarted).map(\.name).joined(separator: "/")
            let values = id.merging(["repeat": started]) { $1 }
            return "\(skip)\(if: !record.areDetailsRemoved, button("Retry", "retry", values))"
        }
        if job.state.isFinal { return skip }
        let waits =
            job.stepWait == nil
            ? job.wait ?? .zero > .zero
            : record.summary.steps.contains { $0.isAwaited && $0.kind == .sleep }
        // A job that winds down cannot be cancelled any further.
        return
            "\(if: record.endsAs == nil, button("Cancel job", "cancel", id))\(if: waits, button("Run now", "run now", id, isPrimary: true))"
    }

    private func editor(_ record: JobRecord) -> HTML {
        let input: HTML =
            if let whole = HTML.indented(record.payload) {
                "<label>New payload<textarea name='payload' rows='8' spellcheck='false' required>\(whole)</textarea></label>"
            } else {
                "<label>Members to change, as a JSON object; null removes one<textarea name='patch' rows='4' required></textarea></label>"
            }
        let inputs: HTML = "\(input)\(repeatField(of: record, isRequired: false))"
        let form = button("Retry with this change", "retry", version(record), isPrimary: true, inputs: inputs)
        return "<details class='stacked'><summary>Edit and retry</summary>\(form)</details>"
    }

    private func repeatForm(_ record: JobRecord) -> HTML {
        if record.summary.stepCount == 0 { return "" }
        let inputs = repeatField(of: record, isRequired: true)
        let form = button("Retry and repeat", "retry", version(record), inputs: inputs)
        return .section("Repeat steps", "<div class='filters'>\(form)</div>")
    }

    /// Asks about the first indeterminate step, or else about the whole job.
    private func resolver(_ record: JobRecord) -> HTML {
        let step = record.summary.steps.first(where: \.isStarted)?.name
        let inputs: HTML = """
            \(with: step, { HTML.hidden(["step": $0]) })\
            <label><span>What happened\(with: step, { " in the step \($0, max: 200)" })?</span>\
            <select name='decision' required><option></option>
            <option value='succeeded'>It took effect</option>
            \(with: step, { _ in "<option value='skipped'>No effect: let the job go on</option>" })\
            <option value='discarded'>No effect: discard \(step == nil ? "it" : "the job")</option></select></label>
            <label>Result as JSON, if it took effect<input name='output'></label><label>Reason<input name='reason' maxlength='400'></label>
            """
        return .section(
            "Resolve",
            "<div class='filters'>\(button("Resolve", "resolve", version(record), isPrimary: true, inputs: inputs))</div>"
        )
    }

    private func resolver(_ record: JobRecord, at obstacle: StepObstacle) -> HTML {
        let forms = obstacle.choices(for: version(record)).map { (choice: Decision.Choice) -> HTML in
            let input: HTML? = choice.input.map { "<label>\($0.label)<input name='\($0.name)'></label>" }
            return button(choice.title, choice.verb, choice.fields, inputs: input ?? "")
        }
        return .section("Resolve", "<div class='filters'>\(for: forms, { $0 })</div>")
    }

    /// Replaces a result that the handler cannot decode.
    private func resultForm(_ record: JobRecord, step: String) -> HTML {
        let values = version(record).merging(["step": step, "decision": "succeeded"]) { $1 }
        let input: HTML = "<label>Result of the step \(step, max: 200) as JSON<input name='output' required></label>"
        let form = button("Resolve", "resolve", values, isPrimary: true, inputs: input)
        return .section("Resolve", "<div class='filters'>\(form)</div>")
    }

    func retry() async throws -> Action {
        let payload = try fields["payload"].map { try Self.json($0, "The payload") }
        let patch = try fields["patch"].map { try Self.json($0, "The members") }
        let question =
            payload == nil && patch == nil ? "Retry this job?" : "Retry this job? The old payload is not kept."
        let steps = self["repeat"].unicodeScalars.split(separator: "/").map { String(String.UnicodeScalarView($0)) }
        let request = PlanJobRetry(try identity(), payload: payload, patch: patch, repeating: steps, token: seenToken)
        return Action(
            RetryJob(request, confirm: true), in: operations, question: try await asking(question, with: request))
    }

    /// Reads JSON that a person has typed.
    static func json(_ text: String, _ name: String) throws -> RawJSON {
        do { return try RawJSON(text) } catch { throw PageError("\(name) must be JSON: \(error)") }
    }

    /// The question about a retry, with its plan. A form that is confirmed needs no plan, and can be a repeat.
    func asking<Request: FleetOperation>(_ question: String, with request: Request) async throws -> String
    where Request.Answer == RetryPlan {
        guard fields["confirmed"] == nil else { return question }
        let plan = try await request.perform(in: operations)
        let text = plan.sentences.joined(separator: "\n")
        if let refusal = plan.refusal { throw PageError("Nothing was done: \(refusal).\n\(text)", status: 409) }
        return "\(question)\n\(text)"
    }

    func resolve() throws -> Action {
        let (job, decision) = (try identity(), self["decision"])
        let output = try self["output"].isEmpty ? nil : Self.json(self["output"], "The result")
        guard ["succeeded", "discarded", "skipped"].contains(decision) else {
            throw PageError("Choose what happened to the job.")
        }
        let step = decision == "discarded" ? nil : fields["step"]
        var question = "Mark \(step == nil ? "this job" : "this step") as \(decision)?"
        if decision == "discarded", fields["undoing"] != nil {
            question = "End this job without its remaining undos?\nThe effects of those steps stay."
        } else if decision == "discarded" {
            question +=
                "\nDo this only if it had no effect. Its group goes on, and jobs that need it to succeed are cancelled. Steps that have an undo are undone."
        } else if decision == "skipped" {
            question +=
                "\nIf it has a new name or no result, and the handler reaches it, it runs again. If the job winds down now, it does not undo the step."
        } else if let undone = step.flatMap({ StepUndo.step(undoneBy: $0) }) {
            question =
                "Is the step '\(undone)' undone?\nThe fleet then does not run its undo, and goes on with the others."
        } else if output == nil {
            question +=
                step == nil
                ? "\nIt gets no result. To enter one, go back and use the form on the job's page."
                : "\nIt gets no result. If the handler or an undo expects one, the job stops again. To enter one, go back."
        }
        return Action(
            ResolveJob(job, as: decision, step: step, output: output, reason: self["reason"], token: seenToken),
            in: operations, question: question)
    }

    func drop() throws -> Action {
        let job = try identity()
        return Action(
            target: job.description,
            question:
                "Remove this job from the failures? It stays in the ledger as discarded. Jobs that it blocks are cancelled. Steps that have an undo are undone."
        ) {
            let undoes = try await store.countWithUndos([job]) > 0
            return try await store.dropDiscarded([job]) > 0
                ? "The job was removed from the failures.\(undoes ? " It now undoes its steps." : "")"
                : "The job was no longer among the failures."
        }
    }
}

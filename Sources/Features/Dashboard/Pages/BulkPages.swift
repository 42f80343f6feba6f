import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb

extension DashboardPages {
    private static func link(toBulkAction id: String) -> String { address("/bulk", ["id": id]) }

    /// A button that counts the matches of a filter, and then asks whether to start. Nothing for viewers.
    ///
    /// - Parameter filter: ``JobFilter/fields``.
    func bulkButton(_ title: String, _ verb: BulkAction.Verb, _ filter: [String: String], isPrimary: Bool = false)
        -> HTML
    {
        guard isOperator else { return "" }
        return """
            <form method='post' action='/bulk-count'>\(HTML.hidden(filter.merging(["verb": verb.rawValue]) { $1 }))\
            <button\(if: isPrimary, " class='primary'")>\(title)</button></form>
            """
    }

    /// The buttons that can apply to the matches of a search, or to the jobs that ``checkbox(_:of:)`` selects among them.
    func bulkButtons(_ filter: JobFilter) -> HTML {
        guard isOperator else { return "" }
        let (state, isAny) = (JobState(rawValue: filter.state), filter.state.isEmpty)
        let buttons: [(title: String, verb: BulkAction.Verb, applies: Bool)] = [
            (
                "Run now…", .run,
                filter.cause.isEmpty && ["", "scheduled", "retrying", "sleeping"].contains(filter.state)
            ),
            ("Wake…", .wake, ["sleeping", "awaiting-signal", "awaiting-call"].contains(filter.state)),
            ("Retry…", .retry, isAny || state == .discarded || state == .cancelled || state == .indeterminate),
            ("Drop…", .drop, isAny || state == .discarded),
            ("Cancel unfinished…", .cancel, filter.cause.isEmpty && state?.isFinal != true && state != .indeterminate),
        ]
        let shown: [HTML] = buttons.filter { $0.applies }.map {
            "<button name='verb' value='\($0.verb.rawValue)'>\($0.title)</button>"
        }
        if shown.isEmpty { return "" }
        return """
            <form id='bulk' method='post' action='/bulk-count'>\(HTML.hidden(filter.fields))\
            <label><input type='checkbox' id='select-all'>Select this page</label>\
            <output id='selection'>Selected jobs, or else all matches:</output>\(for: shown, { $0 })</form>
            """
    }

    /// A form cannot have a field twice, so each has a number. After a reload, that number can belong to another job. So the
    /// browser must not restore the selection.
    func checkbox(_ number: Int, of job: JobIdentity) -> HTML {
        "<input type='checkbox' form='bulk' name='job-\(number)' value='\(job.description)' autocomplete='off' aria-label='Select'>"
    }

    /// Answers a ``bulkButton(_:_:_:isPrimary:)``.
    func countBulkAction() async throws -> PageResponse {
        var request = CountBulkAction(self["verb"], filter: fields.filter { JobFilter.fieldNames.contains($0.key) })
        let selection = fields.filter { $0.key.hasPrefix("job-") }.map(\.value)
        guard selection.count <= Self.rowsMax else { throw PageError("Select at most \(Self.rowsMax) jobs.") }
        if !selection.isEmpty { request.selection = selection }
        if !self["cancel"].isEmpty { request.action = self["cancel"] }
        if !self["again"].isEmpty {
            let old = try await ShowBulkAction(self["again"]).perform(in: operations)
            guard let filter = try await store.bulkAction(old.id)?.filter, canShow(filter, of: old) else {
                throw PageError("This count is no longer kept. Search for the jobs again.", status: 404)
            }
            request = CountBulkAction("cancel", filter: filter.fields, all: true)
            request.selection = filter.jobs
        }
        let action = try await request.perform(in: operations)
        if action.state == .counting { return .redirect(to: Self.link(toBulkAction: action.id)) }
        return try await context.show(question(action))
    }

    /// False if a link or a new count would show a subject or a text that the action hides.
    private func canShow(_ filter: JobFilter, of action: BulkView) -> Bool {
        !filter.searchesText && (filter.subject.isEmpty || !action.types.contains(where: access.hides))
    }

    /// The script shows it in a dialog.
    private func question(_ action: BulkView) async throws -> WebPage {
        let filter = try await store.bulkAction(action.id)?.filter
        let back = address("/jobs", filter.flatMap { canShow($0, of: action) ? $0.fields : nil } ?? [:])
        let canStart = isOperator && action.jobs > 0
        let options: HTML = """
            <label>The most jobs to retry<input type='number' name='limit' min='1' placeholder='all'></label>
            <label>If a job fails again<select name='failures'><option value='stop'>Stop the retry</option>\
            <option value='continue'>Continue past failures</option></select></label>
            """
        let cleanup: HTML = """
            <button formaction='/bulk-count' name='again' value='\(action.id)'>Count clean-up jobs too</button>
            """
        let title = action.jobs > 0 ? "\(action.title)?" : action.emptyTitle
        let cause = try await self.cause(filter)
        // The first finding is the filter. If that is only a cause, its id adds nothing to its description.
        let findings = action.findings.dropFirst(!cause.text.isEmpty && filter?.fields.count == 1 ? 1 : 0)
        return WebPage(
            title: "Confirm", menu: "/jobs",
            content: """
                <form class='prompt' method='post' action='/action'>\
                \(HTML.hidden(["verb": "start bulk action", "id": action.id]))<h1>\(title)</h1>\(cause)
                \(for: findings, { "<p>\($0, max: 1_500)</p>" })<p class='hint'>\(action.effect)</p>
                \(if: canStart && action.verb == .retry, options)<div class='controls'><a class='button' href='\(back)' data-close>Go back</a>
                \(if: canStart, "<button class='primary'>Yes, \(action.title.lowercased())</button>")\
                \(if: isOperator && action.leftAlone["clean-up"] != nil && filter?.searchesText == false, cleanup)</div></form>
                """)
    }

    private func cause(_ filter: JobFilter?) async throws -> HTML {
        guard let name = filter?.cause, !name.isEmpty, let group = try await store.discardedGroup(name) else {
            return ""
        }
        return """
            <p><b>\(Self.code(group))</b> <span class='hint'>\(origin(group))</span><br>\
            Latest error: \(content(group.message, of: group.type, max: 300))</p>
            """
    }

    func bulkPage() async throws -> WebPage {
        let action = try await ShowBulkAction(self["id"]).perform(in: operations)
        if action.state == .ready { return try await question(action) }
        let counting: HTML =
            "<p role='status'>The dispatcher counts the jobs. Nothing is changed until you confirm the count.</p>"
        let cause = try await cause(store.bulkAction(action.id)?.filter)
        let findings: HTML = "\(cause)\(for: action.findings, { "<p>\($0, max: 1_500)</p>" })"
        let actions = try await store.actions(on: action.id, atMost: Self.rowsMax)
        return WebPage(
            title: "Bulk action", menu: "/jobs", refresh: [.done, .stopped].contains(action.state) ? 0 : 1,
            content: """
                <header><h1>\(action.title) \(HTML.state(action.state.rawValue))</h1><div>\(controls(action))</div></header>
                \(HTML.section("Progress", action.state == .counting ? counting : progress(action)))
                \(HTML.section("Jobs", findings))
                \(activity(actions))
                """)
    }

    /// The actions that run or have failed, and the latest others. Nothing if there are none.
    func bulkActions(ended: Int = 3) async throws -> HTML {
        let actions = try await store.bulkActions(ended: ended).map { BulkView($0, in: operations) }
        if actions.isEmpty { return "" }
        let table = HTML.table(["Action", "State", "Progress", "By", "#Counted", ""], actions, bytesMax: 12_000) {
            [
                "<a href='\(Self.link(toBulkAction: $0.id))'>\($0.title)</a><small>\($0.filter, max: 200)</small>",
                .state($0.state.rawValue), "\($0.progress)", "\($0.actor, max: 100)", .time($0.createdAt), controls($0),
            ]
        }
        return .section("Bulk actions", table)
    }

    private func progress(_ action: BulkView) -> HTML {
        func link(_ job: String?) -> HTML? { job.flatMap { JobIdentity($0) }.map { HTML.link(to: $0) } }
        let failed: HTML? = link(action.failedJob).map {
            action.state == .failed ? "It stopped because \($0) did not succeed." : "The latest failure is \($0)."
        }
        let wave: HTML? = link(action.waitsFor).map {
            "Wave \(action.waves) waits for \(Format.jobs(action.waiting)), such as \($0). That page says why."
        }
        let isIdle = action.state == .running && action.changed + action.skipped == 0
        return """
            <p>\(HTML.meter(action.changed + action.skipped, of: action.jobs))</p>
            <p>\(action.progress) \(failed ?? "") \(wave ?? "")\(if: isIdle, "It waits for the dispatcher.")</p>
            """
    }

    private func controls(_ action: BulkView) -> HTML {
        let id = ["id": action.id]
        let canContinue = action.state == .failed && action.changed + action.skipped < action.jobs
        let takeBack: HTML = bulkButton("Take back…", .takeBack, ["cancel": action.id])
        return """
            \(if: action.canTakeBack, takeBack)\
            \(if: canContinue, button("Continue past failures", "continue bulk action", id))\
            \(if: [.running, .failed].contains(action.state), button("Stop", "stop bulk action", id))
            """
    }

    // MARK: Actions

    /// Its form was the question.
    func startBulkAction() throws -> Action {
        let request = StartBulkAction(
            self["id"], limit: try number("limit", 1...1_000_000_000), pastFailures: self["failures"] == "continue")
        return Action(request, in: operations, question: nil, destination: Self.link(toBulkAction: self["id"]))
    }

    func continueBulkAction() async throws -> Action {
        let action = try await ShowBulkAction(self["id"]).perform(in: operations)
        let rest = Format.jobs(action.jobs - action.changed - action.skipped)
        return Action(
            ContinueBulkAction(action.id), in: operations,
            question: "Retry the other \(rest), even if they fail again? Filter: \(action.filter.prefix(500)).",
            destination: Self.link(toBulkAction: action.id))
    }

    func stopBulkAction() -> Action {
        Action(
            StopBulkAction(self["id"]), in: operations, question: nil, destination: Self.link(toBulkAction: self["id"]))
    }
}

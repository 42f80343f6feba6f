import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetStatus
import FleetStore
import WorkflowsCapability

extension DashboardPages {
    /// Each refresh counts the jobs, so a page with more of them refreshes less often.
    private static let smallRunJobs = 1_000

    func runsPage() async throws -> WebPage {
        let list = try await ListRuns(prefix: self["prefix"], after: fields["after"]).perform(in: operations)
        let table = HTML.table(
            ["Run", "State", "Progress", "#Started", "#Finished"], list.runs,
            empty: list.next != nil
                ? "No runs found so far."
                : "No runs found. Each tick of a <a href='/schedules'>schedule</a> starts one, and so does a job that names a run."
        ) { run in
            [
                .link(toRun: run.name), .state(run.state), "\(Self.bar(run))<small>\(run.progress)</small>",
                .time(run.startedAt), .time(run.finishedAt),
            ]
        }
        let next = list.next.map { address("/runs", ["prefix": self["prefix"], "after": $0]) }
        let jobs = list.runs.reduce(0) { $0 + $1.jobs }
        return WebPage(
            title: "Runs", menu: "/runs", refresh: jobs > Self.smallRunJobs ? 30 : 5,
            content: """
                <header><h1>Runs</h1><form action='/runs'><input type='search' name='prefix' value='\(self["prefix"])' \
                aria-label='Name starts with' placeholder='Name starts with'></form></header>
                <section aria-label='Runs'>\(table)\
                \(with: next, { "<footer><a class='button' rel='next' href='\($0)'>More</a></footer>" })</section>
                """)
    }

    func runPage() async throws -> WebPage {
        var request = ShowRun(self["name"])
        request.isForPage = true
        let answer = try await request.perform(in: operations)
        let run = answer.run
        let actions = try await store.actions(on: run.name, atMost: Self.rowsMax).filter { $0.targetKind == .run }
        var picture: HTML = ""
        if let details = answer.details, !details.jobs.isEmpty {
            let first: Int? = try number("from", 0...1_000_000)
            let sections = try await RunPicture(details).sections(unfolding: self["unfold"], from: first, store)
            let cut: HTML =
                "This run is too large to draw whole. You see \(details.jobs.count) of its jobs, and edges can be missing."
            picture = "\(if: !details.isWhole, HTML.notice(.note, cut))\(sections)"
        }
        let cancellation: HTML? = run.cancellation.map {
            .notice(
                .note, "<b>Cancelled \(HTML.time($0.at))\(if: $0.all, ", with its clean-up")</b> \($0.reason, max: 500)"
            )
        }
        var cause: HTML = ""
        if !answer.failures.isEmpty {
            cause = .section("Failures", failures(of: answer))
        } else if let job = answer.details?.jobs.first(where: { $0.state == "blocked" }) {
            cause = .notice(.warning, "The job \(HTML.link(to: job.identity)) is blocked. Its page names the cause.")
        }
        return WebPage(
            title: PrintableText.escaped(run.name), menu: "/runs",
            refresh: run.jobs > Self.smallRunJobs ? 30 : run.finishedAt == nil ? 2 : 10,
            content: """
                <header><h1>\(run.name, max: 1_200) \(HTML.state(run.state))</h1><div>\(buttons(of: run))</div></header>
                \(cancellation ?? "")\(progress(of: run, answer.details?.jobs ?? []))
                \(cause)
                \(picture)
                \(if: isOperator && Self.canRetry(run), repeatForm(of: run))\(activity(actions))
                """)
    }

    /// A drawing, because the pages' security policy allows no widths in styles.
    private static func bar(_ run: RunView) -> HTML {
        var start = 0
        let parts = run.parts.map { part -> HTML in
            defer { start += part.count }
            let tone = Tone(state: part.state).rawValue
            return "<rect class='\(tone)' x='\(String(start))' width='\(String(part.count))' height='1'></rect>"
        }
        return """
            <svg class='bar' aria-hidden='true' viewBox='0 0 \(String(max(1, run.jobs))) 1' preserveAspectRatio='none'>\
            \(for: parts, { $0 })</svg>
            """
    }

    private func progress(of run: RunView, _ jobs: [RunJob]) -> HTML {
        let counts: [HTML] = run.parts.map { .badge("\(Format.count($0.count)) \($0.state)", Tone(state: $0.state)) }
        var times: HTML = "\(with: run.startedAt, { "Started \(HTML.time($0))." })"
        if run.finishedAt != nil, let start = jobs.first?.created, let end = jobs.compactMap(\.finished).max() {
            times = "\(times) Took \(Format.time(end - start))."
        }
        return .section(
            "Progress", aside: "\(run.progress)",
            """
            \(Self.bar(run))<p class='counts'>\(for: counts, { $0 })</p>
            <p class='hint'>\(times)</p>
            """)
    }

    private func failures(of answer: ShowRun.Answer) -> HTML {
        let table = HTML.table(["Job", "State", "Error", "Remedy"], answer.failures, bytesMax: 20_000) { failure in
            let link = failure.state == "dead-lettered" ? "/failures" : address("/job", ["id": failure.job])
            return [
                "<a href='\(link)'>\(failure.job, max: 120)</a>", .state(failure.state),
                "\(failure.code ?? "", max: 100)<small>\(content(failure.message ?? "", of: failure.type, max: 300))</small>",
                "\(failure.remedy, max: 1_000)",
            ]
        }
        return "\(table)\(if: answer.furtherFailures > 0, "<p class='hint'>And \(answer.furtherFailures) more.</p>")"
    }

    // MARK: Actions

    private static func canRetry(_ run: RunView) -> Bool {
        run.cancellation != nil || run.counts["discarded"] != nil || run.counts["cancelled"] != nil
            || run.counts["indeterminate"] != nil
    }

    private func repeatForm(of run: RunView) -> HTML {
        let input: HTML =
            "<label>One SUBSYSTEM/KEY on each line<textarea name='repeat' rows='2' required></textarea></label>"
        let form = button("Retry and repeat", "retry run", ["run": run.name], inputs: input)
        return "<details class='stacked'><summary>Repeat jobs that have ended</summary>\(form)</details>"
    }

    private func buttons(of run: RunView) -> HTML {
        let name = ["run": run.name]
        let isOpen = run.finishedAt == nil && run.jobs > 0
        var cancel: HTML = ""
        if isOpen, run.cancellation == nil {
            cancel = button("Cancel run", "cancel run", name)
        } else if isOpen, run.cancellation?.all == false {
            cancel = button("Cancel clean-up too", "cancel run", ["run": run.name, "all": "yes"])
        }
        return "\(cancel)\(if: Self.canRetry(run), button("Retry", "retry run", name, isPrimary: true))"
    }

    func cancelRun() -> Action {
        let all = self["all"] == "yes"
        return Action(
            CancelRun(self["run"], reason: "cancelled by \(user.name)", all: all),
            in: operations,
            question: all
                ? "Cancel the clean-up jobs of this run too?"
                : "Cancel the jobs of this run, also those that arrive later? Its clean-up jobs still run.")
    }

    func retryRun() async throws -> Action {
        let jobs = self["repeat"].split(whereSeparator: \.isNewline).map { String($0) }
        let request = PlanRunRetry(self["run"], repeating: jobs)
        return Action(
            RetryRun(request, confirm: true), in: operations,
            question: try await asking("Retry this run?", with: request))
    }
}

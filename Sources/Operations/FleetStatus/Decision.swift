import FleetModel
import FleetOperator
import FleetStore
import StepsCapability

/// Something that goes on only when a person decides. The pages show it with a button for each choice.
package struct Decision: Sendable, Equatable {
    /// A field that the person fills in.
    package struct Input: Sendable, Equatable {
        package let name, label: String
        package let isRequired: Bool

        package static let answer = Input(name: "text", label: "Your answer", isRequired: true)
        static let result = Input(name: "output", label: "Result as JSON", isRequired: false)
    }

    package struct Choice: Sendable, Equatable {
        /// `verb` is an action of the pages, and `fields` its form.
        package let title, verb: String
        package let fields: [String: String]
        package let input: Input?

        package init(_ title: String, _ verb: String, _ fields: [String: String], input: Input? = nil) {
            (self.title, self.verb, self.fields, self.input) = (title, verb, fields, input)
        }
    }

    package let title: String
    package let link: Alarm.Link
    /// A few words that everybody can see.
    package let facts: String
    /// An error or a question. It comes from a job of this type or subsystem, and so can be hidden.
    package let text, type: String
    /// In ISO 8601.
    package let since: String?
    package let choices: [Choice]

    package init(
        _ title: String, link: Alarm.Link, facts: String, text: String, of type: String, since: String?,
        choices: [Choice]
    ) {
        (self.title, self.link, self.facts, self.text, self.type) = (title, link, facts, text, type)
        (self.since, self.choices) = (since, choices)
    }
}

/// The rules for what waits for an operator. A job that blocks several things is only in the first alarm that applies.
extension Rules {
    func decisions() {
        guard let ledger else { return }
        let all = ledger.overview.undecided
        let (indeterminate, failed) = (all.filter(\.isIndeterminate), all.filter { !$0.isIndeterminate })
        let overview = ledger.overview
        let (stuck, stopped) = (indeterminate.filter(\.isWindingDown), indeterminate.filter(\.isStoppedByDeploy))
        let interrupted = indeterminate.filter { !$0.isWindingDown && !$0.isStoppedByDeploy }
        let others = overview.indeterminateJobs - overview.undoStuckJobs - overview.deployStoppedJobs
        report(undoStuck: stuck, count: max(stuck.count, overview.undoStuckJobs))
        report(stoppedByDeploy: stopped, count: max(stopped.count, overview.deployStoppedJobs))
        report(indeterminate: interrupted, count: max(interrupted.count, others))
        if let slow = overview.slowEndings { report(slowEndings: slow) }
        for backlog in ledger.backlogs {
            let name = backlog.subsystem.name
            let heads = all.filter { $0.blocksGroup && $0.identity.subsystem == name }
            let count = backlog.blockedGroups - heads.count(where: \.isIndeterminate)
            report(blockingGroups: heads.filter { !$0.isIndeterminate }, of: name, count: count)
        }
        let (upstream, blocked) = (failed.filter { !$0.blocksGroup }, ledger.overview.blockedJobs)
        // Otherwise all blocked jobs wait for the decisions above.
        if !upstream.isEmpty || blocked > 0 && (all.isEmpty || blocked >= FleetStore.countMax) {
            report(blockingJobs: upstream, blocked: blocked)
        }
    }

    private func report(undoStuck jobs: [UndecidedJob], count: Int) {
        guard let first = jobs.first else { return }
        let cause = first.obstacle.map { ": \($0.text)" } ?? ""
        let blocks = first.blocks.map { " It blocks \($0)." } ?? ""
        add(
            .warning,
            count == 1
                ? "\(first.identity) cannot undo its steps\(cause).\(blocks)"
                : "\(Format.capped(count)) jobs cannot undo their steps, among them \(Self.names(of: jobs)).",
            "try the undo again, or undo the step by hand",
            command: "see \(shell: "gaia job explain \(first.identity)")",
            link: count == 1 ? first.link : .init("Show the jobs", "/jobs", ["state": "indeterminate"]),
            decisions: jobs.map(\.decision))
    }

    /// There are many causes, such as a pause, a group or a child that does not stop. `gaia job explain` tells them apart.
    private func report(slowEndings slow: SlowEndings) {
        let activity = slow.isUndoing ? "winding down" : "waiting for its children"
        let oldest = "has been \(activity) for \(Format.span(slow.seconds))."
        add(
            .warning,
            slow.jobs == 1
                ? "\(slow.oldest) \(oldest)"
                : "\(Format.capped(slow.jobs)) jobs are slow to end. The oldest, \(slow.oldest), \(oldest)",
            "find out what it waits for", command: "see \(shell: "gaia job explain \(slow.oldest)")",
            link: .job(slow.oldest.description))
    }

    private func report(stoppedByDeploy jobs: [UndecidedJob], count: Int) {
        guard let first = jobs.first else { return }
        let cause = first.obstacle.map { ": \($0.text)" } ?? ""
        let blocks = first.blocks.map { " It blocks \($0)." } ?? ""
        add(
            .warning,
            count == 1
                ? "A deploy has stopped \(first.identity)\(cause).\(blocks)"
                : "A deploy has stopped \(Format.capped(count)) jobs, among them \(Self.names(of: jobs)): their handlers do not fit their recorded steps.",
            "declare the change in the handler or deploy the old code, and retry",
            command: "see \(shell: "gaia job explain \(first.identity)")",
            link: count == 1
                ? first.link : .init("Show the jobs", "/jobs", ["state": "indeterminate", "error": first.code ?? ""]),
            decisions: jobs.map(\.decision))
    }

    private static func names(of jobs: [UndecidedJob]) -> String {
        jobs.prefix(3).map(\.identity.description).joined(separator: ", ")
    }

    private func report(indeterminate jobs: [UndecidedJob], count: Int) {
        guard let first = jobs.first else { return }
        let blocks = first.blocks.map { " It blocks \($0)." } ?? ""
        add(
            .warning,
            count == 1
                ? "\(first.identity) is indeterminate.\(blocks)" : "\(Format.capped(count)) jobs are indeterminate.",
            "find out whether \(count == 1 ? "it" : "each") took effect, then resolve or retry it",
            command: "see \(shell: "gaia job explain \(first.identity)")",
            link: count == 1 ? first.link : .init("Show the jobs", "/jobs", ["state": "indeterminate"]),
            decisions: jobs.map(\.decision))
    }

    private func report(blockingGroups jobs: [UndecidedJob], of name: String, count: Int) {
        guard count > 0 else { return }
        let example = jobs.first?.identity.description ?? "its first job"
        add(
            .warning,
            count == 1
                ? "A group of \(name) is blocked, because \(example) has not succeeded."
                : "\(Format.capped(count)) groups of \(name) are blocked, because their first jobs have not succeeded.",
            "retry or skip", command: "see \(shell: "gaia backlog list \(name)")",
            link: .init("Show the backlog", "/backlog"),
            summary: .init(
                "Groups of # subsystems are blocked, because their first jobs have not succeeded",
                "\(name) (\(Format.capped(count)))", command: "see gaia backlog list"),
            decisions: jobs.map(\.decision))
    }

    private func report(blockingJobs jobs: [UndecidedJob], blocked: Int) {
        // A run needs one decision, however many of its jobs have failed.
        var runs: Set<String> = []
        let shown = jobs.filter { job in job.blockedRun.map { runs.insert($0).inserted } ?? true }
        var what = blocked == 1 ? "1 job is" : "\(Format.capped(blocked)) jobs are"
        if runs.count == shown.count, !runs.isEmpty {
            what = runs.count == 1 ? "The run \(runs.joined()) is" : "The runs \(Format.list(Array(runs))) are"
        }
        let names = jobs.isEmpty ? "an upstream job" : Format.list(jobs.map(\.identity.description))
        var command = "see gaia job list --state blocked"
        if let first = jobs.first {
            command =
                first.type == nil ? "see gaia dead list" : "to see why: \(shell: "gaia job explain \(first.identity)")"
        }
        add(
            .warning, "\(what) blocked, because \(names) \(jobs.count > 1 ? "have" : "has") not succeeded.",
            command: command, link: .init("Show blocked jobs", "/jobs", ["state": "blocked"]),
            decisions: shown.map(\.decision))
    }
}

extension UndecidedJob {
    fileprivate var isIndeterminate: Bool { state == JobState.indeterminate.rawValue }
    fileprivate var isStoppedByDeploy: Bool { !isWindingDown && (code == "step.skipped" || code == "step.undecodable") }
    fileprivate var obstacle: StepObstacle? {
        guard isIndeterminate else { return nil }
        return StepObstacle(code: code, step: step, startedSteps: startedSteps, isWindingDown: isWindingDown)
    }
    fileprivate var link: Alarm.Link { type == nil ? .messages : .job(identity.description) }

    fileprivate var blocks: String? {
        let jobs: String? = blockedRun.map { "the run \($0)" } ?? (blocksJobs ? "other jobs" : nil)
        let parts: [String] = [blocksGroup ? "its group" : nil, jobs].compactMap { $0 }
        return parts.isEmpty ? nil : parts.joined(separator: " and ")
    }

    fileprivate var decision: Decision {
        let place: String? = obstacle?.text ?? startedSteps.first.map { "in the step \($0)" }
        let facts: [String?] = [type ?? state, place, blocks.map { "blocks \($0)" }]
        return Decision(
            identity.description, link: link, facts: facts.compactMap { $0 }.joined(separator: " · "),
            text: message ?? "",
            of: type ?? identity.subsystem, since: since, choices: choices)
    }

    /// A form names the fencing token, so that it does nothing if the job has run again since.
    private var choices: [Decision.Choice] {
        guard let token else { return [] }
        let job = ["id": identity.description, "token": String(token)]
        func adding(_ fields: [String: String?]) -> [String: String] {
            job.merging(fields.compactMapValues { $0 }) { $1 }
        }
        if let obstacle { return obstacle.choices(for: job) }
        if isIndeterminate {
            let succeeded = adding(["decision": "succeeded", "step": startedSteps.first])
            let result: Decision.Input? = startedSteps.isEmpty ? nil : Decision.Input.result
            return [
                .init("It took effect", "resolve", succeeded, input: result),
                .init("Retry", "retry", adding(["repeat": startedSteps.joined(separator: "/")])),
                .init("Discard", "resolve", adding(["decision": "discarded"])),
            ]
        }
        if blocksGroup { return [.init("Retry", "retry", job), .init("Skip", "skip", job)] }
        guard let run = blockedRun else { return [.init("Retry", "retry", job), .init("Drop", "drop", job)] }
        return [.init("Retry run", "retry run", ["run": run]), .init("Cancel run", "cancel run", ["run": run])]
    }
}

import FleetJobs

/// The steps of one job in memory, with the rules and the messages of `gaia.write_step`. Its time passes only when it is skipped.
package struct InMemorySteps: Sendable {
    struct Step {
        let name: String
        let kind: StepKind
        let number: Int
        var answer: StepAnswer
        var token: Int64
        var awaitedBy: Int64?
        var signal: String?
        var child: Job?
        var hasChildRun = false
        /// When it ends without a signal, and how.
        var end: (at: Duration, answer: StepAnswer)?
        /// When its wait was over, and the signal that it has read.
        var over: (at: Duration, signal: ScriptEntry?)?
        var undo: StepUndo?
        var within: String?
        var isRepeatable = true
        var isInDoubt = false
        var failures = 0
        var failedBy: Int64?
        /// Of a group: its chosen branch, and the steps that it has withdrawn.
        var choice: (branch: Int, withdrawn: [String])?

        var isFinished: Bool {
            switch answer {
            case .succeeded, .unstorable, .failed, .timedOut: true
            default: false
            }
        }

        var output: String? { if case .succeeded(let output) = answer { output } else { nil } }

        /// Whether it may have had its effect, although it has no result.
        var isUncertain: Bool { isInDoubt || answer == .running || answer == .started }
    }

    let job: Job
    /// The jobs that wait for this one.
    let callers: [Job]
    private let isRepeatable: Bool
    private let attemptsMax: Int
    var script: [ScriptEntry]
    private(set) var steps: [ExactText: Step] = [:]
    private var runs: [ExactText: Int] = [:]
    private var (count, bytes) = (0, 0)
    private let crashes: Crashes
    /// The token that owns the job. It rises with each crash, which fences the attempt.
    package var token: Int64 = 1
    /// The time that was skipped so far.
    var now = Duration.zero
    /// The last attempt that has ended a step or a wait.
    private(set) var stepEndedBy: Int64?
    /// The last attempt that has resumed a group.
    private var resumedBy: Int64?
    /// Whether the script has cancelled the job at one of its steps.
    var isCancelled = false
    /// Whether the script has let the job's deadline pass.
    var isOverdue = false
    /// The time of day at which the job has started, in milliseconds since 1970. The skipped time counts from there.
    var start = WallClock.milliseconds

    package init(
        _ job: Job, isRepeatable: Bool, attemptsMax: Int = RetryPolicy().attemptsMax, crashes: Crashes = .never,
        script: [ScriptEntry] = [], callers: [Job] = []
    ) {
        self.attemptsMax = attemptsMax
        (self.job, self.isRepeatable, self.crashes, self.script, self.callers) = (
            job, isRepeatable, crashes, script, callers
        )
    }

    var ordered: [Step] { steps.values.sorted { $0.number < $1.number } }

    var reports: [StepReport] {
        ordered.map { step in
            let state: StepReport.State =
                switch step.answer {
                case .succeeded: isUndone(step) ? .undone : .succeeded
                case .unstorable: isUndone(step) ? .undone : .unstorable
                case .started, .running: .started
                case .retrying, .again: .retrying
                case .failed: .failed
                case .timedOut: .timedOut
                case .withdrawn, .skipped: .withdrawn
                default: .waiting
                }
            return StepReport(
                name: step.name, state: state, output: step.output.map(RawJSON.init(unchecked:)),
                runs: runs[step.name, default: 0], child: step.child)
        }
    }

    package var recorded: [[UInt8]: RecordedStep] {
        steps.values.reduce(into: [:]) { rows, step in
            rows[Array(step.name.utf8)] = RecordedStep(
                kind: step.kind, answer: step.answer, number: step.number, undo: step.undo, isGuarded: isGuarded(step),
                branch: step.choice?.branch, within: step.within)
        }
    }

    /// As `gaia.is_guarded`. In a test the code does not change, but the names of its steps can, for example with a random part.
    private func isGuarded(_ step: Step) -> Bool {
        if StepUndo.step(undoneBy: step.name) != nil || isUndone(step) || step.choice != nil { return false }
        let outer = sequence(first: step) { $0.within.flatMap { steps[$0] } }.dropFirst().prefix(steps.count)
        if outer.contains(where: \.isFinished) { return false }
        switch step.answer {
        case .withdrawn, .again, .skipped: return false
        case .waiting: return step.kind != .sleep || step.end.map { $0.at > now } ?? true
        case .succeeded, .unstorable: return step.undo != nil || !step.isRepeatable
        default: return step.undo != nil && step.isUncertain
        }
    }

    // MARK: An attempt

    package mutating func write(
        _ write: StepWrite, step name: String, options: StepOptions = StepOptions(), token: Int64
    )
        throws -> StepAnswer
    {
        let (write, options) = write.limited(to: DefaultLimits.outputBytes, options)
        let endsBody = write.verb == "record" || write.verb == "fail"
        if endsBody { runs[name, default: 0] += 1 }
        guard token == self.token else { return .stale }
        if write == .declare || write == .skip { return change(name, write, undo: options.undo) }
        if let flaw = flaw(in: write, step: name) { return .invalid(flaw) }
        if write == .resume { return resume(name) }
        if let step = steps[name], step.isFinished || step.answer == .withdrawn {
            if case .record(let output, _) = write, let first = step.output, step.token == token, first != output {
                return .repeated(output: first)
            }
            return step.answer
        }
        if endsBody, takeInterruption(.during, of: name) { return crash() }
        var step = steps[name] ?? Step(name: name, kind: write.kind, number: count + 1, answer: .waiting, token: token)
        (step.undo, step.within) = (options.undo ?? step.undo, options.within ?? step.within)
        switch write {
        case .forget:
            step.answer = .again
            steps[name] = step.failures > 0 || step.isInDoubt ? step : nil
            return .forgotten
        case .record(let output, _):
            if crashes == .beforeEachRecord, runs[name] == 1 { return crash() }
            let reason = options.outputError ?? flaw(inResult: output, step: name)
            step.answer = reason.map { StepAnswer.unstorable(reason: $0) } ?? .succeeded(output: output)
            step.isInDoubt = false
        case .start:
            if step.failedBy == token { return step.answer }
            step.isInDoubt = step.isInDoubt || step.answer == .running && step.token != token
            step.isRepeatable = options.isRepeatable && isRepeatable
            step.answer = step.isRepeatable ? .running : .started
        case .fail(let failure):
            if step.failedBy == token { return step.answer }
            fail(&step, with: failure, options)
        case .sleep(let time): step.end = step.end ?? (now + time, .succeeded(output: "null"))
        case .sleepUntil(let time): step.end = step.end ?? (.milliseconds(time - start), .succeeded(output: "null"))
        case .signal(let signal, let time):
            if steps[name] == nil { step.end = time.map { (now + $0, .timedOut) } }
            step.signal = signal
        case .call(let document):
            let child = try step.child ?? self.child(document, step: name)
            if let flaw = flaw(inChild: child) { return .invalid("the step '\(name)' cannot call its job: \(flaw)") }
            step.child = child
        case .stop(let branch, let names): choose(branch, withdrawing: names, in: &step)
        case .first(let names):
            guard let winner = winner(among: names) else { return .waiting }
            let losers = names.indices.filter { $0 != winner }.map { names[$0] }
            for loser in losers { reopen(loser) }
            choose(winner, withdrawing: losers, in: &step)
        case .declare, .skip, .resume: break
        }
        (step.token, count) = (token, max(count, step.number))
        if [.sleep, .signal, .call].contains(step.kind) {
            step.answer = .waiting
            steps[name] = step
            if takeInterruption(.during, of: name) { return crash() }
            endWait(&step)
        }
        step.awaitedBy = step.answer == .waiting ? token : nil
        if step.kind != .sleep { bytes += step.output?.utf8.count ?? 0 }
        steps[name] = step
        if write.ends(with: step.answer) {
            stepEndedBy = token
        } else {
            guard case .fail = write, case .failed = step.answer else { return step.answer }
        }
        return takeInterruption(.after, of: name) || crashes == .afterEachStep ? crash() : step.answer
    }

    /// As `gaia.failed_step`.
    private func fail(_ step: inout Step, with failure: JobFailure, _ options: StepOptions) {
        let hadNoEffect = options.hadNoEffect && failure.kind != .unsafe
        (step.failures, step.failedBy) = (step.failures + 1, token)
        step.isInDoubt = !hadNoEffect || step.isInDoubt && failure.kind != .permanent
        step.answer =
            if failure.kind == .unsafe || !hadNoEffect && !(step.isRepeatable && isRepeatable) {
                .started
            } else if failure.kind == .permanent || step.failures >= options.attemptsMax ?? attemptsMax {
                .failed(error: StepWrite.fail(failure).value ?? "{}")
            } else {
                .retrying(failures: step.failures)
            }
    }

    private mutating func change(_ name: String, _ write: StepWrite, undo: StepUndo?) -> StepAnswer {
        if write == .declare {
            steps[name]?.undo = undo
        } else if steps[name]?.isFinished == false {
            steps[name]?.answer = .skipped
        }
        return steps[name]?.answer ?? .skipped
    }

    // MARK: Groups

    private mutating func choose(_ branch: Int, withdrawing names: [String], in group: inout Step) {
        withdraw(names)
        group.choice = (branch, names)
        group.answer = .succeeded(output: #"{"branch":\#(branch)}"#)
    }

    private mutating func resume(_ group: String) -> StepAnswer {
        for name in steps[group]?.choice?.withdrawn ?? [] where steps[name]?.answer == .withdrawn {
            steps[name]?.answer = .again
        }
        (steps[group], resumedBy) = (nil, token)
        return .waiting
    }

    private func winner(among names: [String]) -> Int? {
        names.indices.compactMap { index in steps[names[index]]?.over.map { ($0.at, index) } }.min { $0 < $1 }?.1
    }

    /// Makes a wait that has lost look as if it had never been over. A call that has succeeded has had its effect, so it stays.
    private mutating func reopen(_ name: String) {
        guard var step = steps[name], step.kind != .call || !step.answer.isDone else { return }
        if let signal = step.over?.signal { script.insert(signal, at: 0) }
        (step.answer, step.over) = (.waiting, nil)
        steps[name] = step
    }

    /// Children stop at once here. One that has succeeded by now stays so.
    mutating func withdraw(_ names: [String]) {
        for name in names {
            guard var step = steps[name], !step.isFinished, step.answer != .started else { continue }
            if step.kind == .call { endWait(&step) }
            (step.isInDoubt, step.awaitedBy) = (step.isUncertain, nil)
            if !step.answer.isDone { step.answer = .withdrawn }
            steps[name] = step
        }
    }

    // MARK: Waits

    private mutating func crash() -> StepAnswer {
        token += 1
        return .stale
    }

    private mutating func endWait(_ step: inout Step) {
        if let signal = nextSignal(for: step), signal.at <= min(now, step.end?.at ?? now) {
            step.answer = .succeeded(output: signal.payload)
            step.over = (signal.at, script.remove(at: signal.index))
        } else if let end = step.end, end.at <= now {
            (step.answer, step.over) = (end.answer, (end.at, nil))
        }
    }

    private func nextSignal(for step: Step) -> (at: Duration, index: Int, payload: String)? {
        guard let name = step.signal.map({ ExactText($0) }) else { return nil }
        return script.enumerated().compactMap { index, entry -> (at: Duration, index: Int, payload: String)? in
            guard ExactText(entry.name) == name, case .signal(let payload, let at) = entry.content else { return nil }
            return (at, index, payload)
        }.min { ($0.at, $0.index) < ($1.at, $1.index) }
    }

    /// As `gaia.flaw_in_result`.
    private func flaw(inResult output: String, step name: String) -> String? {
        let isFavoured = steps[name] != nil || StepUndo.step(undoneBy: name) != nil
        guard output != "null", bytes + output.utf8.count > StepLimit.totalBytes * (isFavoured ? 2 : 1) else {
            return nil
        }
        return
            "it exceeds the limit of \(StepLimit.totalBytes) bytes for the results of a job; store them elsewhere, and return references"
    }

    private func flaw(in write: StepWrite, step name: String) -> String? {
        if let flaw = StepLimit.flaw(inName: name) { return flaw }
        var time = Duration.zero
        switch write {
        case .sleep(let span): time = span
        case .sleepUntil(let end):
            if steps[name]?.isFinished != true, Duration.milliseconds(end - start) - now > .days(3_660) {
                return "the step '\(name)' needs a time that is at most 10 years from now"
            }
        case .signal(let signal, let span):
            if let flaw = StepLimit.flaw(inName: signal) { return flaw }
            time = span ?? .zero
        case .record, .start, .forget, .fail, .call, .declare, .skip, .stop, .resume, .first: break
        }
        let step = steps[ExactText(name)]
        let flaw: String? =
            if let step, step.kind != write.kind {
                "was recorded as a \(step.kind), and is a \(write.kind) now; give it another name"
            } else if step?.isFinished == true {
                nil
            } else if case .forget = write {
                nil
            } else if write.kind != .step, write.kind != .all, !isRepeatable {
                "cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead"
            } else if time < .zero || time > .days(3_660) {
                "needs a time from 0 to 10 years"
            } else if step != nil {
                nil
            } else if count >= StepLimit.steps {
                "is one more than the limit of \(StepLimit.steps) steps for a job; go on in a new job"
            } else if write.verb != "record", bytes > StepLimit.totalBytes {
                "exceeds the limit of \(StepLimit.totalBytes) bytes for the results of a job; store them elsewhere, and return references"
            } else {
                nil
            }
        return flaw.map { "the step '\(name)' \($0)" }
    }

    private func child(_ document: String, step name: String) throws -> Job {
        let members = try RawJSON(document)
        let hasKey = members["key"] != nil
        var child = try JobDocument(Array((hasKey ? document : #"{"key":"child","# + document.dropFirst()).utf8)).job
        if !hasKey {
            child.key = "call/\(job.identity)/\(name)"
            if child.key.utf8.count > 200 { child.key = "call/\(name.prefix(30))~\(callers.count)-\(count)" }
        }
        (child.subject, child.run) = (child.subject ?? job.subject, child.run ?? job.run)
        if members["priority"] == nil { child.priority = job.priority }
        return child
    }

    private func flaw(inChild child: Job) -> String? {
        let waiting = callers + [job]
        return if waiting.contains(where: { $0.identity == child.identity }) {
            "\(child.identity) is this job or waits for it; call a job with another key"
        } else if child.type == job.type,
            RawJSON.areSame(
                String(decoding: child.payload, as: UTF8.self), String(decoding: job.payload, as: UTF8.self))
        {
            "the job calls itself, with the same type and payload, so it would never end; call another job, or use a loop of steps"
        } else if let group = child.group?.name,
            waiting.contains(where: { $0.type.subsystem == child.type.subsystem && $0.group?.name == group })
        {
            "the child is in the group of a job that waits for it, so it could never start; use another group"
        } else if child.group?.debounce != nil {
            "a called job cannot have a debounce; remove it, or enqueue the job"
        } else if waiting.count > StepLimit.callDepth {
            "calls are nested more than \(StepLimit.callDepth) deep; enqueue the next job instead"
        } else {
            nil
        }
    }

    // MARK: Between attempts

    /// The calls that the attempt waits for and whose children have not run, with the answer of the script if it has one.
    /// `type` is the job type that this answer is meant for.
    var openCalls: [(name: String, child: Job, answer: StepAnswer?, type: JobType?)] {
        ordered.compactMap { step in
            guard let child = step.child, step.awaitedBy == token, !step.hasChildRun else { return nil }
            for entry in script where ExactText(entry.name) == ExactText(step.name) {
                if case .answer(let answer, let type) = entry.content { return (step.name, child, answer, type) }
            }
            return (step.name, child, nil, nil)
        }
    }

    /// - Parameter answer: nil if the child is indeterminate, or waits for ever.
    mutating func endCall(_ name: String, at time: Duration, with answer: StepAnswer?) {
        steps[ExactText(name)]?.hasChildRun = true
        steps[ExactText(name)]?.end = answer.map { (time, $0) }
    }

    /// When the first wait of the attempt is over; nil if none ever is.
    var due: Duration? {
        if resumedBy == token { return now }
        return steps.values.filter { $0.awaitedBy == token }.flatMap { [$0.end?.at, nextSignal(for: $0)?.at] }
            .compactMap(\.self).min().map { max($0, now) }
    }

    /// The first step that has begun and has no result.
    var started: String? { ordered.first { $0.answer == .started }?.name }

    /// Applies the script's decisions about such steps, each once. Returns whether the job can go on.
    mutating func resolve() -> Bool {
        guard started != nil else { return false }
        while let name = started { if !resolve(name) { return false } }
        return true
    }

    /// Returns false if the script has no decision about this step.
    mutating func resolve(_ name: String) -> Bool {
        for (index, entry) in zip(script.indices, script) where ExactText(entry.name) == ExactText(name) {
            guard case .resolution(let output) = entry.content, var step = steps[name] else { continue }
            (step.answer, step.isInDoubt, step.failures) = (output.map { .succeeded(output: $0) } ?? .again, false, 0)
            steps[name] = step
            script.remove(at: index)
            return true
        }
        return false
    }
}

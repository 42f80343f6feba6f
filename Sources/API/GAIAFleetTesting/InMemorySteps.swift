import FleetModel

/// The steps of one job in memory, with the rules and the messages of `gaia.write_step`. Its time passes only when it is skipped.
package struct InMemorySteps: Sendable {
    private struct Step {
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

        var isFinished: Bool { answer != .started && answer != .waiting }
    }

    let job: Job
    /// The jobs that wait for this one.
    let callers: [Job]
    private let isRepeatable: Bool
    private var script: [ScriptEntry]
    private var steps: [ExactText: Step] = [:]
    private var runs: [ExactText: Int] = [:]
    private var (count, bytes) = (0, 0)
    private let crashes: Crashes
    /// The token that owns the job. It rises with each crash, which fences the attempt.
    package var token: Int64 = 1
    /// The time that was skipped so far.
    var now = Duration.zero
    /// The last attempt that has ended a step or a wait.
    private(set) var stepEndedBy: Int64?

    package init(
        _ job: Job, isRepeatable: Bool, crashes: Crashes = .never, script: [ScriptEntry] = [], callers: [Job] = []
    ) {
        (self.job, self.isRepeatable, self.crashes, self.script, self.callers) = (
            job, isRepeatable, crashes, script, callers
        )
    }

    private var ordered: [Step] { steps.values.sorted { $0.number < $1.number } }

    var recorded: [StepReport] {
        ordered.map { step in
            let (state, output): (StepReport.State, String?) =
                switch step.answer {
                case .succeeded(let output): (.succeeded, output)
                case .started: (.started, nil)
                case .failed: (.failed, nil)
                case .timedOut: (.timedOut, nil)
                default: (.waiting, nil)
                }
            return StepReport(
                name: step.name, state: state, output: output.map(RawJSON.init(unchecked:)),
                runs: runs[ExactText(step.name), default: 0], child: step.child)
        }
    }

    package var finished: [[UInt8]: (kind: StepKind, answer: StepAnswer)] {
        Dictionary(
            uniqueKeysWithValues: steps.values.filter(\.isFinished).map { (Array($0.name.utf8), ($0.kind, $0.answer)) })
    }

    // MARK: An attempt

    package mutating func write(_ write: StepWrite, step name: String, token: Int64) throws -> StepAnswer {
        let key = ExactText(name)
        if case .record = write { runs[key, default: 0] += 1 }
        guard token == self.token else { return .stale }
        if case .fail = write, let step = steps[key] { return step.answer }
        if let flaw = flaw(in: write, step: name) { return .invalid(flaw) }
        if let step = steps[key], step.kind == .step {
            // The next use of its name replaces a caught error.
            if case .failed = step.answer { steps[key] = nil }
        }
        if let step = steps[key], step.isFinished {
            if case .record(let output, _) = write, case .succeeded(let first) = step.answer, step.token == token,
                first != output
            {
                return .repeated(output: first)
            }
            return step.answer
        }
        var step = steps[key] ?? Step(name: name, kind: write.kind, number: count + 1, answer: .waiting, token: token)
        switch write {
        case .forget:
            steps[key] = nil
            return .forgotten
        case .record(let output, _):
            if crashes == .beforeEachRecord, runs[key] == 1 { return crash() }
            step.answer = .succeeded(output: output)
        case .start: step.answer = .started
        case .fail(let error): step.answer = .failed(error: error)
        case .sleep(let time): step.end = step.end ?? (now + time, .succeeded(output: "null"))
        case .signal(let signal, let time):
            if steps[key] == nil { step.end = time.map { (now + $0, .timedOut) } }
            step.signal = signal
        case .call(let document):
            let child = try step.child ?? self.child(document, step: name)
            if let flaw = flaw(inChild: child) { return .invalid("the step '\(name)' cannot call its job: \(flaw)") }
            step.child = child
        }
        if step.answer == .waiting { endWait(&step) }
        step.awaitedBy = step.answer == .waiting ? token : nil
        if case .succeeded(let output) = step.answer, step.kind != .sleep { bytes += output.utf8.count }
        count = max(count, step.number)
        steps[key] = step
        guard write.ends(with: step.answer) else { return step.answer }
        stepEndedBy = token
        return crashes == .afterEachStep ? crash() : step.answer
    }

    private mutating func crash() -> StepAnswer {
        token += 1
        return .stale
    }

    private mutating func endWait(_ step: inout Step) {
        if let signal = nextSignal(for: step), signal.at <= min(now, step.end?.at ?? now) {
            step.answer = .succeeded(output: signal.payload)
            script.remove(at: signal.index)
        } else if let end = step.end, end.at <= now {
            step.answer = end.answer
        }
    }

    private func nextSignal(for step: Step) -> (at: Duration, index: Int, payload: String)? {
        guard let name = step.signal.map({ ExactText($0) }) else { return nil }
        return script.enumerated().compactMap { index, entry -> (at: Duration, index: Int, payload: String)? in
            guard ExactText(entry.name) == name, case .signal(let payload, let at) = entry.content else { return nil }
            return (at, index, payload)
        }.min { ($0.at, $0.index) < ($1.at, $1.index) }
    }

    private func flaw(in write: StepWrite, step name: String) -> String? {
        if let flaw = write.flaw(step: name, outputBytesMax: SharedSettings().outputBytesMax) { return flaw }
        var time = Duration.zero
        switch write {
        case .sleep(let span): time = span
        case .signal(let signal, let span):
            if let flaw = StepLimit.flaw(inName: signal) { return flaw }
            time = span ?? .zero
        case .record, .start, .forget, .fail, .call: break
        }
        let step = steps[ExactText(name)]
        let flaw: String? =
            if let step, step.kind != write.kind {
                "was recorded as a \(step.kind), and is a \(write.kind) now; give it another name"
            } else if step?.isFinished == true {
                nil
            } else if case .forget = write {
                nil
            } else if write.kind != .step, !isRepeatable {
                "cannot wait, because the job is not repeatable and would start again; make the job repeatable, and mark single steps instead"
            } else if time < .zero || time > .days(3_660) {
                "needs a time from 0 to 10 years"
            } else if step != nil {
                nil
            } else if count >= StepLimit.steps {
                "is one more than the limit of \(StepLimit.steps) steps for a job; go on in a new job"
            } else if bytes + write.outputBytes > StepLimit.totalBytes {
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
    var openCalls: [(name: String, child: Job, answer: StepAnswer?)] {
        ordered.compactMap { step in
            guard let child = step.child, step.awaitedBy == token, !step.hasChildRun else { return nil }
            for entry in script where ExactText(entry.name) == ExactText(step.name) {
                if case .answer(let answer) = entry.content { return (step.name, child, answer) }
            }
            return (step.name, child, nil)
        }
    }

    /// - Parameter answer: nil if the child is indeterminate, or waits for ever.
    mutating func endCall(_ name: String, at time: Duration, with answer: StepAnswer?) {
        steps[ExactText(name)]?.hasChildRun = true
        steps[ExactText(name)]?.end = answer.map { (time, $0) }
    }

    /// When the first wait of the attempt is over; nil if none ever is.
    var due: Duration? {
        steps.values.filter { $0.awaitedBy == token }.flatMap { [$0.end?.at, nextSignal(for: $0)?.at] }
            .compactMap(\.self).min().map { max($0, now) }
    }

    /// The first step that has begun and has no result.
    var started: String? { ordered.first { $0.answer == .started }?.name }

    /// Applies the script's decisions about such steps, each once. Returns whether the job can go on.
    mutating func resolve() -> Bool {
        guard started != nil else { return false }
        for (index, entry) in zip(script.indices, script) {
            let key = ExactText(entry.name)
            guard case .resolution(let output) = entry.content, steps[key]?.answer == .started else { continue }
            if let output { steps[key]?.answer = .succeeded(output: output) } else { steps[key] = nil }
            script.remove(at: index)
            return started == nil || resolve()
        }
        return false
    }
}

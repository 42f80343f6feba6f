/// The limits of the steps of one job, as in `gaia.step_limits`.
package enum StepLimit {
    package static let steps = 10_000
    /// All results together. One result can have `limits.output_bytes`.
    package static let totalBytes = 32 << 20
    /// The payload of one signal.
    package static let signalBytes = 256 << 10
    /// The signals that the job has not read.
    package static let signals = 1_000
    package static let callDepth = 100

    /// Checks the name of a step or a signal. Returns what is wrong with it, or nil. The prefix of an undo does not count.
    package static func flaw(inName name: String) -> String? {
        let bytes = (StepUndo.step(undoneBy: name) ?? name).utf8.count
        let isValid = (1...200).contains(bytes) && !name.utf8.contains { $0 < 0x20 || $0 == 0x7F || $0 == 0x2F }
        let shown = PrintableText(String(name.prefix(60)))
        return isValid
            ? nil : "'\(shown)' cannot name a step or a signal; use 1 to 200 bytes of printable text without a slash"
    }
}

package enum StepKind: String, Sendable { case step, sleep, signal, call, all, first }

/// When the undo of a step runs. Both cover a cancellation, a deadline, and an operator who gives the job up.
package enum StepUndo: String, Sendable {
    case onCancel = "on-cancel"
    /// Also as soon as the job fails for good.
    case onFailure = "on-failure"

    /// The undo of the step NAME is recorded as the step `undo:NAME`.
    package static let prefix = "undo:"

    /// The step that the step with this name takes back. Nil if it is no undo.
    package static func step(undoneBy name: String) -> String? {
        name.utf8.starts(with: prefix.utf8) ? String(Substring(name.utf8.dropFirst(prefix.utf8.count))) : nil
    }
}

/// What a handler has declared about a step. It is the argument `options` of `gaia.write_step`.
package struct StepOptions: Sendable, Equatable {
    package var undo: StepUndo?
    /// For ``StepWrite/start(use:)``: the step simply runs again after an interruption.
    package var isRepeatable: Bool
    /// If nil, the job's.
    package var attemptsMax: Int?
    /// If nil, the job's.
    package var backoff: Backoff?
    /// For ``StepWrite/fail(_:)``: the error says that the body has changed nothing.
    package var hadNoEffect: Bool
    /// The step in whose body this step runs.
    package var within: String?
    /// For ``StepWrite/record(output:took:)``: why the result cannot be stored. The output is then `null`.
    package var outputError: String?

    package init(
        undo: StepUndo? = nil, isRepeatable: Bool = false, attemptsMax: Int? = nil, backoff: Backoff? = nil,
        hadNoEffect: Bool = false, within: String? = nil
    ) {
        (self.undo, self.isRepeatable, self.attemptsMax) = (undo, isRepeatable, attemptsMax)
        (self.backoff, self.hadNoEffect, self.within) = (backoff, hadNoEffect, within)
    }

    /// Nil if all options have their defaults.
    package var json: String? {
        if self == StepOptions() { return nil }
        return JSONWriter.object { json in
            if let undo { json.member("undo", undo.rawValue) }
            if isRepeatable { json.member("repeatable", json: "true") }
            if let attemptsMax { json.member("attempts", attemptsMax) }
            if let backoff { json.member("backoff", backoff.description) }
            if hadNoEffect { json.member("had_no_effect", json: "true") }
            if let within { json.member("within", within) }
            if let outputError { json.member("output_error", outputError) }
        }.text
    }
}

/// What an attempt does with a step. `gaia.write_step` has the rules.
package enum StepWrite: Sendable, Equatable {
    /// The output is JSON text.
    case record(output: String, took: Duration)
    /// The intent of a step that must not be repeated, or has an undo. `use` must rise if the attempt starts the step again.
    case start(use: Int = 1)
    /// Withdraws that intent, unless it has a higher `use` now: the step has had no effect.
    case forget(use: Int = 1)
    /// The body has thrown an error. The ledger decides whether the step runs again.
    case fail(JobFailure)
    case sleep(Duration)
    /// A sleep that ends at this time of the database's clock, counted from 1970.
    case sleepUntil(milliseconds: Int64)
    case signal(String, within: Duration?)
    /// A job document as JSON text. Without a key, the child's key is made from the job and the step.
    case call(document: String)
    /// A deploy has given a recorded step the undo that the options name.
    case declare
    /// A deploy has removed the step.
    case skip
    /// This branch of an `all` has thrown, so the other branches do not go on with these steps.
    case stop(branch: Int, steps: [String])
    /// The branch that had stopped an `all` has returned after all.
    case resume
    /// Asks which of these waits was over first.
    case first(steps: [String])

    /// The argument `verb` of `gaia.write_step`.
    package var verb: String {
        switch self {
        case .record: "record"
        case .start: "start"
        case .forget: "forget"
        case .fail: "fail"
        case .sleep, .sleepUntil: "sleep"
        case .signal: "signal"
        case .call: "call"
        case .declare: "declare"
        case .skip: "skip"
        case .stop: "stop"
        case .resume: "resume"
        case .first: "first"
        }
    }

    /// The argument `value` of `gaia.write_step`.
    package var value: String? {
        func list(_ names: [String]) -> String { "[\(names.map(JSONWriter.string).joined(separator: ","))]" }
        switch self {
        case .record(let output, _): return output
        case .start(let use), .forget(let use): return "\(use)"
        case .fail(let failure):
            return JSONWriter.object { json in
                json.member("kind", failure.kind.name)
                json.member("code", failure.code)
                json.member("message", failure.message)
            }.text
        case .sleepUntil(let milliseconds): return "\(milliseconds)"
        case .signal(let name, _): return name
        case .call(let document): return document
        case .stop(let branch, let steps): return #"{"branch":\#(branch),"steps":\#(list(steps))}"#
        case .first(let steps): return list(steps)
        case .sleep, .declare, .skip, .resume: return nil
        }
    }

    /// The argument `time_ms` of `gaia.write_step`.
    package var time: Duration? {
        switch self {
        case .record(_, let time), .sleep(let time): time
        case .signal(_, let time): time
        case .start, .forget, .fail, .sleepUntil, .call, .declare, .skip, .stop, .resume, .first: nil
        }
    }

    /// The kind of its row. `declare` and `skip` count as `step`, although they apply to rows of other kinds too.
    package var kind: StepKind {
        switch self {
        case .record, .start, .forget, .fail, .declare, .skip: .step
        case .sleep, .sleepUntil: .sleep
        case .signal: .signal
        case .call: .call
        case .stop, .resume: .all
        case .first: .first
        }
    }

    /// The size of the result that it records.
    package var outputBytes: Int { if case .record(let output, _) = self { output.utf8.count } else { 0 } }

    /// The same record without its result, and its options with the reason. Nil for other writes.
    package func withoutOutput(because flaw: UnstorableOutput, _ options: StepOptions) -> (StepWrite, StepOptions)? {
        guard case .record(_, let took) = self, options.outputError == nil else { return nil }
        var options = options
        options.outputError = flaw.reason
        return (.record(output: "null", took: took), options)
    }

    /// What the ledger gets instead, if the result exceeds `limits.output_bytes`. The body has run, so we must not refuse its record.
    package func limited(to bytesMax: Int, _ options: StepOptions) -> (StepWrite, StepOptions) {
        guard case .record(let output, _) = self, let flaw = UnstorableOutput(sizeOf: output, bytesMax: bytesMax) else {
            return (self, options)
        }
        return withoutOutput(because: flaw, options) ?? (self, options)
    }

    /// Whether this answer says that the step has ended. The attempts and the age of the job then start again. A body's failure
    /// keeps them, so that a job that fails with it says how often it was tried.
    package func ends(with answer: StepAnswer) -> Bool {
        if case .fail = self { return false }
        if self == .declare || self == .skip { return false }
        switch answer {
        case .succeeded, .unstorable, .failed, .timedOut, .repeated: return true
        case .running, .started, .retrying, .forgotten, .waiting, .withdrawn, .again, .skipped, .stale, .invalid:
            return false
        }
    }
}

/// The state of a step after a ``StepWrite``, or why nothing was written.
package enum StepAnswer: Sendable, Equatable {
    /// The output is JSON text. A sleep has `null`, and a group has `{"branch": INDEX}`.
    case succeeded(output: String)
    /// The step has had its effect, but its result was not stored.
    case unstorable(reason: String)
    /// The step has failed for good. The error is JSON text, with `kind`, `code` and `message`. That of a call also has the child's
    /// `state`.
    case failed(error: String)
    case timedOut
    /// The job no longer waits for this: it winds down, or the wait's branch was stopped.
    case withdrawn
    /// A repeatable step with an undo has begun.
    case running
    /// A step that must not be repeated has begun, and has no result.
    case started
    /// The body has failed this many times, and runs again in a later attempt.
    case retrying(failures: Int)
    /// A retry lets the step run again.
    case again
    /// An operator or a deploy has said that the job goes on without this step.
    case skipped
    case forgotten
    /// The attempt must end with ``Outcome/suspended``.
    case waiting
    /// This attempt has recorded another output already.
    case repeated(output: String)
    /// The token no longer owns the job.
    case stale
    /// The reason names the step and the remedy.
    case invalid(String)

    /// Whether the step has had its effect, as `gaia.is_done`.
    package var isDone: Bool {
        switch self {
        case .succeeded, .unstorable: true
        default: false
        }
    }
}

/// A row of `gaia.step`, as an attempt reads it before its first step.
package struct RecordedStep: Sendable, Equatable {
    package var kind: StepKind
    package var answer: StepAnswer
    /// The position of the step in its job. Steps are numbered when they are first recorded.
    package var number: Int
    package var undo: StepUndo?
    /// Whether a replay must reach it before it begins a new step.
    package var isGuarded: Bool
    package var isSkipped: Bool
    /// The branch that has stopped an `all`, or has won a `first`.
    package var branch: Int?
    /// The step in whose body it has run.
    package var within: String?

    package init(
        kind: StepKind, answer: StepAnswer, number: Int, undo: StepUndo? = nil, isGuarded: Bool = false,
        isSkipped: Bool = false, branch: Int? = nil, within: String? = nil
    ) {
        (self.kind, self.answer, self.number, self.undo) = (kind, answer, number, undo)
        (self.isGuarded, self.isSkipped, self.branch, self.within) = (isGuarded, isSkipped, branch, within)
    }
}

/// Where the steps of one attempt are kept. A worker uses the ledger, and a `JobRunner` of `GAIAFleetTesting` uses its memory.
package protocol StepLedger: Sendable {
    /// All steps that were written before this attempt, by the UTF-8 of their names.
    func recordedSteps() async throws -> [[UInt8]: RecordedStep]
    /// A repeat of the call changes nothing.
    func write(_ write: StepWrite, step name: String, options: StepOptions) async throws -> StepAnswer
}

extension Outcome {
    /// The final outcome of an attempt with steps, for all kinds of worker.
    ///
    /// - Parameters:
    ///   - suspension: how a wait or a step has ended the attempt. That holds even if the handler has then returned or thrown something else.
    ///   - unfinished: about a step that must not be repeated, and has begun without a result.
    ///   - undoReason: why the job was cancelled, if it runs only to undo its steps. Such a job cannot succeed.
    package func after(
        _ interruption: Interruption?, timeout: Duration, suspension: Outcome?, unfinished: StepError?,
        undoReason: String?
    ) -> Outcome {
        let isUnsafe = if case .failed(let failure) = self { failure.kind == .unsafe } else { false }
        var outcome = (isUnsafe ? self : suspension ?? self).after(interruption, timeout: timeout)
        if let undoReason {
            let cancelled = Outcome.cancelled(JobCancellation(reason: undoReason).failure)
            if outcome.isSuccess { outcome = cancelled }
            if case .failed(let failure) = outcome, failure.code == "cancelled", !isUnsafe { outcome = cancelled }
        }
        if outcome.isSuccess { return outcome }
        // Usually a deploy has changed the type. The job waits for a rollback or a fix, and must not fail or undo its steps meanwhile.
        if undoReason == nil, case .failed(let failure) = outcome, failure.code == "step.undecodable" {
            outcome = .failed(
                JobFailure(.unsafe, code: failure.code, message: failure.message).from(step: failure.step))
        }
        return unfinished.map { .failed($0.failure) } ?? outcome
    }
}

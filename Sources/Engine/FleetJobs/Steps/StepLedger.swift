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

    /// Checks the name of a step or a signal. Returns what is wrong with it, or nil.
    package static func flaw(inName name: String) -> String? {
        let isValid =
            (1...200).contains(name.utf8.count) && !name.utf8.contains { $0 < 0x20 || $0 == 0x7F || $0 == 0x2F }
        let shown = PrintableText(String(name.prefix(60)))
        return isValid
            ? nil : "'\(shown)' cannot name a step or a signal; use 1 to 200 bytes of printable text without a slash"
    }
}

package enum StepKind: String, Sendable { case step, sleep, signal, call }

/// What an attempt does with a step. `gaia.write_step` has the rules.
package enum StepWrite: Sendable, Equatable {
    /// The output is JSON text.
    case record(output: String, took: Duration)
    /// The intent of a step that must not be repeated. `use` must rise if the attempt starts the step again.
    case start(use: Int = 1)
    /// Withdraws that intent, unless it has a higher `use` now: the step has had no effect.
    case forget(use: Int = 1)
    /// The body has thrown an error, and the handler has gone on. The error is a ``CaughtError`` as JSON text.
    case fail(error: String)
    case sleep(Duration)
    case signal(String, within: Duration?)
    /// A job document as JSON text. Without a key, the child's key is made from the job and the step.
    case call(document: String)

    package var kind: StepKind {
        switch self {
        case .record, .start, .forget, .fail: .step
        case .sleep: .sleep
        case .signal: .signal
        case .call: .call
        }
    }

    /// The size of the result that it records.
    package var outputBytes: Int { if case .record(let output, _) = self { output.utf8.count } else { 0 } }

    /// Checks the step's name and the size of its result. Returns what is wrong, or nil.
    package func flaw(step name: String, outputBytesMax: Int) -> String? {
        if let flaw = StepLimit.flaw(inName: name) { return flaw }
        guard outputBytes > outputBytesMax else { return nil }
        return "the step '\(name)' has a result of \(outputBytes) bytes, and the limit is \(outputBytesMax) "
            + "(limits.output_bytes); store it elsewhere, and return a reference"
    }

    /// Whether this answer says that the step has ended. The attempts and the age of the job then start again.
    package func ends(with answer: StepAnswer) -> Bool {
        if case .fail = self { return false }
        switch answer {
        case .succeeded, .failed, .timedOut, .cancelled, .repeated: return true
        case .started, .forgotten, .waiting, .stale, .invalid: return false
        }
    }
}

/// The error of a step's body, as the ledger keeps it after the handler has gone on.
package struct CaughtError: Codable, Sendable {
    let kind: String?
    private let code: String?
    private let message: String?
    /// The type of the error, unless it is a ``JobFailure``.
    private let `class`: String?

    package init(_ failure: JobFailure, typeName: String?) {
        kind = failure.kind.name
        code = failure.code
        message = failure.message
        self.class = typeName
    }

    /// Nil if the error says only that the step must run later.
    init?(_ error: any Error) {
        if error is JobSnooze || error is JobSuspension || error is CancellationError { return nil }
        let failure = JobFailure(error)
        if case .throttled = failure.kind { return nil }
        self.init(failure, typeName: error is JobFailure ? nil : "\(Swift.type(of: error))")
    }

    /// What the step throws in a later attempt.
    func error(step: String) -> any Error {
        let kinds: [JobFailure.Kind] = [.transient, .permanent, .unsafe]
        guard self.class == nil, let known = kinds.first(where: { $0.name == kind }) else {
            return StepError.failed(step: step, code: code ?? "error", message: message ?? "")
        }
        return JobFailure(known, code: code ?? "", message: message ?? "")
    }
}

/// The state of a step after a ``StepWrite``, or why nothing was written.
package enum StepAnswer: Sendable, Equatable {
    /// The output is JSON text. A sleep has `null`.
    case succeeded(output: String)
    /// The child has failed or was cancelled. The error is JSON text, with `state`, `kind`, `code` and `message`. For a
    /// step with a body, it is a ``CaughtError``.
    case failed(error: String)
    case timedOut
    /// The job was cancelled while it waited.
    case cancelled(reason: String)
    case started
    case forgotten
    /// The attempt must end with ``Outcome/suspended``.
    case waiting
    /// This attempt has recorded another output already.
    case repeated(output: String)
    /// The token no longer owns the job.
    case stale
    /// The reason names the step and the remedy.
    case invalid(String)
}

/// Where the steps of one attempt are kept. A worker uses the ledger, and a `JobRunner` of `GAIAFleetTesting` uses its memory.
package protocol StepLedger: Sendable {
    /// The steps that had ended before this attempt, by the UTF-8 of their names.
    func finishedSteps() async throws -> [[UInt8]: (kind: StepKind, answer: StepAnswer)]
    /// A repeat of the call changes nothing.
    func write(_ write: StepWrite, step name: String) async throws -> StepAnswer
}

extension Outcome {
    /// The final outcome of an attempt with steps, for all kinds of worker.
    ///
    /// - Parameters:
    ///   - suspension: how a wait has ended the attempt. That holds even if the handler has then returned or thrown something else.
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
            if case .succeeded = outcome { outcome = cancelled }
            if case .failed(let failure) = outcome, failure.code == "cancelled", !isUnsafe { outcome = cancelled }
        }
        if case .succeeded = outcome { return outcome }
        return unfinished.map { .failed($0.failure) } ?? outcome
    }
}

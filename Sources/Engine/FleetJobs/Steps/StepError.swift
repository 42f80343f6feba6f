/// Ends an attempt so that the job can continue later: it waits for a sleep, a signal or a call, a step must run again, or
/// its worker stops.
///
/// This is not a failure. Let it pass, and do not log it as an error. If you catch it, no further step runs, and the attempt ends in the
/// same way. `error.isCancellation` is true for it. Test for this type only to tell a wait from other stops, as in a middleware.
public struct JobSuspension: Error, Sendable, Equatable, CustomStringConvertible {
    /// What happens, for people.
    public var description: String { "the attempt ends here, and the job continues later" }

    package init() {}
}

/// Ends the replay of a job that winds down, so that the undos of its steps can run.
///
/// Handlers recognize it by `isCancellation`. If one catches it, no further step runs, and the job ends in the same way.
package struct JobCancellation: Error, Sendable, Equatable, CustomStringConvertible {
    /// Why the job winds down.
    package let reason: String

    package var description: String { "the job was cancelled: \(reason)" }

    package var failure: JobFailure { JobFailure(.permanent, code: "cancelled", message: reason) }

    package init(reason: String) { self.reason = reason }
}

/// A step, a sleep, a signal or a call has no result. If the handler does not catch this error, the job fails for good.
///
/// ```swift
/// do {
///     return try await context.signal(Order.approved, within: .days(3))
/// } catch StepError.timedOut {
///     return Approval.refused
/// }
/// ```
public enum StepError: Error, Sendable, Equatable, CustomStringConvertible {
    /// No signal came in time. Later attempts get the same error.
    case timedOut(step: String)
    /// The called job was discarded or cancelled, with this error. Later attempts get the same error.
    case callFailed(step: String, state: JobState, code: String, message: String)
    /// The body has thrown a permanent error, or has used up its attempts. The code and the message are those of its last error.
    /// Later attempts get the same error. If the handler does not catch it, the job fails with this code and message.
    case failed(step: String, code: String, message: String)
    /// The attempt has used this name already.
    case repeated(step: String)
    /// The recorded result does not fit the type that the handler asks for. If the handler does not catch this error, the job becomes
    /// `indeterminate`, and waits for a retry.
    case undecodable(step: String, reason: String)
    /// The body has returned, the child has succeeded or the signal has come, but the value could not be stored. For example, it is too
    /// large. The step does not run again, and later attempts get the same error.
    case unstorable(step: String, reason: String)
    /// The step must not be repeated, and has begun without a result. The job becomes `indeterminate`.
    case indeterminate(step: String, reason: String)
    /// A name, a limit or another rule is broken. The text names the step and the remedy.
    case invalid(String)

    /// What went wrong and what to do, for people.
    public var description: String {
        switch self {
        case .timedOut(let step):
            "the step '\(step)' got no signal in time; a handler can catch StepError.timedOut"
        case .callFailed(let step, let state, let code, _):
            // Without the message: the type of the called job may be hidden, and the job may be erased.
            "the job that the step '\(step)' called has ended as \(state.rawValue) (\(code)); a handler can catch "
                + "StepError.callFailed"
        case .failed(let step, let code, let message):
            "the step '\(step)' has failed (\(code): \(message.prefix(1_000)))"
        case .repeated(let step):
            "the step '\(step)' was used twice in one attempt; give each step its own name, in a loop for example with the index"
        case .undecodable(let step, let reason):
            "the recorded result of the step '\(step)' cannot be decoded: \(reason.prefix(1_000)); deploy a handler that accepts "
                + "it: make a new member optional, or give it a value in 'defaults', which works only if its type declares the "
                + "conformance to DecodableWithDefaults; 'gaia job explain' says how to go on"
        case .unstorable(let step, let reason):
            "the step '\(step)' is done, but its result was not stored: \(reason); it does not run again unless you name it "
                + "in a retry; 'gaia job explain' says how to go on"
        case .indeterminate(let step, let reason):
            "the step '\(step)' has begun, has no result, and must not be repeated (\(reason.prefix(1_000))); find out "
                + "whether it took effect, then resolve it or repeat it"
        case .invalid(let reason): reason
        }
    }

    /// The failure to record if a handler throws this error.
    public var failure: JobFailure {
        let (kind, code): (JobFailure.Kind, String) =
            switch self {
            case .timedOut: (.permanent, "signal.timed-out")
            case .callFailed: (.permanent, "call.failed")
            case .failed(_, let code, _): (.permanent, code)
            case .repeated: (.permanent, "step.repeated")
            case .undecodable: (.permanent, "step.undecodable")
            case .unstorable: (.permanent, "step.unstorable")
            case .indeterminate: (.unsafe, "step.indeterminate")
            case .invalid: (.permanent, "step.invalid")
            }
        let message = if case .failed(_, _, let message) = self { message } else { description }
        return JobFailure(kind, code: code, message: message).from(step: step)
    }

    /// The step whose outcome this error reports. Nil if the handler has broken a rule.
    private var step: String? {
        switch self {
        case .timedOut(let step), .callFailed(let step, _, _, _), .failed(let step, _, _), .undecodable(let step, _):
            step
        case .unstorable(let step, _): step
        case .repeated, .indeterminate, .invalid: nil
        }
    }
}

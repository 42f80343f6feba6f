import FleetModel

/// Where a ``JobRunner`` lets the worker of a job crash. A crash uses no attempt, and the handler then runs again from its first line.
public enum Crashes: Sendable {
    /// The worker does not crash.
    case never
    /// When a step is recorded. Code outside of steps runs many times, and each step runs once.
    case afterEachStep
    /// Once for each step, after its body and before its record. The step runs twice, or becomes indeterminate if it is not repeatable.
    case beforeEachRecord
}

/// What the world outside does for a job in a ``JobRunner``: it sends signals, answers calls, and resolves indeterminate steps.
public struct ScriptEntry: Sendable {
    enum Content {
        case signal(payload: String, after: Duration)
        case answer(StepAnswer)
        /// Without an output, the step runs again.
        case resolution(output: String?)
    }

    /// Of the signal or the step.
    let name: String
    let content: Content

    /// Sends a signal.
    ///
    /// - Parameters:
    ///   - name: the name of the signal.
    ///   - payload: what the wait returns.
    ///   - time: counted from the start of the job, in skipped time. By default the signal is there before the job starts.
    public static func signal(_ name: String, _ payload: some Encodable = String?.none, after time: Duration = .zero)
        throws -> ScriptEntry
    {
        let text = try PayloadCoding.encode(payload)
        let signal = try JobSignal(name, to: JobIdentity(subsystem: "test", key: "test"), payload: RawJSON(text))
        if let flaw = signal.flaw { throw FleetClientError.invalid(flaw) }
        return ScriptEntry(name: name, content: .signal(payload: text, after: time))
    }

    /// Lets the call with this step name return an output. The child does not run.
    public static func call(_ step: String, returns output: some Encodable) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .answer(.succeeded(output: try PayloadCoding.encode(output))))
    }

    /// Lets the child of the call with this step name fail for good. It does not run.
    public static func call(_ step: String, fails failure: JobFailure) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .answer(try .child(.discarded, failure)))
    }

    /// If this step becomes indeterminate, says that it has succeeded with this result, as `gaia job resolve` does.
    public static func resolve(_ step: String, as output: some Encodable = String?.none) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .resolution(output: try PayloadCoding.encode(output)))
    }

    /// If this step becomes indeterminate, lets it run once more.
    public static func retry(_ step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .resolution(output: nil))
    }
}

/// A step, sleep, signal or call of a job in a ``JobRunner``.
public struct StepReport: Sendable, Equatable {
    /// How far a step has got.
    public enum State: Sendable {
        /// It must not be repeated, and has begun without a result.
        case started
        /// Its wait is not over.
        case waiting
        /// It has a result.
        case succeeded
        /// Its child has failed. Or its body has thrown an error, and the handler has gone on.
        case failed
        /// No signal came in time.
        case timedOut
    }

    /// The name that the handler gave it.
    public let name: String
    /// Its state when the runner returned.
    public let state: State
    /// Its result; nil unless it has succeeded.
    public let output: RawJSON?
    /// How often its body has returned. Zero for a wait.
    public let runs: Int
    /// The job that it has called, if it is a call.
    public let child: Job?
}

extension StepAnswer {
    static func child(_ state: JobState, _ failure: JobFailure) throws -> StepAnswer {
        .failed(
            error: try PayloadCoding.encode(["state": state.rawValue, "code": failure.code, "message": failure.message])
        )
    }
}

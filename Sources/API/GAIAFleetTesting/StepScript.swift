import FleetJobs

/// Where a ``JobRunner`` lets the worker of a job crash. A crash uses no attempt, and the handler then runs again from its first line.
public enum Crashes: Sendable {
    /// The worker does not crash.
    case never
    /// When a step is recorded. Code outside of steps runs many times, and each step runs once.
    case afterEachStep
    /// Once for each step, after its body and before its record. The step runs twice, or becomes indeterminate if it is not repeatable.
    case beforeEachRecord
}

/// What the world outside does for a job in a ``JobRunner``: it sends signals, answers calls, cancels the job, lets its deadline
/// pass, and resolves steps.
public struct ScriptEntry: Sendable {
    enum Content {
        case signal(payload: String, after: Duration)
        /// Without a type, it fits any call.
        case answer(StepAnswer, for: JobType?)
        /// Without an output, the step runs again.
        case resolution(output: String?)
        case cancel(after: Duration)
        case cancelAtStep(Moment)
        case deadlineAtStep(Moment)
        case interruption(Interruption, when: @Sendable () async -> Void)
        case giveUp
    }

    enum Moment { case during, after }

    /// Of the signal or the step.
    let name: String
    let content: Content

    /// Sends a signal.
    ///
    /// - Parameters:
    ///   - signal: the signal that the handler waits for.
    ///   - payload: what the wait returns.
    ///   - time: counted from the start of the job, in skipped time. By default the signal is there before the job starts.
    public static func signal<Payload: Encodable>(
        _ signal: JobSignal<Payload>, _ payload: Payload, after time: Duration = .zero
    ) throws -> ScriptEntry {
        try entry(forSignal: signal.name, text: PayloadCoding.payload(payload), after: time)
    }

    /// Sends a signal without a payload.
    public static func signal(_ signal: JobSignal<Void>, after time: Duration = .zero) throws -> ScriptEntry {
        try entry(forSignal: signal.name, text: "null", after: time)
    }

    private static func entry(forSignal name: String, text: String, after time: Duration) throws -> ScriptEntry {
        let signal = try SignalMessage(name, to: JobIdentity(subsystem: "test", key: "test"), payload: RawJSON(text))
        if let flaw = signal.flaw { throw FleetClientError.invalid(flaw) }
        return ScriptEntry(name: name, content: .signal(payload: text, after: time))
    }

    /// Lets the call with this step name return an output. The child does not run. The runner throws if the step calls another type.
    public static func call<Parameters: JobParameters>(
        _ step: String, _ type: Parameters.Type, returns output: Parameters.Output
    ) throws -> ScriptEntry where Parameters.Output: Encodable {
        try call(step, Parameters.type, returns: output)
    }

    /// Lets the call with this step name succeed, if its type has no output. The child does not run.
    public static func call<Parameters: JobParameters>(_ step: String, _ type: Parameters.Type) -> ScriptEntry
    where Parameters.Output == Void {
        ScriptEntry(name: step, content: .answer(.succeeded(output: "null"), for: Parameters.type))
    }

    /// Lets a call by the name of a type, such as `file.stat.v1`, return an output. The child does not run.
    public static func call(_ step: String, _ type: JobType, returns output: some Encodable) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .answer(.succeeded(output: try PayloadCoding.encode(output)), for: type))
    }

    /// Lets the child of the call with this step name fail for good. It does not run.
    public static func call(_ step: String, fails failure: JobFailure) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .answer(try .child(.discarded, failure), for: nil))
    }

    /// Cancels the job when this much time has been skipped, unless it has ended by then.
    public static func cancel(after time: Duration) -> ScriptEntry {
        ScriptEntry(name: "", content: .cancel(after: time))
    }

    /// Cancels the job as soon as this step or wait has ended.
    public static func cancel(after step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .cancelAtStep(.after))
    }

    /// Cancels the job when this wait has begun, or when the body of this step has run and its outcome is not yet recorded.
    /// So the step outlasts any grace. For one that ends within its grace, cancel the job after the step.
    public static func cancel(during step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .cancelAtStep(.during))
    }

    /// Cancels the job when `moment` returns. If its handler runs then, its task is cancelled, as in a worker. So this also tests a
    /// handler without steps. For example, let a fake service say that the handler has called it, and then wait for the cancellation.
    ///
    /// - Parameter moment: runs in a task of its own, from the start of the job. That task is cancelled when the job has ended.
    public static func cancel(when moment: @escaping @Sendable () async -> Void) -> ScriptEntry {
        ScriptEntry(name: "", content: .interruption(.cancelled(WindDown.cancelled.reason), when: moment))
    }

    /// Lets the job's deadline pass as soon as this step or wait has ended. The job undoes its steps, and is discarded with the code
    /// `deadline`. To let it pass after some skipped time instead, set `JobOptions.deadline`.
    public static func passDeadline(after step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .deadlineAtStep(.after))
    }

    /// Lets the job's deadline pass at the moment of ``cancel(during:)``.
    public static func passDeadline(during step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .deadlineAtStep(.during))
    }

    /// Lets the job's deadline pass when `moment` returns, as in ``cancel(when:)``.
    public static func passDeadline(when moment: @escaping @Sendable () async -> Void) -> ScriptEntry {
        ScriptEntry(name: "", content: .interruption(.deadline, when: moment))
    }

    /// If the job fails for good, gives it up, so that its undos run.
    public static let giveUp = ScriptEntry(name: "", content: .giveUp)

    /// If this step or undo makes the job indeterminate, says that it has succeeded with this result, as `gaia job resolve` does.
    public static func resolve(_ step: String, as output: some Encodable = String?.none) throws -> ScriptEntry {
        ScriptEntry(name: step, content: .resolution(output: try PayloadCoding.encode(output)))
    }

    /// If this step or undo makes the job indeterminate, lets it run once more.
    public static func retry(_ step: String) -> ScriptEntry {
        ScriptEntry(name: step, content: .resolution(output: nil))
    }
}

/// A step, sleep, signal or call of a job in a ``JobRunner``. An undo is a step too, and so is a group that has chosen a branch.
public struct StepReport: Sendable, Equatable {
    /// How far a step has got.
    public enum State: Sendable {
        /// It must not be repeated or has an undo, and has begun without a result.
        case started
        /// Its body has failed, and has attempts left.
        case retrying
        /// Its wait is not over.
        case waiting
        /// It has a result.
        case succeeded
        /// It has had its effect, but its result could not be stored.
        case unstorable
        /// It has a result, and its undo has succeeded too.
        case undone
        /// Its child or its body has failed for good.
        case failed
        /// No signal came in time.
        case timedOut
        /// It has not ended, and the job no longer needs it: its branch was stopped, or the job has ended.
        case withdrawn
    }

    /// The name that the handler gave it.
    public let name: String
    /// Its state when the runner returned.
    public let state: State
    /// Its result; nil unless it has succeeded.
    public let output: RawJSON?
    /// How often its body has returned or failed. Zero for a wait.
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

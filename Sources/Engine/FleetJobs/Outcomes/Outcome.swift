/// How an attempt ended, before the retry policy decides what happens next. See ``Settlement``.
package enum Outcome: Sendable {
    /// The handler returned. The output is JSON text.
    case succeeded(output: String)
    /// The handler returned a value that cannot be stored.
    case succeededWithoutOutput(UnstorableOutput)
    /// The handler threw an error. With a ``JobFailure/limitWait`` the job only waits for a limit.
    case failed(JobFailure)
    /// The body of a step has failed for the `failures`th time, and the step has attempts left. Without a backoff, the job's applies.
    case stepFailed(JobFailure, failures: Int, backoff: Backoff?)
    /// The handler threw a ``JobSnooze``. Nothing has failed, and no attempt is used.
    case snoozed(JobSnooze)
    /// The handler has reached a sleep, a signal or a call that is not over. No attempt is used.
    case suspended
    /// The job was cancelled, and the handler has stopped.
    case cancelled(JobFailure)
    /// The worker returns the job so that another worker can run it. No attempt is used.
    case handedBack

    /// Whether the handler has returned.
    package var isSuccess: Bool {
        switch self {
        case .succeeded, .succeededWithoutOutput: true
        case .failed, .stepFailed, .snoozed, .suspended, .cancelled, .handedBack: false
        }
    }
}

/// Thrown by a handler to run the job again later, for example because its input is not ready yet.
///
/// This uses no attempt and records no error. The job is discarded when it gets older than ``RetryPolicy/ageMax``. The pause
/// lasts from a second to a day, and at least a tenth of the job's age.
public struct JobSnooze: Error, Sendable, Equatable {
    /// How long to wait.
    public let pause: Duration

    /// Asks to run the job again after the pause.
    public init(for pause: Duration) { self.pause = pause }
}

/// What happens to a job after an attempt. All decisions about retries are made here.
public enum Settlement: Sendable, Equatable {
    /// The job has succeeded. The output is JSON text.
    case succeed(output: String)
    /// The job has succeeded, but its output cannot be stored, for example because it has `Double.nan` or is too large.
    case succeedWithoutOutput(reason: String)
    /// Run the job again after `delay`. `spendsAttempt` is false if a server asked for the pause.
    case retry(JobFailure, delay: Duration, spendsAttempt: Bool)
    /// The handler threw a ``JobSnooze``. The job runs again after `delay`.
    case snooze(delay: Duration)
    /// The job waits for a sleep, a signal or a called job. No attempt is used, and it does not age meanwhile.
    case suspend
    /// The job was discarded.
    case discard(JobFailure)
    /// The job was cancelled.
    case cancel(JobFailure)
    /// Nobody knows whether the job took effect, so an operator must decide.
    case markIndeterminate(JobFailure)
    /// Return the job to the queue at once.
    case handBack
    /// A limit is used up or closed. The job waits for it in the backlog. No attempt is used, and no error is recorded.
    case awaitLimit(LimitWait)

    /// The shortest pause after throttling or a snooze, even if a shorter one was requested. Neither uses an attempt, so without
    /// a pause the job could run in an endless loop.
    package static let pauseMin: Duration = .seconds(1)
    /// The longest pause after throttling or a snooze. Longer ones are shortened to it.
    package static let pauseMax: Duration = .seconds(24 * 60 * 60)
    /// The pause after throttling or a snooze is at least the job's age divided by this number, so repeated pauses grow. A job
    /// that always asks to run again at once runs about a hundred times in a week. No job waits more than a tenth longer than
    /// necessary.
    package static let ageDivisor = 10

    /// Decides what happens after an outcome.
    ///
    /// - Parameters:
    ///   - attempt: the number of the attempt that ended, starting at 1.
    ///   - age: the time since the job's first claim.
    package init(
        _ outcome: Outcome, attempt: Int, attemptsMax: Int, age: Duration = .zero, policy: RetryPolicy,
        using random: inout some RandomNumberGenerator
    ) {
        let ageMax = policy.ageMax ?? RetryPolicy.ageDefault
        func again(_ failure: JobFailure, after delay: Duration, spendsAttempt: Bool) -> Settlement {
            guard age + delay > ageMax else {
                return .retry(failure, delay: delay, spendsAttempt: spendsAttempt)
            }
            return .discard(
                JobFailure(
                    failure.kind, code: failure.code,
                    message: "\(failure.message); not retried, because the job would be older than \(ageMax) by then "
                        + "(the maximum age of its type)"
                ).from(step: failure.step))
        }
        func bounded(_ pause: Duration) -> Duration {
            min(max(pause, age / Self.ageDivisor, Self.pauseMin), Self.pauseMax)
        }
        switch outcome {
        case .succeeded(let output): self = .succeed(output: output)
        case .succeededWithoutOutput(let flaw): self = .succeedWithoutOutput(reason: flaw.reason)
        case .handedBack: self = .handBack
        case .suspended: self = .suspend
        case .cancelled(let failure): self = .cancel(failure)
        case .stepFailed(let failure, let failures, let backoff):
            // The step has its own attempts, so those of the job do not limit this.
            let delay =
                backoff?.delay(afterAttempt: failures, using: &random)
                ?? policy.delay(afterAttempt: failures, using: &random)
            self = again(failure, after: delay, spendsAttempt: true)
        case .snoozed(let snooze):
            let delay = bounded(snooze.pause)
            self =
                age + delay > ageMax
                ? .discard(
                    JobFailure(
                        .permanent, code: "too-old",
                        message: "its handler still postpones it after \(ageMax), the maximum age of its type"))
                : .snooze(delay: delay)
        case .failed(let failure):
            switch failure.kind {
            case .permanent: self = .discard(failure)
            case .unsafe: self = .markIndeterminate(failure)
            case .throttled(let pause):
                self =
                    failure.limitWait.map { .awaitLimit($0) }
                    ?? again(failure, after: bounded(pause), spendsAttempt: false)
            case .transient:
                self =
                    attempt >= attemptsMax
                    ? .discard(failure)
                    : again(
                        failure, after: policy.delay(afterAttempt: attempt, using: &random), spendsAttempt: true)
            }
        }
    }

    /// Why the attempt failed; nil if it did not fail.
    public var failure: JobFailure? {
        switch self {
        case .retry(let failure, _, _), .discard(let failure), .cancel(let failure), .markIndeterminate(let failure):
            failure
        case .succeed, .succeedWithoutOutput, .snooze, .suspend, .handBack, .awaitLimit: nil
        }
    }

    /// The entry for the job's list of errors, as JSON text: the failure, or why a job that has succeeded has no output.
    package func errorDocument(attempt: Int, worker: String) -> String? {
        guard case .succeedWithoutOutput(let reason) = self else {
            return failure?.document(attempt: attempt, worker: worker)
        }
        return UnstorableOutput(reason).document(attempt: attempt, worker: worker)
    }

    /// The job's new state.
    public var state: JobState {
        switch self {
        case .succeed, .succeedWithoutOutput: .succeeded
        case .retry: .retrying
        case .snooze, .suspend: .scheduled
        case .discard: .discarded
        case .cancel: .cancelled
        case .markIndeterminate: .indeterminate
        case .handBack, .awaitLimit: .queued
        }
    }
}

// How the end of a handler becomes an outcome. The worker and the `JobRunner` of GAIAFleetTesting both use these rules.

/// Why a handler is cancelled.
package enum Interruption: Sendable, Equatable {
    /// The attempt took longer than its type allows.
    case timeout
    /// The job's deadline has passed.
    case deadline
    /// The worker stops or has lost its lease. Another worker should run the job.
    case handBack
    /// Somebody cancelled the job, for this reason.
    case cancelled(String)

    /// Whether steps with an undo can first end. The job winds down, and needs their results.
    package var isGraceful: Bool {
        switch self {
        case .cancelled, .deadline: true
        case .timeout, .handBack: false
        }
    }

    /// How long they can take for that. The Python client has the same constant.
    package static let stepGrace: Duration = .seconds(5)
    /// How long a cancelled handler can take to end. After that its worker reports it. Its job stays `running`.
    package static let grace: Duration = .seconds(5)
    /// The error of a job whose deadline has passed.
    package static let deadlineFailure = JobFailure(
        .permanent, code: "deadline", message: "the job did not finish before its deadline")
    /// How often a worker checks time limits.
    package static let sweep: Duration = .milliseconds(100)
}

extension Outcome {
    /// The handler has returned.
    ///
    /// - Parameter isNeeded: whether the job fails without its output.
    package init(output: String, bytesMax: Int, isNeeded: Bool = false) {
        if let flaw = UnstorableOutput(sizeOf: output, bytesMax: bytesMax) {
            let failure = JobFailure(.permanent, code: "output.too-large", message: flaw.description)
            self = isNeeded ? .failed(failure) : .succeededWithoutOutput(flaw)
        } else {
            self = .succeeded(output: output)
        }
    }

    /// The handler has thrown an error, or its output cannot be encoded.
    package init(error: any Error, of job: JobDefinition.Prepared) {
        switch error {
        case let flaw as UnstorableOutput: self = .succeededWithoutOutput(flaw)
        case let snooze as JobSnooze: self = .snoozed(snooze)
        default: self = .failed(job.failure(of: error))
        }
    }

    /// What this outcome means if the handler was cancelled. A handler that succeeded although it was cancelled has succeeded.
    ///
    /// - Parameter timeout: the time limit of the job's type.
    package func after(_ interruption: Interruption?, timeout: Duration) -> Outcome {
        switch (self, interruption) {
        case (.succeeded, _), (.succeededWithoutOutput, _): self
        // Also after a snooze, which would let the job wait for up to a day.
        case (_, .cancelled(let reason)): .cancelled(JobCancellation(reason: reason).failure)
        // The job may have had its effect. Whatever interrupted it, it must not run again without an operator's decision.
        case (.failed(let failure), _) where failure.kind == .unsafe: self
        case (.failed, .handBack): .handedBack
        case (.failed(let failure), .timeout):
            .failed(
                JobFailure(
                    .transient, code: "timeout",
                    message: "the attempt took longer than \(timeout) and was cancelled (\(failure.code))"))
        case (.failed, .deadline), (.stepFailed, .deadline), (.suspended, .deadline):
            .failed(Interruption.deadlineFailure)
        default: self
        }
    }
}

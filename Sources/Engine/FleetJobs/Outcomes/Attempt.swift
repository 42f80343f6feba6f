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
    /// How often a worker checks time limits.
    package static let sweep: Duration = .milliseconds(100)
}

extension Outcome {
    /// The handler has returned.
    package init(output: String, bytesMax: Int) {
        self =
            output.utf8.count <= bytesMax
            ? .succeeded(output: output)
            : .failed(
                JobFailure(
                    .permanent, code: "output.too-large",
                    message:
                        "the output has \(output.utf8.count) bytes, at most \(bytesMax) are stored (limits.output_bytes)"
                ))
    }

    /// The handler has thrown an error.
    package init(error: any Error, of job: JobDefinition.Prepared) {
        self = if let snooze = error as? JobSnooze { .snoozed(snooze) } else { .failed(job.failure(of: error)) }
    }

    /// What this outcome means if the handler was cancelled. A handler that succeeded although it was cancelled has succeeded.
    ///
    /// - Parameter timeout: the time limit of the job's type.
    package func after(_ interruption: Interruption?, timeout: Duration) -> Outcome {
        switch (self, interruption) {
        case (.succeeded, _): self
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
            .failed(JobFailure(.permanent, code: "deadline", message: "the job did not finish before its deadline"))
        default: self
        }
    }
}

/// Thrown by a handler to say why an attempt failed and whether to retry the job. Any other error counts as transient.
///
/// ```swift
/// guard let user = try await find(id) else {
///     throw JobFailure(.permanent, code: "user.unknown", message: "there is no user \(id)")
/// }
/// ```
public struct JobFailure: Error, Sendable, Equatable, CustomStringConvertible {
    /// Decides what happens to the job next.
    public enum Kind: Sendable, Equatable {
        /// The next attempt may succeed. The job is retried after the backoff of its retry policy.
        case transient
        /// A server asked to slow down. The job is retried after this pause and uses no attempt.
        case throttled(retryAfter: Duration)
        /// Every attempt would fail. The job becomes `discarded`.
        case permanent
        /// The job may have taken effect, and it is not safe to repeat. It becomes `indeterminate`, and an operator decides.
        case unsafe

        /// The name stored in the ledger.
        package var name: String {
            switch self {
            case .transient: "transient"
            case .throttled: "throttled"
            case .permanent: "permanent"
            case .unsafe: "unsafe"
            }
        }
    }

    /// Whether and when the job is retried.
    public let kind: Kind
    /// A short, stable code to group failures by, such as `api.503` or `timeout`.
    public let code: String
    /// What happened, for people. It is stored and published, so it must not contain secrets.
    public let message: String
    /// If this is set, nothing has failed: the job waits for a limit.
    package private(set) var limitWait: LimitWait?
    /// The step that the error has come from, if any.
    package private(set) var step: String?
    /// Where a handler in another language has raised it.
    private(set) var traceback: String?
    /// Whether it was made from a cancellation. The code cannot tell, because a cancelled upstream job has the same code.
    private(set) var isFromCancellation = false

    /// The longest message, in Unicode code points. Longer ones are cut.
    package static let messageCharactersMax = 2_000
    /// The longest code, in the same way.
    package static let codeCharactersMax = 200
    private static let tracebackCharactersMax = 8_000

    /// The code is cut to 200 characters and the message to 2,000, and NUL becomes U+FFFD. An empty code becomes `error`.
    public init(_ kind: Kind, code: String, message: String) {
        self.kind = kind
        self.code = code.isEmpty ? "error" : code.repaired(lengthMax: Self.codeCharactersMax)
        self.message = message.repaired(lengthMax: Self.messageCharactersMax)
    }

    /// Makes the job wait for a limit. If the ledger cannot store the name, the job is retried after the pause.
    package init(_ wait: LimitWait, code: String, message: String) {
        self.init(.throttled(retryAfter: wait.pause), code: code, message: message)
        if LimitBound.isName(wait.name) { limitWait = wait }
    }

    /// The same failure, as the error of this step. A name that no step can have is repaired like a code.
    package func from(step: String?) -> JobFailure {
        var failure = self
        failure.step = step?.repaired(lengthMax: Self.codeCharactersMax + StepUndo.prefix.count)
        return failure
    }

    /// Keeps the end of a long traceback, because that has the place of the error.
    package func with(traceback: String?) -> JobFailure {
        var failure = self
        let limit = Self.tracebackCharactersMax
        failure.traceback = traceback.map { String($0.unicodeScalars.suffix(limit)).repaired(lengthMax: limit) }
        return failure
    }

    /// Two failures are equal whichever step they have come from.
    public static func == (one: JobFailure, other: JobFailure) -> Bool {
        (one.kind, one.code, one.message, one.limitWait) == (other.kind, other.code, other.message, other.limitWait)
    }

    /// What went wrong, for people.
    public var description: String { "\(code): \(message)" }

    /// Converts any error. Errors of locks, limits, claims, workflows and steps keep their meaning; unknown errors are transient.
    public init(_ error: any Error) {
        switch error {
        case let failure as JobFailure: self = failure
        case let error as LockError: self = error.failure
        case let error as LimitError: self = error.failure
        case let error as ClaimLost: self = error.failure
        case let error as WorkflowError: self = error.failure
        case let error as StepError: self = error.failure
        case let error as UnstorableOutput: self.init(.permanent, code: "output.unstorable", message: error.description)
        case let error as JobCancellation: self = error.failure
        case is CancellationError:
            self.init(.transient, code: "cancelled", message: "the handler was cancelled before it could finish")
        default: self.init(.transient, code: "\(Swift.type(of: error))", message: error.explanation)
        }
        if !(error is JobFailure) { isFromCancellation = error.isCausedByStop }
    }
}

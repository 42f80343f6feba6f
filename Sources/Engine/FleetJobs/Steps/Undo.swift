/// Takes a step or a call back. It gets the step's result.
///
/// ```swift
/// let flight = try await context.call("flight", BookFlight(trip), undo: .call { flight in CancelFlight(flight) })
/// ```
///
/// A job *winds down* when it is cancelled, passes its deadline, or is given up after a failure. Its handler then runs again, but only
/// through its recorded steps. Then the undos of those that have succeeded run one at a time, the newest first. Each is recorded as the
/// step `undo:NAME`. If one fails for good, the job waits for an operator.
public struct Undo<Value>: Sendable {
    /// Gets the name of the undo, and a function that decodes the step's result.
    private let run: @Sendable (JobContext, String, () throws -> Value) async throws -> Void

    /// An undo that runs as a step. It can enqueue jobs, but it cannot run other steps or wait.
    ///
    /// - Parameters:
    ///   - isRepeatable: whether `body` may run again after it was interrupted.
    ///   - retry: its attempts and its backoff. The default is the job's.
    ///   - body: gets the result of the step, and the undo's own idempotency key.
    public static func step(
        isRepeatable: Bool = true, retry: RetryPolicy? = nil,
        _ body: @escaping @Sendable (Value, JobStep) async throws -> Void
    ) -> Undo {
        Undo { context, name, value in
            _ = try await context.run(StepDeclaration(name: name), isRepeatable: isRepeatable, retry: retry) { step in
                try await body(try value(), step)
                return "null"
            }
        }
    }

    /// An undo that calls a job.
    ///
    /// - Parameters:
    ///   - key: the child's key. By default it is made from the job and the step.
    ///   - options: how the child runs, as in a call of the handler.
    ///   - parameters: makes the child's input from the result of the step.
    public static func call<Parameters: JobParameters>(
        key: String? = nil, options: JobOptions = JobOptions(),
        _ parameters: @escaping @Sendable (Value) throws -> Parameters
    ) -> Undo {
        Undo { context, name, value in
            let _: RawJSON = try await context.call(StepDeclaration(name: name), key: key, options: options) { key in
                try Job(calling: parameters(try value()), key: key)
            }
        }
    }

    /// An undo that calls a job by the name of its type.
    public static func call(
        _ type: JobType, key: String? = nil, options: JobOptions = JobOptions(),
        _ payload: @escaping @Sendable (Value) throws -> JSONLiteral
    ) -> Undo {
        Undo { context, name, value in
            let _: RawJSON = try await context.call(StepDeclaration(name: name), key: key, options: options) { key in
                try Job(calling: type, payload(try value()), key: key)
            }
        }
    }

    /// An undo that does not need its idempotency key.
    static func body(_ body: @escaping @Sendable (Value) async throws -> Void) -> Undo {
        .step { value, _ in try await body(value) }
    }

    /// - Parameter decode: must capture nothing but a type, because the undo can run in another task.
    func bound(to context: JobContext, decode: @escaping (_ output: String, _ step: String) throws -> Value)
        -> StepDeclaration.Undo
    {
        // This is safe, because the functions that callers pass capture no state.
        nonisolated(unsafe) let decode = decode
        return { step, output in
            try await run(context, StepUndo.prefix + step) {
                // As a JobFailure it is a failure of the undo, and so reaches the operator.
                do { return try decode(output, step) } catch { throw JobFailure(error) }
            }
        }
    }
}

extension Undo where Value: Decodable {
    func bound(to context: JobContext) -> StepDeclaration.Undo {
        bound(to: context) { output, step in try JobContext.decode(output, of: step) }
    }
}

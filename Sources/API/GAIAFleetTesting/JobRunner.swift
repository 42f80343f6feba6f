import FleetModel
@_exported import GAIAFleetClient
import Synchronization

/// Runs jobs in tests, without a broker or a database. It works with any test framework.
///
/// ```
///  your code ──▶ FleetClient ──▶ JobRecorder ──▶ JobRunner ──▶ your handler
///                                 (what was sent)  (retries, timeouts, the final state)
/// ```
///
/// A `JobRunner` runs a job until it has ended. It calls the same code as a worker to decode the payload, to classify errors and to
/// decide about retries. It skips the pauses between attempts, but counts them in the job's age. A job waits for a limit in real time.
///
/// ```swift
/// let run = try await JobRunner([greet]).run(Greet(name: "Ada"))
/// #expect(try run.value.text == "Hello, Ada!")
/// ```
public struct JobRunner: Sendable {
    private let definitions: [JobDefinition]
    private let timeout: Duration?
    private let locks: any JobLocks
    private let limits: any JobLimits

    /// How often a job can wait for a limit, and how long each time.
    private static let limitWaitsMax = 100
    private static let limitPauseMax: Duration = .seconds(5)

    /// Creates a runner for these handlers.
    ///
    /// - Parameters:
    ///   - definitions: the same as for your worker, with their middleware.
    ///   - timeout: replaces the timeout of all types. Handlers run in real time, so use it to test a timeout without waiting.
    ///   - locks: the locks that handlers take.
    ///   - limits: the limits that handlers use. The default limits nothing.
    public init(
        _ definitions: [JobDefinition], timeout: Duration? = nil, locks: any JobLocks = InMemoryLocks(),
        limits: any JobLimits = InMemoryLimits()
    ) {
        (self.definitions, self.timeout, self.locks, self.limits) = (definitions, timeout, locks, limits)
    }

    /// Runs a job until it has ended. A job that fails is not an error here: look at ``JobRun/state``.
    ///
    /// - Parameters:
    ///   - parameters: the job's input.
    ///   - key: the idempotency key that the handler sees.
    ///   - options: the job's deadline, attempts, backoff and subject.
    ///   - upstream: the results that the handler can read with `context.upstream` and `context.forEachUpstream`.
    /// - Throws: `FleetClientError` if a client would not send the job, or a worker would reject it; `CancellationError`. `LimitError` if
    ///   the job would wait for a limit for more than five seconds, or a hundred times.
    public func run<Parameters: JobParameters>(
        _ parameters: Parameters, key: String = "test", options: JobOptions = JobOptions(),
        upstream: [UpstreamResult] = []
    ) async throws -> JobRun<Parameters> {
        let job = try options.document(try options.job(parameters, key: key, producer: nil)).job
        let workflows = RecordedWorkflows(upstream: upstream)
        let (attempts, progress, result) = try await run(job, workflows)
        return JobRun(
            state: result.state, attempts: attempts, progress: progress, enqueued: workflows.enqueued, result: result)
    }

    func run(_ job: Job, _ workflows: RecordedWorkflows) async throws -> (
        attempts: [Settlement], progress: [JobProgress], result: JobResult
    ) {
        let (definition, prepared) = try prepare(job)
        let policy = definition.retry.applied(to: job, ageMax: RetryPolicy.ageDefault)
        let progress = Shared<[JobProgress]>([])
        // A fixed seed gives the same jitter in each run of a test.
        var random = SplitMix64(seed: 1)
        var (attempt, age, settlements) = (1, Duration.zero, [Settlement]())
        // This ends, because each round uses an attempt, makes the job older, or counts as a wait for a limit.
        while true {
            let context = JobContext(
                type: job.type, key: job.key, attempt: attempt, token: Int64(settlements.count + 1),
                subject: job.subject, traceparent: job.traceparent, locks: locks, limits: limits, workflows: workflows,
                report: { report in progress.value.withLock { $0.append(report) } })
            let began = ContinuousClock.now
            let outcome = try await call(
                prepared, context, timeout: timeout ?? definition.timeout, remaining: job.deadline.map { $0 - age })
            let settlement = Settlement(
                outcome, attempt: attempt, attemptsMax: job.attemptsMax ?? policy.attemptsMax, age: age, policy: policy,
                using: &random)
            settlements.append(settlement)
            age += ContinuousClock.now - began
            var output: String?
            switch settlement {
            case .retry(_, let delay, let spendsAttempt):
                (attempt, age) = (attempt + (spendsAttempt ? 1 : 0), age + delay)
            case .snooze(let delay): age += delay
            case .suspend: age = .zero
            case .awaitLimit(let wait):
                // Limits run in real time, so this pause cannot be skipped.
                guard settlements.count(where: { $0.state == .queued }) < Self.limitWaitsMax,
                    wait.pause <= Self.limitPauseMax
                else {
                    throw LimitError.busy(name: wait.name, retryAfter: wait.pause, units: wait.units)
                }
                try await Task.sleep(for: wait.pause)
            case .succeed(let text): output = text
            case .discard, .cancel, .markIndeterminate, .handBack: break
            }
            guard settlement.state.isFinal else { continue }
            let result = JobResult(
                identity: job.identity, type: job.type.name, state: settlement.state, attempt: attempt, finishedAt: "",
                output: output, error: settlement.failure?.document(attempt: attempt, worker: "test"))
            return (settlements, progress.value.withLock { $0 }, result)
        }
    }

    private func prepare(_ job: Job) throws -> (JobDefinition, JobDefinition.Prepared) {
        func rejected(_ reason: String, _ message: String) -> FleetClientError {
            .rejected(job.identity, reason: reason, message: message)
        }
        let bytesMax = SharedSettings().payloadBytesMax
        guard job.payload.count <= bytesMax else {
            throw rejected("too-large", "the payload has \(job.payload.count) bytes; at most \(bytesMax) are allowed")
        }
        guard let definition = definitions.first(where: { $0.type == job.type }) else {
            throw rejected("unknown-type", "there is no handler for '\(job.type)'; pass its definition to a JobRunner")
        }
        do { return (definition, try definition.prepare(job.payload)) } catch {
            throw rejected("invalid-parameters", "the payload is not a valid \(job.type): \(error)")
        }
    }

    /// Runs one attempt.
    ///
    /// - Parameter remaining: the time until the job's deadline.
    private func call(
        _ job: JobDefinition.Prepared, _ context: JobContext, timeout: Duration, remaining: Duration?
    ) async throws -> Outcome {
        let (outcome, ended) = (Shared<Outcome?>(nil), AsyncSignal())
        // Not a child task, because the job is settled even if its handler never ends.
        let handler = Task {
            let end: Outcome
            do {
                let output = try await JobContext.$current.withValue(context) { try await job(context) }
                end = Outcome(output: output, bytesMax: SharedSettings().outputBytesMax)
            } catch {
                end = Outcome(error: error, of: job)
            }
            outcome.value.withLock { $0 = end }
            ended.notify()
        }
        // A worker starts a handler even after the deadline, and cancels it at its next check.
        let limit = min(timeout, remaining.map { max($0, Interruption.sweep) } ?? timeout)
        var interruption: Interruption?
        if await !ended.wait(atMost: limit) {
            interruption = (remaining ?? timeout) < timeout ? .deadline : .timeout
            handler.cancel()
            await ended.wait(atMost: Interruption.grace)
        }
        try Task.checkCancellation()
        let end = outcome.value.withLock { $0 } ?? Outcome(error: CancellationError(), of: job)
        return end.after(interruption, timeout: timeout)
    }
}

/// What happened to a job in a ``JobRunner``.
public struct JobRun<Parameters: JobParameters>: Sendable {
    /// The final state.
    public let state: JobState
    /// What the worker's rules decided after each call of the handler, in order.
    public let attempts: [Settlement]
    /// All progress that the handler reported.
    public let progress: [JobProgress]
    /// The jobs that the handler enqueued with `context.enqueue` in all attempts, each key once. The runner does not run them.
    public let enqueued: [EnqueuedJob]
    let result: JobResult

    /// The error that ended the job; nil if it succeeded.
    public var failure: JobFailure? { attempts.last?.failure }

    /// The output as JSON. Throws the `FleetClientError` that a client would get if the job did not succeed.
    public var output: RawJSON {
        get throws { try ResultMessage(result.document, of: result.identity).output }
    }
}

extension JobRun where Parameters: JobWithOutput {
    /// The output, decoded as a client decodes it.
    public var value: Parameters.Output {
        get throws { try ResultMessage.decode(try output, of: result.identity) }
    }
}

/// A mutex that closures can capture.
private final class Shared<Value: Sendable>: Sendable {
    let value: Mutex<Value>

    init(_ value: Value) { self.value = Mutex(value) }
}

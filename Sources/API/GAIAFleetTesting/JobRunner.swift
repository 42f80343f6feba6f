import FleetJobs
@_exported import GAIAFleetJobs
import Synchronization

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Runs jobs in tests, without a broker or a database. It works with any test framework.
///
/// ```
///  your code ──▶ FleetClient ──▶ JobRecorder ──▶ JobRunner ──▶ your handler
///                                 (what was sent)  (retries, timeouts, the final state)
/// ```
///
/// A `JobRunner` runs a job until it has ended. It calls the same code as a worker to decode the payload, to classify errors and to
/// decide about retries. It skips the pauses between attempts, but counts them in the job's age. A job waits for a limit in real time.
/// It keeps steps in memory, and skips sleeps and the timeouts of signals.
///
/// ```swift
/// let run = try await JobRunner([greet]).run(Greet(name: "Ada"))
/// #expect(try run.value.text == "Hello, Ada!")
/// ```
public struct JobRunner: Sendable {
    let definitions: [JobDefinition]
    let timeout: Duration?
    let locks: any JobLocks
    let limits: any JobLimits
    let payloadBytesMax: Int
    private let startTime: Date?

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
    ///   - payloadBytesMax: your fleet's `limits.payload_bytes`. It also applies to children, and to a ``JobRecorder`` with this runner.
    ///   - startTime: when each job starts, for `sleep(_:until:)`. The default is the real time. `Date()` does not include skipped time.
    public init(
        _ definitions: [JobDefinition], timeout: Duration? = nil, locks: any JobLocks = InMemoryLocks(),
        limits: any JobLimits = InMemoryLimits(), payloadBytesMax: Int = 1 << 20, startTime: Date? = nil
    ) {
        self.startTime = startTime
        self.payloadBytesMax = payloadBytesMax
        (self.definitions, self.timeout, self.locks, self.limits) = (definitions, timeout, locks, limits)
    }

    /// Runs a job until it has ended, or would wait for ever. A job that fails is not an error here: look at ``JobRun/state``.
    ///
    /// - Parameters:
    ///   - parameters: the job's input.
    ///   - key: the idempotency key that the handler sees.
    ///   - options: as for `send`. The delay is skipped, and `upstream` must have the result of each job in `after`.
    ///   - upstream: the results that the handler can read with `context.upstream`, `forEachUpstream` and `upstreamFailures`.
    ///   - crashes: where its worker crashes.
    ///   - script: its signals, the answers to its calls, its cancellation or deadline, and decisions about indeterminate steps.
    ///     Any other call runs its child, to its end, even if the job stops waiting for it earlier.
    /// - Throws: `FleetClientError` if a client would not send the job, or a worker would reject it; `CancellationError`. `LimitError` if
    ///   the job would wait for a limit for more than five seconds, or a hundred times.
    public func run<Parameters: JobParameters>(
        _ parameters: Parameters, key: String = "test", options: JobOptions = JobOptions(),
        upstream: [UpstreamResult] = [], crashes: Crashes = .never, script: [ScriptEntry] = []
    ) async throws -> JobRun<Parameters> {
        let job = try options.job(parameters, key: key, producer: nil).checked(
            for: .send, payloadBytesMax: payloadBytesMax
        ).job
        if let obstacle = job.obstacle(upstream: upstream) {
            throw FleetClientError.invalid("the job '\(key)' would not start: \(obstacle)")
        }
        let workflows = RecordedWorkflows(upstream: upstream, payloadBytesMax: payloadBytesMax)
        let course = try await run(job, workflows, crashes: crashes, script: script)
        return JobRun(
            state: course.result.state, attempts: course.attempts, progress: course.progress, logs: course.logs,
            enqueued: workflows.enqueued, steps: course.steps.reports,
            skippedTime: (job.delay ?? .zero) + course.steps.now,
            result: course.result)
    }

    struct Course: Sendable {
        let attempts: [Settlement]
        let progress: [JobProgress]
        let logs: [[JobLogLine]]
        let steps: InMemorySteps
        /// Its state is `scheduled` if the job would wait for ever.
        let result: JobResult
    }

    func run(
        _ job: Job, _ workflows: RecordedWorkflows, crashes: Crashes = .never, script: [ScriptEntry] = [],
        callers: [Job] = [], start: Int64? = nil
    ) async throws -> Course {
        let (definition, prepared) = try prepare(job)
        let policy = definition.retry.applied(to: job, ageMax: RetryPolicy.ageDefault)
        let timeout = timeout ?? definition.timeout
        let progress = Shared<[JobProgress]>([])
        var logs: [[JobLogLine]] = []
        let attemptsMax = job.attemptsMax ?? policy.attemptsMax
        let memory = Shared(
            InMemorySteps(
                job, isRepeatable: prepared.isRepeatable, attemptsMax: attemptsMax, crashes: crashes, script: script,
                callers: callers))
        if let start = start ?? startTime.flatMap({ WallClock.milliseconds(at: $0) }) {
            memory.value.withLock { $0.start = start }
        }
        let interrupter = Interrupter()
        let moments = interrupter.start(script)
        defer { for moment in moments { moment.cancel() } }
        var ledger: InMemorySteps { memory.value.withLock { $0 } }
        // A fixed seed gives the same jitter in each run of a test.
        var random = SplitMix64(seed: 1)
        var (attempt, age, worked, settlements) = (1, Duration.zero, Duration.zero, [Settlement]())
        var windDown: WindDown?
        // Skips leave out the real time that the handler has worked, so that a test can compare `skippedTime` exactly.
        var untilDeadline: Duration? { windDown == nil ? job.deadline.map { $0 - ledger.now } : nil }
        var remaining: Duration? { untilDeadline.map { $0 - worked } }
        var untilCancel: Duration? { windDown == nil ? ledger.cancelTime.map { max($0 - ledger.now, .zero) } : nil }
        func skip(_ time: Duration) {
            let time = min(time, untilCancel ?? time, max(untilDeadline ?? time, .zero))
            memory.value.withLock { $0.now += time }
        }
        func settle(_ outcome: Outcome) -> Settlement {
            Settlement(outcome, attempt: attempt, attemptsMax: attemptsMax, age: age, policy: policy, using: &random)
        }
        /// Begins to wind down, or goes on with it. Returns whether the job has ended.
        func hasWoundDown(_ next: WindDown, hasReplayed: Bool = false) -> Bool {
            (windDown, age) = (next, .zero)
            guard let end = memory.value.withLock({ next.end(&$0, hasReplayed: hasReplayed) }) else {
                attempt = 1
                return false
            }
            settlements.append(end)
            return true
        }
        // This ends, because each round uses an attempt or an entry of the script, makes the job older, gets further in its
        // steps, or counts as a wait for a limit.
        attempts: for token in Int64(1)... {
            if let reason = interrupter.reason {
                memory.value.withLock { if reason == .deadline { $0.isOverdue = true } else { $0.isCancelled = true } }
            }
            if untilCancel == .zero, hasWoundDown(.cancelled) { break }
            // The deadline starts with the first attempt. If it passes in a pause, no further attempt begins.
            let hasRunOut = token > 1 && remaining.map { $0 <= .zero } == true
            if windDown == nil, ledger.isOverdue || hasRunOut, hasWoundDown(.overdue) { break }
            memory.value.withLock { $0.token = token }
            let steps = AttemptLedger.steps(in: memory, token: token, undoReason: windDown?.reason)
            let log = Shared(AttemptLog())
            let context = JobContext(
                type: job.type, key: job.key, attempt: attempt, token: token,
                subject: job.subject, traceparent: job.traceparent, run: job.run, headers: job.headers,
                payload: String(decoding: job.payload, as: UTF8.self), locks: locks, limits: limits,
                workflows: workflows,
                steps: steps,
                report: { report in progress.value.withLock { $0.append(report) } },
                withLog: { change in log.value.withLock { change(&$0) } })
            let began = ContinuousClock.now
            var outcome = try await call(
                prepared, context, steps, timeout: timeout, remaining: remaining,
                interrupter: windDown == nil ? interrupter : nil)
            let took = ContinuousClock.now - began
            worked += took
            logs.append(log.value.withLock { $0.unwritten })
            let hasEndedStep = ledger.stepEndedBy == token
            if hasEndedStep { (attempt, age) = (1, ContinuousClock.now - (steps.stepEndedAt ?? .now)) }
            if ledger.token != token {
                guard let failure = Self.failure(afterCrashOf: prepared, in: ledger.started) else { continue }
                outcome = .failed(failure)
            }
            let settlement = settle(outcome)
            if !hasEndedStep { age += took }
            if [.succeeded, .discarded, .cancelled].contains(settlement.state) {
                let isStopped = settlement.failure?.code == "deadline" || settlement.state == .cancelled
                if windDown != nil || isStopped || settlement.state == .discarded && ledger.undoesAfterFailure {
                    if hasWoundDown(windDown ?? WindDown(settlement), hasReplayed: windDown != nil) { break }
                    continue
                }
            }
            settlements.append(settlement)
            switch settlement {
            case .retry(_, let delay, let spendsAttempt):
                (attempt, age) = (attempt + (spendsAttempt ? 1 : 0), age + delay)
                skip(delay)
            case .snooze(let delay):
                age += delay
                skip(delay)
            case .suspend:
                try await answerCalls(of: memory)
                let pause = [ledger.due.map { $0 - ledger.now }, untilCancel].compactMap(\.self).min()
                if let remaining, pause ?? remaining >= remaining {
                    skip(pause ?? untilDeadline ?? .zero)
                    if hasWoundDown(.overdue) { break attempts }
                    continue
                }
                guard let pause else { break attempts }
                age = .zero
                skip(pause)
            case .awaitLimit(let wait):
                try await Self.awaitLimit(wait, count: settlements.count { $0.state == .queued })
            case .markIndeterminate: if !memory.value.withLock({ $0.resolve() }) { break attempts }
            case .succeed, .succeedWithoutOutput, .discard, .cancel: break attempts
            case .handBack: break
            }
        }
        let last = settlements[settlements.count - 1]
        let output: String? = if case .succeed(let text) = last { text } else { nil }
        let result = JobResult(
            identity: job.identity, type: job.type.name, state: last.state, attempt: attempt, finishedAt: "",
            output: output, error: last.errorDocument(attempt: attempt, worker: "test"))
        return Course(
            attempts: settlements, progress: progress.value.withLock { $0 }, logs: logs, steps: ledger, result: result)
    }

    /// Nil if the job runs again.
    private static func failure(afterCrashOf job: JobDefinition.Prepared, in startedStep: String?) -> JobFailure? {
        if let startedStep {
            return StepError.indeterminate(step: startedStep, reason: "its worker has crashed").failure
        }
        return job.isRepeatable
            ? nil : JobFailure(.unsafe, code: "crash", message: "its worker has crashed, and the job is not repeatable")
    }

    /// Limits run in real time, so this pause cannot be skipped.
    private static func awaitLimit(_ wait: LimitWait, count: Int) async throws {
        guard count < limitWaitsMax, wait.pause <= limitPauseMax else {
            throw LimitError.busy(name: wait.name, retryAfter: wait.pause, units: wait.units)
        }
        try await Task.sleep(for: wait.pause)
    }

    /// Runs the children that the job waits for, unless the script answers for them. They all start at the same skipped time.
    private func answerCalls(of memory: Shared<InMemorySteps>) async throws {
        let ledger = memory.value.withLock { $0 }
        for call in ledger.openCalls {
            if let type = call.type, type != call.child.type {
                throw FleetClientError.invalid(
                    "the script answers the step '\(call.name)' for \(type), but the handler calls \(call.child.type) there; "
                        + "correct the step or the type in the script")
            }
            var end: (after: Duration, answer: StepAnswer?) = (.zero, call.answer)
            if call.answer == nil {
                let child = try await run(
                    call.child, RecordedWorkflows(upstream: [], payloadBytesMax: payloadBytesMax),
                    callers: ledger.callers + [ledger.job], start: ledger.start + ledger.now.milliseconds)
                end.after = child.steps.now
                switch child.attempts.last {
                case .succeed(let output): end.answer = .succeeded(output: output)
                case .succeedWithoutOutput(let reason): end.answer = .unstorable(reason: reason)
                case .discard(let failure): end.answer = try .child(.discarded, failure)
                default: break
                }
            }
            memory.value.withLock { $0.endCall(call.name, at: ledger.now + end.after, with: end.answer) }
        }
    }

    func prepare(_ job: Job, ignoringStrays: Bool = false) throws -> (JobDefinition, JobDefinition.Prepared) {
        func rejected(_ reason: String, _ message: String) -> FleetClientError {
            .rejected(job.identity, reason: reason, message: message)
        }
        // A worker with such a schedule would not start.
        do { try definitions.checkSchedules(payloadBytesMax: payloadBytesMax) } catch {
            throw FleetClientError.invalid(error.description)
        }
        guard let definition = definitions.first(where: { $0.type == job.type }) else {
            throw rejected("unknown-type", "there is no handler for '\(job.type)'; pass its definition to a JobRunner")
        }
        do { try definition.checkDefaults() } catch { throw FleetClientError.invalid(error.description) }
        do { return (definition, try definition.prepare(job.payload, ignoringStrays: ignoringStrays)) } catch {
            throw rejected("invalid-parameters", "the payload is not a valid \(job.type): \(error)")
        }
    }

    /// Runs one attempt.
    ///
    /// - Parameter remaining: the time until the job's deadline.
    func call(
        _ job: JobDefinition.Prepared, _ context: JobContext, _ steps: AttemptSteps, timeout: Duration,
        remaining: Duration?, interrupter: Interrupter? = nil
    ) async throws -> Outcome {
        let (outcome, ended) = (Shared<Outcome?>(nil), HandlerEnd())
        // Not a child task, because a handler that never ends must not hang the test.
        let handler = Task {
            let end: Outcome
            do {
                let output = try await JobContext.$current.withValue(context) { try await job(context) }
                end = Outcome(output: output, bytesMax: DefaultLimits.outputBytes, isNeeded: job.needsOutput)
            } catch {
                end = Outcome(error: error, of: job)
            }
            outcome.value.withLock { $0 = end }
            ended.notify()
        }
        let scripted = Shared<Interruption?>(nil)
        interrupter?.listen { reason in
            scripted.value.withLock { $0 = reason }
            steps.afterGrace(atMost: Interruption.stepGrace) { handler.cancel() }
        }
        defer { interrupter?.listen(nil) }
        // A worker starts a handler even after the deadline, and cancels it at its next check.
        let limit = min(timeout, remaining.map { max($0, Interruption.sweep) } ?? timeout)
        var interruption: Interruption?
        if await !ended.wait(atMost: limit) {
            interruption = (remaining ?? timeout) < timeout ? .deadline : .timeout
            handler.cancel()
            await ended.wait(atMost: Interruption.grace)
        }
        try Task.checkCancellation()
        guard let end = outcome.value.withLock({ $0 }) else {
            throw FleetClientError.invalid(
                "the handler of \(context.type) ignores its cancellation; in the fleet, its job would stay running")
        }
        return steps.end(end, after: scripted.value.withLock { $0 } ?? interruption, timeout: timeout)
    }
}

/// What happened to a job in a ``JobRunner``.
public struct JobRun<Parameters: JobParameters>: Sendable {
    /// The final state, or `scheduled` if the job waits in a step for something that never comes.
    public let state: JobState
    /// What the worker's rules decided after each call of the handler, in order. A crash is listed only if it makes the job
    /// indeterminate. If the job winds down, its end is listed once, after the attempts of its undos.
    public let attempts: [Settlement]
    /// All progress that the handler reported.
    public let progress: [JobProgress]
    /// For each call of the handler, the lines that it logged with `context.logger`. As in the fleet, the middle of a long log is left out.
    public let logs: [[JobLogLine]]
    /// The jobs that the handler enqueued with `context.enqueue` in all attempts, each key once. The runner does not run them.
    public let enqueued: [EnqueuedJob]
    /// Its steps and waits, in the order in which they were first written.
    public let steps: [StepReport]
    /// The time that the runner has skipped: the job's delay, sleeps, waits for signals and children, and pauses between attempts.
    public let skippedTime: Duration
    let result: JobResult

    /// The error that ended the job; nil if it succeeded.
    public var failure: JobFailure? { attempts.last?.failure }

    /// The output as JSON. Throws the `FleetClientError` that a client would get if the job did not succeed.
    public var output: RawJSON {
        get throws {
            guard state == .scheduled else { return try ResultMessage(result.document, of: result.identity).output }
            let names = steps.filter { $0.state == .waiting }.map { "'\($0.name)'" }.joined(separator: ", ")
            throw FleetClientError.invalid(
                "\(result.identity) would wait for ever in the step \(names); add its signal, or an answer to its call, to the script"
            )
        }
    }
}

extension JobRun where Parameters.Output: Decodable {
    /// The output, decoded as a client decodes it.
    public var value: Parameters.Output {
        get throws { try ResultMessage.decode(try output, of: result.identity) }
    }
}

extension JobRun where Parameters.Output == Void {
    /// Throws unless the job has succeeded, as its handle does.
    public var value: Void {
        get throws { _ = try output }
    }
}

/// The steps of a job, as one attempt sees them.
private struct AttemptLedger: StepLedger {
    let memory: Shared<InMemorySteps>
    let token: Int64
    let onCrash: @Sendable () -> Void

    /// A handler cannot be killed. So after a crash its step throws, and no further step begins.
    static func steps(in memory: Shared<InMemorySteps>, token: Int64, undoReason: String?) -> AttemptSteps {
        struct Weak { weak var steps: AttemptSteps? }
        let own = Shared(Weak())
        let ledger = AttemptLedger(memory: memory, token: token) {
            _ = own.value.withLock(\.steps)?.end(.handedBack, after: nil, timeout: .zero)
        }
        let steps = AttemptSteps(ledger, hasSteps: !ledger.recordedSteps().isEmpty, undoReason: undoReason)
        own.value.withLock { $0.steps = steps }
        return steps
    }

    func recordedSteps() -> [[UInt8]: RecordedStep] { memory.value.withLock(\.recorded) }

    func write(_ write: StepWrite, step name: String, options: StepOptions) throws -> StepAnswer {
        let answer = try memory.value.withLock { try $0.write(write, step: name, options: options, token: token) }
        if answer == .stale { onCrash() }
        return answer
    }
}

/// A mutex that closures can capture.
final class Shared<Value: Sendable>: Sendable {
    let value: Mutex<Value>

    init(_ value: Value) { self.value = Mutex(value) }
}

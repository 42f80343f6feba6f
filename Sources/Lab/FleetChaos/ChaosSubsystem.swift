import CurlClient
import FleetModel
import Glibc

/// The job types of a run and their handlers. Each handler reports its effects and its token to the target.
package struct ChaosSubsystem: Sendable {
    package static let name = "chaos"
    private let curl: CurlMulti
    private let target: String

    /// - Parameter target: the URL of the run's target, `http://127.0.0.1:PORT`.
    package init(target: String) {
        self.target = target
        curl = CurlMulti(maxConnections: 64, maxConnectionsPerHost: 64, maxInFlight: 256)
    }

    package func close() async { await curl.close() }

    /// Short pauses between attempts, so that all retries finish during the run.
    private static let retry = RetryPolicy(
        backoff: .exponentialFullJitter(base: .milliseconds(100), cap: .seconds(1)), attemptsMax: 20)

    /// - Parameter isOldRelease: leaves out one type, so that the worker parks its jobs.
    package func definitions(isOldRelease: Bool) -> [JobDefinition] {
        [effect, parent, lock, once, failing, poison, steps, effect.renamed(Workload.groupedType)]
            + (isOldRelease ? [] : [effect.renamed(Workload.novelType)])
    }

    /// The only type of the worker for the harness's own jobs.
    package var probe: JobDefinition {
        JobDefinition(ProbeWork.self, retry: Self.retry) { (work: ProbeWork, _: JobContext) -> Void in
            while let gate = work.gate {
                let request = CurlRequest(method: "GET", url: "\(target)/gate/\(gate)", timeout: ChaosOptions.patience)
                if try await curl.perform(request).status == 200 { break }
                try await Task.sleep(for: .milliseconds(200))
            }
            guard let end = work.end else { return }
            throw JobFailure(end == "discarded" ? .permanent : .unsafe, code: "probe", message: "fails on purpose")
        }
    }

    private var effect: JobDefinition {
        JobDefinition(EffectWork.self, retry: Self.retry) { (work: EffectWork, context: JobContext) -> Int in
            if work.group != nil { try await report(.begin, work.nonce, context, group: work.group) }
            try await Task.sleep(for: .milliseconds(work.ms))
            try await report(.effect, work.nonce, context, group: work.group)
            if context.attempt <= work.failures {
                throw JobFailure(.transient, code: "chaos", message: "fails on purpose")
            }
            return context.attempt
        }
    }

    private var parent: JobDefinition {
        JobDefinition(ParentWork.self, retry: Self.retry) { (work: ParentWork, context: JobContext) -> Void in
            try await report(.effect, work.nonce, context)
            var jobs = try work.children.map { try Job(EffectWork(ms: 50, failures: 0, nonce: "first"), key: $0) }
            let last = jobs.removeLast()
            try await context.enqueue([last], after: [Upstream(context.identity)])
            // One by one, so that faults happen while a part of the plan is still missing.
            for job in jobs {
                try await context.enqueue([job], before: "\(last.identity)")
                try await Task.sleep(for: .milliseconds(200))
            }
        }
    }

    private var lock: JobDefinition {
        JobDefinition(LockWork.self, retry: Self.retry) { (work: LockWork, context: JobContext) -> Int64 in
            try await context.withLock(work.lock, within: .seconds(60)) { held in
                try await report(.begin, work.nonce, context, lock: held)
                try await Task.sleep(for: .milliseconds(work.ms))
                try await report(.end, work.nonce, context, lock: held)
                return held.token
            }
        }
    }

    private var once: JobDefinition {
        JobDefinition(OnceWork.self, retry: Self.retry, isRepeatable: false) {
            (work: OnceWork, context: JobContext) -> Void in
            do { try await report(.effect, work.nonce, context) } catch let failure as JobFailure {
                // The report may have reached the target, so the job must not be repeated.
                throw JobFailure(.unsafe, code: failure.code, message: failure.message)
            }
            try await Task.sleep(for: .milliseconds(work.ms))
        }
    }

    private var failing: JobDefinition {
        JobDefinition(FailingWork.self, retry: Self.retry) { (work: FailingWork, context: JobContext) -> Void in
            try await report(.attempt, work.nonce, context)
            throw JobFailure(.permanent, code: "failing", message: "fails permanently on purpose")
        }
    }

    private var poison: JobDefinition {
        JobDefinition(PoisonWork.self, retry: Self.retry) { (work: PoisonWork, context: JobContext) -> Void in
            try await report(.attempt, work.nonce, context)
            kill(getpid(), SIGKILL)
        }
    }

    private var steps: JobDefinition {
        JobDefinition(StepsWork.self, retry: Self.retry) { (work: StepsWork, context: JobContext) -> String in
            try await work.perform(on: Steps(subsystem: self, context: context), token: context.token)
        }
    }

    private struct Steps: StepWorker {
        let subsystem: ChaosSubsystem
        let context: JobContext

        func effect(_ name: String, isRepeatable: Bool, doubt: Pipeline.Doubt) async throws {
            try await context.step(name, isRepeatable: isRepeatable) {
                try await doubt.around(isRepeatable: isRepeatable) {
                    try await subsystem.report(.effect, "first", context, stepName: name)
                }
            }
        }

        func undoableEffect(_ name: String) async throws {
            try await context.step(name) { (step: JobStep) async throws -> Void in
                try await subsystem.report(.effect, "first", context, stepName: step.name)
            } undo: { (undo: JobStep) async throws -> Void in
                try await subsystem.report(.effect, "first", context, stepName: undo.name)
            }
        }

        func sleep(_ name: String, for time: Duration) async throws { try await context.sleep(name, for: time) }

        func signal(_ name: String) async throws -> String {
            try await context.signal(Pipeline.go, step: name)
        }

        func call(_ name: String, _ work: StepsWork, key: String) async throws -> String {
            try await context.call(name, work, key: key)
        }
    }

    /// - Throws: a transient failure if the target did not answer or rejected the token.
    private func report(
        _ step: EffectReport.Step, _ nonce: String, _ context: JobContext, lock: LockGrant? = nil, group: String? = nil,
        stepName: String? = nil
    ) async throws {
        let report = EffectReport(
            step: step, key: context.idempotencyKey, token: context.token, nonce: nonce, group: group,
            stepName: stepName, lock: lock?.name, lockToken: lock?.token)
        let status = try await report.send(to: target, with: curl)
        switch status {
        case 200: return
        case 409:
            throw JobFailure(.transient, code: "stale-token", message: "the target has seen a newer token")
        default: throw JobFailure(.transient, code: "target", message: "the target answered \(status)")
        }
    }
}

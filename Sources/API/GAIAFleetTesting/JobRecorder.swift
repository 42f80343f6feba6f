import FleetModel
import GAIAFleetClient
import Synchronization

/// Records the jobs that your code sends. Pass its ``client`` to the code in place of a client for the broker.
///
/// ```swift
/// let recorder = JobRecorder()
/// try await signUp("Ada", recorder.client)
/// #expect(try recorder.parameters(of: Greet.self).map(\.name) == ["Ada"])
/// ```
///
/// Keys work as in the fleet. A repeat is not recorded again, and gets the result of the first job. A different job with the same key
/// is not recorded either, and its result is the rejection `conflict`.
///
/// Priorities and groups are checked and recorded. They have no effect here: no job waits for another of its group, or replaces one.
public struct JobRecorder: Sendable {
    /// It checks jobs and calls middleware like any other client. You do not have to run it.
    public let client: FleetClient
    private let transport: RecordingTransport

    /// Creates a recorder that has no jobs yet.
    ///
    /// - Parameters:
    ///   - runner: runs a job when your code first waits for its result, after the jobs in its `after`. The time limit of that wait and
    ///     the job's delay are ignored. If the job would be blocked or stay waiting, the wait ends at once with `timedOut`.
    ///   - middleware: the same as for your real client.
    public init(runner: JobRunner = JobRunner([]), middleware: [any JobMiddleware] = []) {
        transport = RecordingTransport(runner)
        client = FleetClient(transport: transport, name: "test", middleware: middleware)
    }

    /// The jobs that the fleet would run, in the order in which they were sent, with their keys, options and delays.
    public var jobs: [JobDocument] { transport.jobs }

    /// The schedules, sorted by name. They create no jobs here.
    public var schedules: [JobDocument] { transport.schedules }

    /// The signals that were sent, in order and without repeats.
    public var signals: [(job: JobIdentity, name: String, payload: RawJSON)] {
        transport.signals.map { ($0.job, $0.name, $0.payload) }
    }

    /// The parameters of the jobs of one type, decoded as a worker decodes them.
    public func parameters<Parameters: JobParameters>(of _: Parameters.Type) throws -> [Parameters] {
        try jobs.filter { $0.job.type == Parameters.type }.map {
            try PayloadCoding.decode(Parameters.self, from: $0.job.payload)
        }
    }
}

private final class RecordingTransport: JobTransport {
    private struct State {
        var jobs: [JobDocument] = []
        var schedules: [ExactText: JobDocument] = [:]
        var signals: [JobSignal] = []
        var byIdentity: [JobIdentity: JobDocument] = [:]
        /// All handles of a job share one run.
        var runs: [JobIdentity: Task<JobResult, any Error>] = [:]
    }

    private let runner: JobRunner
    private let state = Mutex(State())

    init(_ runner: JobRunner) { self.runner = runner }

    var jobs: [JobDocument] { state.withLock { $0.jobs } }

    var schedules: [JobDocument] { state.withLock { $0.schedules.values.sorted { $0.job.key < $1.job.key } } }

    func put(schedule: JobDocument) { state.withLock { $0.schedules[ExactText(schedule.job.key)] = schedule } }

    var signals: [JobSignal] { state.withLock { $0.signals } }

    func send(_ signal: JobSignal) throws {
        let first = state.withLock { state -> JobSignal in
            let first = state.signals.first { $0.job == signal.job && ExactText($0.key) == ExactText(signal.key) }
            if first == nil { state.signals.append(signal) }
            return first ?? signal
        }
        if first.name == signal.name, RawJSON.areSame(first.payload.text, signal.payload.text) { return }
        throw FleetClientError.rejected(
            signal.job, reason: SignalRefusal.Reason.conflict.rawValue,
            message: "the key belongs to another signal; give the signal '\(signal.name)' a key of its own")
    }

    func run() async {
        let (never, continuation) = AsyncStream<Never>.makeStream()
        for await _ in never {}
        continuation.finish()
    }

    func send(_ documents: [JobDocument]) -> [PendingResult] {
        documents.map { document -> PendingResult in
            let first = record(document)
            guard first.job.type == document.job.type, RawJSON.areSame(first.payload, document.payload) else {
                return { _ in
                    throw FleetClientError.rejected(
                        first.job.identity, reason: "conflict",
                        message: "the key already belongs to a job with another type or payload; use a new key")
                }
            }
            return { _ in try await self.result(of: first)?.document }
        }
    }

    /// - Returns: the first job with this key.
    private func record(_ document: JobDocument) -> JobDocument {
        state.withLock { state in
            if let first = state.byIdentity[document.job.identity] { return first }
            state.byIdentity[document.job.identity] = document
            state.jobs.append(document)
            return document
        }
    }

    /// Runs the job's upstream jobs, and then the job.
    ///
    /// - Parameter downstream: the jobs that led here.
    /// - Returns: nil if the job would wait: an upstream job was not sent or blocks it, or a signal was not sent.
    private func result(of document: JobDocument, downstream: Set<JobIdentity> = []) async throws -> JobResult? {
        let job = document.job
        if downstream.contains(job.identity) {
            throw FleetClientError.invalid("\(job.identity) would wait for itself; remove the cycle from 'after'")
        }
        var results: [UpstreamResult] = []
        if state.withLock({ $0.runs[job.identity] == nil }) {
            for upstream in document.after {
                guard let result = try await result(of: upstream, downstream: downstream.union([job.identity])),
                    result.state == .succeeded || upstream.always
                else { return nil }
                results.append(result)
            }
        }
        let run = state.withLock { [results] state -> Task<JobResult, any Error> in
            if let run = state.runs[job.identity] { return run }
            let script = state.signals.filter { $0.job == job.identity }.map {
                ScriptEntry(name: $0.name, content: .signal(payload: $0.payload.text, after: .zero))
            }
            let run = Task { [runner] in
                try await runner.run(job, RecordedWorkflows(upstream: results), script: script).result
            }
            state.runs[job.identity] = run
            return run
        }
        let result = try await run.value
        return result.state == .scheduled ? nil : result
    }

    private func result(of upstream: Upstream, downstream: Set<JobIdentity>) async throws -> UpstreamResult? {
        let job = try Upstream.identity(upstream.job)
        guard let document = state.withLock({ $0.byIdentity[job] }) else { return nil }
        do {
            return try await result(of: document, downstream: downstream).map {
                UpstreamResult(job: job, state: $0.state, output: $0.output.map(RawJSON.init(unchecked:)))
            }
        } catch FleetClientError.rejected {
            return UpstreamResult(job: job, state: .discarded, output: nil)
        }
    }
}

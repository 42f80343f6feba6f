import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetDispatcher
import FleetDuties
import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import GAIAFleetClient
import Logging
import Synchronization

extension FleetClientError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { .unavailable }
}

/// The ledger as a producer sees it. A producer needs only the broker, so the ledger can be missing.
private final class ProducerLedger: LedgerReader {
    private let configuration: FleetConfiguration
    private let fleet = Mutex<FleetTypes?>(nil)

    init(_ configuration: FleetConfiguration) { self.configuration = configuration }

    func knownTypes(for wanted: Set<JobType>) async throws -> KnownTypes {
        let types = try await FleetTypes(configuration, "gaia enqueue")
        fleet.withLock { $0 = types }
        var subsystems = types.known.subsystems
        // Without the ledger, its queue is the only sign of another service's subsystem.
        for subsystem in Set(wanted.map(\.subsystem)).subtracting(subsystems) where !types.isComplete {
            let hasQueue = try await AMQPSession.withConnection(try configuration.amqp("gaia enqueue")) { session in
                // If the broker hides the queue and it is missing, the dispatcher rejects the job.
                try await session.look(at: FleetBroker.jobsQueue(subsystem)) != .missing
            }
            if hasQueue { subsystems.insert(subsystem) }
        }
        return KnownTypes(subsystems: subsystems, types: types.known.types)
    }

    func typeDetails() -> (records: [JobTypeRecord], definitions: [JobDefinition]) {
        fleet.withLock { ($0?.types ?? [], $0?.definitions ?? []) }
    }

    func schemas(of type: JobType) async -> [String] {
        // Without the ledger, the schema at hand decides.
        (try? await configuration.askLedger("gaia enqueue") { try await $0.schemas(of: type) }) ?? []
    }

    func releases(of type: JobType) async -> [TypeRelease] {
        // Without the ledger, the schema at hand decides.
        (try? await configuration.askLedger("gaia enqueue") { try await $0.releases(of: type) }) ?? []
    }

    func roots() async throws -> [RootRecord] {
        try await configuration.askLedger("gaia enqueue") { try await $0.roots() }
    }

    func compareWithLedger(_ documents: [JobDocument]) async throws -> [ScheduleAnswer?] {
        try await configuration.askLedger("gaia enqueue") { try await $0.compareWithLedger(documents) }
    }
}

/// How `gaia enqueue` reaches the fleet.
protocol JobSender: Sendable {
    /// - Returns: a report for each job, in the same order. A job is refused if it waits for one that is refused.
    func send(_ documents: [JobDocument]) async throws -> [EnqueueResult]
    /// - Returns: the `data` of the job's result, unless the job was refused.
    func sendAndWait(_ document: JobDocument) async throws -> (report: EnqueueResult, result: RawJSON?)
}

/// The connections of one `gaia enqueue` to the broker. Its `Enqueuer` checks the jobs as for any other request. All its
/// steps share one time limit.
struct EnqueueSession: JobSender {
    private let transport: BrokerTransport
    private let enqueuer: Enqueuer
    private let timeout: Duration
    /// When the current step times out.
    private var deadline: ContinuousClock.Instant

    private var left: Duration { max(deadline - .now, .zero) }

    static func open(_ configuration: FleetConfiguration, timeout: Duration) async throws -> EnqueueSession {
        let logger = configuration.logger.quiet(below: .error)
        let deadline = ContinuousClock.now + timeout
        var amqp = try configuration.amqp("gaia enqueue")
        // This timeout applies twice: to the connection and to the login.
        amqp.connectTimeout = min(amqp.connectTimeout, timeout / 2)
        amqp.stallTimeout = min(amqp.stallTimeout, timeout)
        // This fails at once with a reason. The producer and the consumer would retry instead.
        try await FleetBroker.awaitReady(
            amqp, FleetBroker.topology(subsystems: configuration.features.subsystems),
            limit: min(timeout, configuration.shared.startWait), logger: configuration.logger)
        let left = max(deadline - .now, .milliseconds(1))
        let enqueuer = Enqueuer(
            ledger: ProducerLedger(configuration), schedules: nil, publisher: nil,
            payloadBytesMax: configuration.shared.payloadBytesMax,
            check: configuration.features.jobCheck, patience: timeout, uncheckedAfter: timeout / 2)
        return EnqueueSession(
            transport: BrokerTransport(amqp, timeout: left, logger: logger), enqueuer: enqueuer, timeout: timeout,
            deadline: deadline)
    }

    func use<Value: Sendable>(_ body: (EnqueueSession) async throws -> Value) async throws -> Value {
        try await transport.use { try await body(self) }
    }

    func send(_ documents: [JobDocument]) async throws -> [EnqueueResult] {
        // Each batch has the full timeout.
        var session = self
        session.deadline = .now + timeout
        return try await session.enqueue(documents)
    }

    func sendAndWait(_ document: JobDocument) async throws -> (report: EnqueueResult, result: RawJSON?) {
        let (reports, results) = try await transport.expectingResults(of: [document], within: left, send: enqueue)
        guard let pending = results.first else { return (reports[0], nil) }
        guard let body = try await pending(left) else { throw FleetClientError.timedOut(document.job.identity) }
        let result = try ResultMessage(body, of: document.job.identity)
        guard JobState(rawValue: result.outcome) == nil else { return (reports[0], result.data) }
        // A worker has refused the job.
        let error = result.data["error"]
        let status: EnqueueResult.Status = error?["code"]?.string == "conflict" ? .conflict : .invalid
        return (EnqueueResult(document.job, status, error?["message"]?.string), nil)
    }

    private func enqueue(_ documents: [JobDocument]) async throws -> [EnqueueResult] {
        try await enqueuer.enqueue(documents.map { .success($0) }, producer: "gaia enqueue") { accepted in
            try await transport.enqueue(accepted, within: left)
        }
    }
}

import AMQPClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import GAIAFleetClient
import Logging
import Synchronization

extension FleetClientError: ExitStatusError {
    package var exitStatus: ProcessFailure.Status { .unavailable }
}

/// A cache of the types that the fleet knows, so that a session does not read them again for each batch.
private final class SeenTypes: Sendable {
    let types = Mutex(KnownTypes(types: [NoopParameters.type.name]))
}

/// The connections of one `gaia enqueue`. Unlike a `FleetClient`, it refuses types that the fleet does not know, and all its steps
/// share one time limit.
package struct EnqueueSession: Sendable {
    private let configuration: FleetConfiguration
    private let transport: BrokerTransport
    private let seen = SeenTypes()
    private let timeout: Duration
    /// When the current step times out.
    private var deadline: ContinuousClock.Instant

    var left: Duration { max(deadline - .now, .zero) }

    /// The same connections with a new deadline: the full timeout from now.
    package var withFreshDeadline: EnqueueSession {
        var session = self
        session.deadline = .now + timeout
        return session
    }

    package static func open(_ configuration: FleetConfiguration, timeout: Duration) async throws -> EnqueueSession {
        var logger = configuration.logger
        logger.logLevel = max(logger.logLevel, .error)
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
        return EnqueueSession(
            configuration: configuration, transport: BrokerTransport(amqp, timeout: left, logger: logger),
            timeout: timeout, deadline: deadline)
    }

    package func use<Value: Sendable>(_ body: (EnqueueSession) async throws -> Value) async throws -> Value {
        try await transport.use { try await body(self) }
    }

    /// Enqueues jobs as one request: a job is refused if it waits for one that is refused.
    ///
    /// - Parameters:
    ///   - invalid: the jobs of the request that could not be read.
    ///   - refused: jobs of the request that were refused before this call, and whether for good.
    func enqueue(
        _ documents: [JobDocument], invalid: [InvalidJobDocument] = [],
        refused: [(job: JobIdentity, isFinal: Bool)] = [],
        withResults: Bool = false
    ) async throws -> [EnqueueReport] {
        let unknown = try await self.refusals(Set(documents.lazy.filter(\.isImmediate).map(\.job.type)))
        let off = configuration.features.refusedSubsystems
        var refusals = documents.map { document -> EnqueueReport? in
            if let refusal = off[document.job.type.subsystem] {
                return EnqueueReport(status: "invalid", message: refusal)
            }
            return unknown[document.job.type].flatMap {
                document.isImmediate ? EnqueueReport(status: "invalid", message: $0.description) : nil
            }
        }
        var dependencies = RequestDependencies(documents)
        var forGood = invalid.flatMap { dependencies.refuseDependents(of: $0) }
        forGood += refused.filter(\.isFinal).flatMap { dependencies.refuseDependents(of: $0.job) }
        for line in refusals.indices where refusals[line] != nil { forGood += dependencies.refuseDependents(of: line) }
        for refusal in forGood { refusals[refusal.line] = EnqueueReport(status: "invalid", message: refusal.message) }
        for refusal in refused.flatMap({ dependencies.refuseDependents(of: $0.job) })
        where refusals[refusal.line] == nil {
            refusals[refusal.line] = EnqueueReport(status: "failed", message: refusal.message)
        }
        let accepted = zip(documents, refusals).filter { $1 == nil }.map(\.0)
        var reports = try await transport.enqueue(accepted, withResults: withResults, within: left)[...]
        return refusals.map { $0 ?? reports.removeFirst() }
    }

    /// Types that no worker handles. For scheduled jobs, the dispatcher checks this.
    private func refusals(_ types: Set<JobType>) async throws -> [JobType: UnknownJobType] {
        let seen = seen.types.withLock { $0 }
        if types.allSatisfy({ seen.accepts($0) }) { return [:] }
        let fleet = try await FleetTypes(configuration, "gaia enqueue")
        self.seen.types.withLock { $0 = fleet.known }
        var refusals: [JobType: UnknownJobType] = [:]
        for type in types {
            guard let refusal = fleet.known.refusal(of: type) else { continue }
            if !fleet.isComplete, !refusal.isSubsystemKnown, try await hasQueue(type.subsystem) { continue }
            refusals[type] = refusal
        }
        return refusals
    }

    /// Whether the subsystem has a queue. Without the ledger, this is the only sign of another service's subsystem.
    private func hasQueue(_ subsystem: String) async throws -> Bool {
        try await AMQPSession.withConnection(try configuration.amqp("gaia enqueue")) { session in
            try await session.queueStatus(FleetBroker.jobsQueue(subsystem)) != nil
        }
    }

    /// Asks the dispatcher to enqueue the jobs.
    package func request(_ documents: [JobDocument]) async throws -> [EnqueueReport] {
        try await transport.request(documents, within: left)
    }
}

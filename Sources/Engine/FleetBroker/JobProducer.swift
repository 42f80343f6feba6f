import AMQPClient
import FleetModel
import Logging
import Synchronization

/// Publishes jobs to the fleet, with publisher confirms.
///
/// ```swift
/// let producer = JobProducer(configuration, logger: logger)
/// async let link: Void = producer.run()
/// let outcomes = await producer.enqueue([try Job(Greet(name: "Ada"), key: "greet-ada")])
/// await producer.close()
/// ```
package final class JobProducer: Sendable {
    package let publisher: AMQPPublisher
    private let queues: QueueLookup

    package init(_ configuration: AMQPConfiguration, publishTimeout: Duration = .seconds(30), logger: Logger) {
        publisher = AMQPPublisher(
            configuration: configuration, topology: AMQPTopology(), publishTimeout: publishTimeout, logger: logger)
        queues = QueueLookup(configuration, timeout: publishTimeout)
    }

    /// Connects, and reconnects when the connection is lost, until ``close()`` is called. Throws only errors that a retry cannot
    /// fix.
    package func run() async throws(AMQPError) { try await publisher.run() }

    /// Closes the connection.
    package func close() async { await publisher.close() }

    /// Publishes jobs and waits until the broker has confirmed them. Jobs whose subsystem has no queue are not published.
    ///
    /// - Returns: an outcome for each job, in the same order. After `unknown`, enqueue the job again with the same key: it may or
    ///   may not be in the queue. A duplicate does no harm.
    package func enqueue(_ jobs: [Job]) async -> [EnqueueOutcome] {
        let missing = await queues.missing(for: jobs)
        let refusals = jobs.map {
            missing.contains($0.type.subsystem) ? "\(UnknownJobType(type: $0.type))" : $0.flawInOrder
        }
        if refusals.allSatisfy({ $0 == nil }) { return await publish(jobs) }
        var published = await publish(zip(jobs, refusals).filter { $1 == nil }.map(\.0))[...]
        return refusals.map { $0.map { .failed($0) } ?? published.removeFirst() }
    }

    private func publish(_ jobs: [Job]) async -> [EnqueueOutcome] {
        let now = WallClock.milliseconds
        return await publisher.publish(jobs.map { $0.message(publishedAt: now) }).map { EnqueueOutcome($0) }
    }
}

/// Checks whether subsystems have a queue. Publishing does not show this, not even with mandatory messages, because messages
/// without a queue are routed to `gaia.unroutable`.
private final class QueueLookup: Sendable {
    private let configuration: AMQPConfiguration
    /// The checks that run, which concurrent callers share, and those that have found a queue.
    private let checks = Mutex<[String: Task<Bool?, Never>]>([:])

    init(_ configuration: AMQPConfiguration, timeout: Duration) {
        var configuration = configuration
        configuration.connectTimeout = min(configuration.connectTimeout, timeout)
        self.configuration = configuration
    }

    /// - Returns: the subsystems of these jobs that have no queue. If the broker does not answer, a subsystem is not included.
    func missing(for jobs: [Job]) async -> Set<String> {
        var missing: Set<String> = []
        for subsystem in Set(jobs.lazy.map(\.type.subsystem)) {
            if await hasQueue(subsystem) == false { missing.insert(subsystem) }
        }
        return missing
    }

    /// - Returns: nil if the broker did not answer. Publishing will show whether it works.
    private func hasQueue(_ subsystem: String) async -> Bool? {
        let check = checks.withLock { checks in
            if let check = checks[subsystem] { return check }
            let check = Task<Bool?, Never> { [configuration] in
                try? await AMQPSession.withConnection(configuration) { session in
                    try await session.hasQueue(FleetBroker.jobsQueue(subsystem))
                }
            }
            checks[subsystem] = check
            return check
        }
        let answer = await check.value
        if answer != true { checks.withLock { $0[subsystem] = nil } }
        return answer
    }
}

/// Whether a job reached the broker.
package enum EnqueueOutcome: Sendable, Equatable {
    /// The broker has stored the job.
    case queued
    /// The job is not in the broker. Fix the cause and publish it again.
    case failed(String)
    /// The connection was lost before the confirm, so the job may be in the broker. Publish it again with the same key.
    case unknown(String)

    package init(_ outcome: AMQPPublishOutcome) {
        switch outcome {
        case .confirmed: self = .queued
        case .returned(let code, let reason): self = .failed("there is no queue for it: \(code) \(reason)")
        case .refused: self = .failed("the broker rejected it: the queue is full or has lost its majority")
        case .unknown(let reason): self = .unknown(reason)
        case .notSent(let reason), .unsendable(let reason): self = .failed(reason)
        }
    }
}

extension EnqueueResult {
    /// Notes what the broker has answered for the job, or for the request that has it.
    package mutating func note(_ outcome: EnqueueOutcome) {
        switch outcome {
        case .queued: break
        case .failed(let reason): (status, message) = (.failed, reason)
        case .unknown(let reason):
            (status, message) = (.unknown, "the job may be enqueued or not; send the request again: \(reason)")
        }
    }
}

import AMQPClient
import FleetBroker
import FleetDuties
import FleetStore
import Logging

/// While this dispatcher leads, measures the ``Demand`` of each subsystem for autoscalers. It is no ``Duty``, because it keeps a
/// connection to the broker between its rounds.
struct DemandService: Sendable {
    let store: FleetStore
    let amqp: AMQPConfiguration
    let record: LeadershipRecord
    let logger: Logger

    static let interval: Duration = .seconds(2)
    /// The least pause after a round, as a multiple of its time in the database. So it uses at most a tenth of one connection.
    static let idleFactor = 9

    private var leads: Bool { !Task.isCancelled && record.now.term != nil }

    /// Runs until the task is cancelled.
    func run() async {
        var amqp = self.amqp
        amqp.connectionName = "gaia demand"
        // A silent broker holds up a round, and the shutdown, for this long.
        amqp.stallTimeout = min(amqp.stallTimeout, amqp.connectTimeout)
        // Cancellation ends a sleep and then the loop.
        while !Task.isCancelled {
            try? await Task.sleep(for: Self.interval)
            guard leads else { continue }
            do {
                try await AMQPSession.withConnection(amqp) { session in
                    while leads { if let failure = await round(session) { throw failure } }
                }
            } catch {
                failed(error)
                _ = await round(nil)
            }
        }
    }

    private func failed(_ error: any Error) {
        guard leads else { return }
        if record.now.duties["demand"]?.error == nil { logger.warning("demand: \(error)") }
        record.failed("demand", "\(error)")
    }

    /// Measures and pauses. What cannot be measured is not reported, because an old value or a 0 would mislead an autoscaler.
    ///
    /// - Returns: the broker's error.
    private func round(_ session: AMQPSession?) async -> AMQPError? {
        var demands: [Demand] = []
        var took = Duration.zero
        do {
            var isComplete = session != nil
            for subsystem in try await store.knownSubsystems() {
                let queued = try await session?.queued(subsystem)
                let began = ContinuousClock.now
                do {
                    if let demand = try await store.demand(of: subsystem, queued: queued) { demands.append(demand) }
                } catch {
                    // The other subsystems keep their gauges.
                    failed(error)
                    isComplete = false
                }
                took += .now - began
            }
            if isComplete { record.done("demand", took) }
        } catch let error as AMQPError {
            return error
        } catch {
            failed(error)
        }
        record.measured(demands)
        try? await Task.sleep(for: min(max(Self.interval, took * Self.idleFactor), .seconds(30)))
        return nil
    }
}

extension AMQPSession {
    /// Nil if the broker hides the queue.
    fileprivate func queued(_ subsystem: String) async throws -> (messages: Int, consumers: Int)? {
        switch try await look(at: FleetBroker.jobsQueue(subsystem)) {
        case .found(let status): return (status.messages, status.consumers)
        case .missing: return (0, 0)
        case .hidden: return nil
        }
    }
}

import AMQPClient
import FleetBroker
import FleetModel
import Synchronization

/// Polls the queues, and reports a snapshot or an error each time.
package final class BrokerWatch: Sendable {
    private struct State {
        var subsystems: [String]
        /// Queues that did not exist, and when that was checked.
        var missing: [String: ContinuousClock.Instant] = [:]
    }

    private let amqp: AMQPConfiguration
    /// Nil if no management plugin is configured.
    private let management: ManagementStats.Client?
    private let interval: Duration
    private let state: Mutex<State>
    /// The last answer of the management plugin or its error; nil before the first one.
    private let lastStats = Mutex<Result<ManagementStats, WatchFault>?>(nil)
    /// The broker's alarm over AMQP, for use without the management plugin.
    private let alarm = Mutex<String?>(nil)

    /// How often a missing queue is checked again. The broker closes the channel for each check of a missing queue.
    static let missingInterval: Duration = .seconds(30)
    /// How often the management plugin is polled. It updates its own counts every five seconds.
    static let statsInterval: Duration = .seconds(5)

    package init(
        _ amqp: AMQPConfiguration, _ management: ManagementStats.Client?, subsystems: [String], interval: Duration
    ) {
        (self.amqp, self.management, self.interval) = (amqp, management, interval)
        state = Mutex(State(subsystems: subsystems))
    }

    /// Adds the queues of subsystems that workers serve.
    package func add(_ subsystems: some Sequence<String>) {
        state.withLock { state in
            for subsystem in subsystems where !state.subsystems.contains(subsystem) {
                state.subsystems.append(subsystem)
            }
            state.subsystems.sort()
        }
    }

    package func run(_ tell: @escaping @Sendable (Result<BrokerSnapshot, WatchFault>) -> Void) async {
        await withDiscardingTaskGroup { group in
            group.addTask {
                guard let management = self.management else { return await self.pollAlarm() }
                await self.pollStats(management)
            }
            group.addTask {
                while !Task.isCancelled {
                    do {
                        try await AMQPSession.withConnection(self.amqp) { session in
                            while !Task.isCancelled {
                                let startedAt = ContinuousClock.now
                                tell(.success(try await self.readQueues(session)))
                                try await Task.sleep(until: startedAt + self.interval, clock: .continuous)
                            }
                        }
                    } catch {
                        if Task.isCancelled { return }
                        tell(.failure(WatchFault(error)))
                    }
                    try? await Task.sleep(for: max(self.interval, .seconds(1)))
                }
            }
        }
    }

    private func readQueues(_ session: AMQPSession) async throws -> BrokerSnapshot {
        let names =
            state.withLock { $0.subsystems }.map(FleetBroker.jobsQueue)
            + [FleetBroker.enqueueQueue, FleetBroker.orderedQueue, FleetBroker.deadQueue, FleetBroker.unroutableQueue]
        let (stats, fault): (ManagementStats?, WatchFault?) =
            switch lastStats.withLock({ $0 }) {
            case .success(let stats): (stats, nil)
            case .failure(let fault): (nil, fault)
            case nil: (nil, nil)
            }
        var queues: [BrokerSnapshot.Queue] = []
        for name in names {
            let isKnownMissing = state.withLock { state in
                state.missing[name].map { ContinuousClock.now - $0 < Self.missingInterval } ?? false
            }
            let status = isKnownMissing ? nil : try await session.queueStatus(name)
            if !isKnownMissing { state.withLock { $0.missing[name] = status == nil ? .now : nil } }
            queues.append(
                BrokerSnapshot.Queue(
                    name: name, ready: status?.messages, consumers: status?.consumers,
                    unacknowledged: stats?.unacknowledged[name]))
        }
        if management == nil { return BrokerSnapshot(queues: queues, alarm: alarm.withLock { $0 }) }
        return BrokerSnapshot(queues: queues, alarms: stats?.alarms ?? [], managementFault: fault?.description)
    }

    private func pollAlarm() async {
        while !Task.isCancelled {
            do {
                let answer = try await AMQPSession.withConnection(amqp) { try await $0.alarm() }
                alarm.withLock { $0 = answer }
            } catch {
                // The poll of the queues reports that the broker does not answer.
                alarm.withLock { $0 = nil }
            }
            try? await Task.sleep(for: Self.statsInterval)
        }
    }

    private func pollStats(_ management: ManagementStats.Client) async {
        while !Task.isCancelled {
            let answer: Result<ManagementStats, WatchFault>
            do { answer = .success(try await management.ask()) } catch { answer = .failure(WatchFault(error)) }
            if Task.isCancelled { return }
            lastStats.withLock { $0 = answer }
            try? await Task.sleep(for: Self.statsInterval)
        }
    }
}

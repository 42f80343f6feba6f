import FleetDoctor
import FleetModel
import FleetStatus
import FleetStore
import Logging
import Synchronization

/// Watches the fleet for all visitors of this process, so that more visitors do not cause more queries.
final class FleetWatch: Sendable {
    struct State: Sendable {
        var snapshot: FleetSnapshot
        var history = History()
        var lastHour = LastAnswer<LastHour>()
        var doctor = LastAnswer<DoctorReport>()
        /// Since when each queue has had messages but no consumer. The broker does not tell the age of a message.
        var unservedSince: [String: Double] = [:]
        /// Seconds since the start of the watch.
        var now = 0.0

        var frame: FleetFrame { FleetFrame(snapshot, history, now: now, interval: FleetWatch.interval / .seconds(1)) }
    }

    static let interval: Duration = .seconds(1)
    private static let doctorInterval: Duration = .seconds(60)
    private static let historyInterval: Duration = .seconds(3)
    /// How long the first visitor waits for data.
    private static let firstWait: Duration = .milliseconds(200)

    private let servers: DoctorConfiguration
    private let state: Mutex<State>
    private let start = ContinuousClock.now
    private let wasRead = Atomic(false)
    private let hasData = AsyncSignal()

    init(_ servers: DoctorConfiguration) {
        self.servers = servers
        state = Mutex(State(snapshot: FleetSnapshot(known: servers.subsystems, startedAt: 0)))
    }

    private var now: Double { (ContinuousClock.now - start) / .seconds(1) }

    func read() async -> State {
        if !wasRead.exchange(true, ordering: .relaxed) { await hasData.wait(atMost: Self.firstWait) }
        var copy = state.withLock { $0 }
        copy.now = now
        return copy
    }

    func run() async {
        let management = servers.management.map { ManagementStats.Client($0, virtualHost: servers.amqp.virtualHost) }
        let broker = BrokerWatch(servers.amqp, management, subsystems: servers.subsystems, interval: Self.interval)
        let ledger = LedgerWatch(
            database: servers.database, interval: Self.interval, parts: servers.parts, isDetailed: true)
        await withDiscardingTaskGroup { group in
            group.addTask {
                await ledger.run { answer in
                    if case .success(let content) = answer { broker.add(content.subsystems) }
                    self.update {
                        $0.snapshot.ledger.note(answer, at: self.now)
                        if case .success(let content) = answer { $0.history.add(content, at: self.now) }
                    }
                } then: {
                    await self.readLastHour($0)
                }
            }
            group.addTask { await broker.run { self.note($0) } }
            group.addTask { await self.examine() }
        }
    }

    private func note(_ answer: Result<BrokerSnapshot, WatchFault>) {
        update { state in
            state.snapshot.broker.note(answer, at: now)
            for queue in state.snapshot.broker.content?.queues ?? [] {
                let isUnserved = queue.consumers == 0 && queue.ready != 0
                state.unservedSince[queue.name] = isUnserved ? state.unservedSince[queue.name] ?? now : nil
            }
        }
    }

    private func readLastHour(_ store: FleetStore) async {
        if let age = state.withLock({ $0.lastHour.age(at: now) }), .seconds(age) < Self.historyInterval { return }
        do {
            let hour = try await LastHour(reading: store)
            update { $0.lastHour.saw(hour, at: now) }
        } catch {
            update { $0.lastHour.failed("\(error)") }
        }
    }

    private func examine() async {
        // The report contains the errors, so do not log them.
        let doctor = FleetDoctor(servers, logger: Logger(label: "gaia doctor") { _ in SwiftLogNoOpLogHandler() })
        // The first page goes first. Only cancellation ends the sleep early.
        var pause = Self.interval
        while (try? await Task.sleep(for: pause)) != nil {
            let report = await doctor.examine()
            update { $0.doctor.saw(report, at: now) }
            pause = Self.doctorInterval
        }
    }

    private func update(_ change: (inout State) -> Void) {
        let isComplete = state.withLock { state in
            change(&state)
            return state.lastHour.seenAt != nil && state.snapshot.broker.seenAt != nil
        }
        if isComplete { hasData.notify() }
    }
}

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
    private let status: StatusWatch
    private let state: Mutex<State>
    private let wasRead = Atomic(false)
    private let hasData = AsyncSignal()

    init(_ servers: DoctorConfiguration) {
        self.servers = servers
        let status = StatusWatch(
            amqp: servers.amqp, database: servers.database, management: servers.management, known: servers.subsystems,
            parts: servers.parts, interval: Self.interval, isDetailed: true)
        self.status = status
        state = Mutex(State(snapshot: status.current.snapshot))
    }

    private var now: Double { status.now }

    func read() async -> State {
        if !wasRead.exchange(true, ordering: .relaxed) { await hasData.wait(atMost: Self.firstWait) }
        var copy = state.withLock { $0 }
        copy.now = now
        return copy
    }

    func run() async {
        await withDiscardingTaskGroup { group in
            group.addTask { await self.status.run { await self.readLastHour($0) } }
            group.addTask { for await _ in self.status.changes { self.noteQueues() } }
            group.addTask { await self.examine() }
        }
    }

    private func noteQueues() {
        update { state in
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
            (state.snapshot, state.history) = status.current
            change(&state)
            return state.lastHour.seenAt != nil && state.snapshot.broker.seenAt != nil
        }
        if isComplete { hasData.notify() }
    }
}

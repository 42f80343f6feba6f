import PortableC
import Synchronization
import SystemThreads

/// Lets other threads shut down a connection's socket. They must do nothing else with it.
final class SocketControl: Sendable {
    /// Locked, so that the number is never used after the socket was closed. It may then belong to another file.
    private let descriptor = Mutex<Int32>(-1)

    func attach(_ descriptor: Int32) { self.descriptor.withLock { $0 = descriptor } }
    func detach() { descriptor.withLock { $0 = -1 } }

    /// Ends every blocking read or write on the socket at once.
    func abort() {
        descriptor.withLock { descriptor in
            if descriptor >= 0 { shutdown(descriptor, Int32(SHUT_RDWR)) }
        }
    }
}

/// Shuts down sockets whose owner hangs in a call of librabbitmq. There is one thread for the whole process.
final class Watchdog: Sendable {
    static let shared = Watchdog()

    private struct Watch {
        let control: SocketControl
        let deadline: MonotonicInstant
    }
    private struct State {
        var watches: [UInt64: Watch] = [:]
        var lastID: UInt64 = 0
        var isRunning = false
        var sleepsUntil: MonotonicInstant = .never
    }
    private let state = Mutex(State())
    private let wakeup = Wakeup.required()

    /// Runs `body`. If it takes longer than `limit`, the socket is shut down, which makes `body` fail.
    func guarding<Result: ~Copyable>(
        _ control: SocketControl, for limit: Duration, _ body: () throws(AMQPError) -> Result
    ) throws(AMQPError) -> Result {
        let id = try watch(control, until: MonotonicInstant.now + limit)
        defer { state.withLock { _ = $0.watches.removeValue(forKey: id) } }
        return try body()
    }

    private func watch(_ control: SocketControl, until deadline: MonotonicInstant) throws(AMQPError) -> UInt64 {
        let (id, mustWake) = try state.withLock { (state) throws(AMQPError) -> (UInt64, Bool) in
            if !state.isRunning { try IOThread.start(name: "amqp-watchdog") { self.run() } }
            state.isRunning = true
            state.lastID += 1
            state.watches[state.lastID] = Watch(control: control, deadline: deadline)
            // New deadlines are mostly later than the old ones, so the thread is rarely woken.
            return (state.lastID, deadline < state.sleepsUntil)
        }
        if mustWake { wakeup.signal() }
        return id
    }

    private func run() {
        while true {
            let (due, next) = state.withLock { state in
                let now = MonotonicInstant.now
                let due = state.watches.filter { $0.value.deadline <= now }
                for id in due.keys { state.watches[id] = nil }
                state.sleepsUntil = state.watches.values.map(\.deadline).min() ?? .never
                return (due.values.map(\.control), state.sleepsUntil)
            }
            for control in due { control.abort() }
            _ = Poll.wait(socket: -1, forWriting: false, wakeup: wakeup, until: next)
            wakeup.clear()
        }
    }
}

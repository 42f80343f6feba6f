import FleetModel
import PortableC
import Synchronization
import SystemThreads

/// Calls a function ten times a second, on a thread of its own.
///
/// A task could not do this. `Task.sleep` needs one of Swift's shared threads to wake up, and any code in the process can occupy
/// them all. The worker would then neither renew its lease, nor notice that it has lost it.
final class WorkerClock: Sendable {
    static let interval: Duration = .milliseconds(100)

    private let isStopped = Atomic(false)

    /// - Parameter tick: gets the number of the call. It must not block.
    init(_ tick: @escaping @Sendable (Int) -> Void) throws {
        try SystemThread.start("worker-clock") { [self] in
            for number in 1... {
                usleep(useconds_t(Self.interval / .microseconds(1)))
                if isStopped.load(ordering: .relaxed) { return }
                tick(number)
            }
        }
    }

    func stop() { isStopped.store(true, ordering: .relaxed) }
}

/// Notices when Swift's shared threads run no more tasks, because the application keeps them all.
final class SharedThreadsWatch: Sendable {
    private static let patience: Duration = .seconds(10)

    /// When the task that has not run yet was started.
    private let waitingSince = Mutex<ContinuousClock.Instant?>(nil)

    /// Starts a task there, unless the last one still waits.
    func probe() {
        let isFirst = waitingSince.withLock { since in
            defer { since = since ?? .now }
            return since == nil
        }
        if isFirst { Task { waitingSince.withLock { $0 = nil } } }
    }

    var areBlocked: Bool { waitingSince.withLock { $0.map { .now - $0 >= Self.patience } ?? false } }
}

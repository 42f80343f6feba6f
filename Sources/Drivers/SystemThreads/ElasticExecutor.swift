import DequeModule
internal import Dispatch
import PortableC
import Synchronization

/// Runs tasks that can compute or block for long, without holding up each other or Swift's own threads.
///
/// ```swift
/// let threads = ElasticExecutor("handler", threadsMax: 100)
/// Task(executorPreference: threads) { resize(image) }
/// ```
///
/// Like Swift's own pool, it uses one thread for each core. But a thread that has run one task for 5 ms without an `await` no longer
/// counts, so waiting tasks get another thread. Go's scheduler treats a long system call in the same way. A thread ends after ten
/// idle seconds, so there is nothing to close.
package final class ElasticExecutor: TaskExecutor {
    private enum Work {
        case job(UnownedJob)
        case closure(@Sendable () -> Void)
    }

    private struct State {
        var jobs = Deque<Work>()
        /// Each thread is named by the semaphore on which it sleeps. The last one is woken first, so that spare ones can end.
        var idle: [DispatchSemaphore] = []
        /// When each of the other threads has begun its job. Nil while it wakes up.
        var busySince: [ObjectIdentifier: MonotonicInstant?] = [:]
        var monitor = Monitor.absent
    }

    /// The thread that looks for stuck threads while jobs wait.
    private enum Monitor { case absent, asleep, awake }

    private enum Helper {
        case idle(DispatchSemaphore)
        case new(DispatchSemaphore)
    }

    private static let patience: Duration = .milliseconds(5)
    private static let idleSeconds = 10

    private let name: String
    private let width, threadsMax: Int
    private let state = Mutex(State())
    private let monitorWakeUp = DispatchSemaphore(value: 0)

    /// - Parameters:
    ///   - name: of its threads.
    ///   - width: how many threads run short jobs at once. The default is the number of cores.
    ///   - threadsMax: when this many are stuck, further tasks wait.
    package init(_ name: String, width: Int? = nil, threadsMax: Int) {
        (self.name, self.width, self.threadsMax) = (name, width ?? Int(gaia_usable_cores()), threadsMax)
    }

    package func enqueue(_ job: UnownedJob) { add(.job(job)) }

    /// Lets another executor run its jobs on these threads.
    package func run(_ closure: @escaping @Sendable () -> Void) { add(.closure(closure)) }

    private func add(_ job: Work) {
        let (helper, monitor) = state.withLock { state -> (Helper?, Monitor) in
            state.jobs.append(job)
            let helper = findHelper(&state)
            // Each job needs a thread that was woken for it, or the monitor.
            return (helper, helper == nil ? exchange(&state.monitor, with: .awake) : .awake)
        }
        if let helper { start(helper) }
        switch monitor {
        case .absent: startThread { self.watch() }
        case .asleep: monitorWakeUp.signal()
        case .awake: break
        }
    }

    /// Another thread for the waiting jobs. Nil if enough threads make progress.
    private func findHelper(_ state: inout State) -> Helper? {
        if state.busySince.count >= width {
            let stuckBefore = MonotonicInstant.now - Self.patience
            if state.busySince.values.count(where: { $0.map { $0 > stuckBefore } ?? true }) >= width { return nil }
        }
        let idle = state.idle.popLast()
        if idle == nil, state.busySince.count >= threadsMax { return nil }
        let thread = idle ?? DispatchSemaphore(value: 0)
        state.busySince.updateValue(nil, forKey: ObjectIdentifier(thread))
        return idle == nil ? .new(thread) : .idle(thread)
    }

    private func start(_ helper: Helper) {
        switch helper {
        case .idle(let thread): thread.signal()
        case .new(let thread): startThread { self.work(as: thread) }
        }
    }

    private func startThread(_ body: @escaping @Sendable () -> Void) {
        // At the system's limit on threads, the job must still run. Dispatch waits until it gets a thread.
        do { try SystemThread.start(name, body) } catch { DispatchQueue.global().async(execute: body) }
    }

    private func work(as thread: DispatchSemaphore) {
        repeat {
            while let job = nextJob(for: thread) {
                switch job {
                case .job(let job): job.runSynchronously(on: asUnownedTaskExecutor())
                case .closure(let closure): closure()
                }
            }
        } while isWoken(thread, unless: { Self.remove(thread, from: &$0) })
    }

    /// Nil makes the thread idle.
    private func nextJob(for thread: DispatchSemaphore) -> Work? {
        state.withLock { state in
            guard let job = state.jobs.popFirst() else {
                state.busySince.removeValue(forKey: ObjectIdentifier(thread))
                state.idle.append(thread)
                return nil
            }
            state.busySince[ObjectIdentifier(thread)] = MonotonicInstant.now
            return job
        }
    }

    private static func remove(_ thread: DispatchSemaphore, from state: inout State) -> Bool {
        guard let index = state.idle.firstIndex(where: { $0 === thread }) else { return false }
        state.idle.remove(at: index)
        return true
    }

    private func watch() {
        repeat {
            while isMonitorNeeded() {
                usleep(useconds_t(Self.patience / .microseconds(1)))
                while let helper = state.withLock({ $0.jobs.isEmpty ? nil : findHelper(&$0) }) { start(helper) }
            }
        } while isWoken(monitorWakeUp, unless: Self.removeMonitor)
    }

    private func isMonitorNeeded() -> Bool {
        state.withLock { state in
            if state.jobs.isEmpty { state.monitor = .asleep }
            return !state.jobs.isEmpty
        }
    }

    private static func removeMonitor(from state: inout State) -> Bool {
        if state.monitor == .asleep { state.monitor = .absent }
        return state.monitor == .absent
    }

    /// Sleeps until the thread is needed.
    ///
    /// - Parameter ends: called after the idle time. It returns false if somebody is just about to wake the thread.
    private func isWoken(_ thread: DispatchSemaphore, unless ends: (inout State) -> Bool) -> Bool {
        if thread.wait(timeout: .now() + .seconds(Self.idleSeconds)) == .success { return true }
        if state.withLock({ ends(&$0) }) { return false }
        thread.wait()
        return true
    }
}

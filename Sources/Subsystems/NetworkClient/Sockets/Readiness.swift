internal import Glibc
internal import Synchronization
internal import SystemThreads

/// Waits for sockets on behalf of tasks, with one thread and one epoll for all of them.
///
/// ```
/// wait ──▶ waiting ── socket ready ───▶ the time at which it became ready
///             ├────── deadline ───────▶ nil
///             ├────── task cancelled ─▶ NetworkError.cancelled
///             └────── close ──────────▶ NetworkError.closed
/// ```
///
/// The thread takes the time, so that measurements do not include the delay until the task runs again.
package final class Readiness: Sendable {
    package enum Interest: Sendable {
        case read
        case write
    }

    private typealias Answer = Result<ContinuousClock.Instant?, NetworkError>

    private struct Wait {
        let descriptor: Int32
        let continuation: CheckedContinuation<Answer, Never>
    }

    private enum Phase {
        case open
        case closing
        case closed
        /// The thread could not be started.
        case failed(NetworkError)
    }

    private struct State {
        var phase = Phase.open
        var waits: [UInt64: Wait] = [:]
        var deadlines = Deadlines()
        var thread: pthread_t?
        var closers: [CheckedContinuation<Void, Never>] = []
    }

    private let state = Mutex(State())
    private let ids = Atomic<UInt64>(wakeupID)
    private let poller = Poller.required()
    private let wakeup = Wakeup.required()

    /// The poller's token for the wake-up; no wait uses it.
    private static let wakeupID: UInt64 = 0

    /// Starts the thread. If that fails, every wait throws the error.
    package init() {
        poller.watch(wakeup.descriptor, for: .read, token: Self.wakeupID)
        do {
            let thread = try SystemThread.startJoinable("net-readiness") { [self] in run() }
            state.withLock { $0.thread = thread }
        } catch { state.withLock { $0.phase = .failed(NetworkError(.system, "\(error)")) } }
    }

    /// Waits until the socket can be read or written, or has failed. Only one wait per socket at a time.
    ///
    /// - Returns: the time at which it was ready; nil at the deadline.
    package func wait(_ socket: Socket, for interest: Interest, until deadline: ContinuousClock.Instant)
        async throws(NetworkError) -> ContinuousClock.Instant?
    {
        let id = ids.wrappingAdd(1, ordering: .relaxed).newValue
        let answer: Answer = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                if let refusal = begin(
                    id, Wait(descriptor: socket.descriptor, continuation: continuation), interest, deadline)
                {
                    continuation.resume(returning: .failure(refusal))
                }
                // The cancellation handler may have run before the wait was registered.
                if Task.isCancelled { end(id, .failure(Self.cancelled)) }
            }
        } onCancel: {
            end(id, .failure(Self.cancelled))
        }
        return try answer.get()
    }

    /// Ends all waits, and returns when the thread has ended. It can be called more than once.
    package func close() async {
        await withCheckedContinuation { (done: CheckedContinuation<Void, Never>) in
            let isDone = state.withLock { state in
                switch state.phase {
                case .open, .closing:
                    state.phase = .closing
                    state.closers.append(done)
                    return false
                case .closed, .failed: return true
                }
            }
            if isDone { done.resume() } else { wakeup.signal() }
        }
        // Only the first caller joins the thread. That takes no time, because resuming the callers was the thread's last action.
        let thread = state.withLock { state in
            defer { state.thread = nil }
            return state.thread
        }
        if let thread { pthread_join(thread, nil) }
    }

    private static let cancelled = NetworkError(.cancelled, "the task was cancelled")

    // MARK: Called by tasks

    private func begin(_ id: UInt64, _ wait: Wait, _ interest: Interest, _ deadline: ContinuousClock.Instant)
        -> NetworkError?
    {
        let (refusal, isSooner): (NetworkError?, Bool) = state.withLock { state in
            switch state.phase {
            case .open: break
            case .closing, .closed: return (NetworkError(.closed, "the client was closed"), false)
            case .failed(let error): return (error, false)
            }
            // Under the lock, so that ending the wait always finds the socket in the poller.
            guard poller.watch(wait.descriptor, for: interest == .read ? [.read, .once] : [.write, .once], token: id)
            else {
                return (NetworkError(.system, "epoll: \(errorText(errno))"), false)
            }
            let isSooner = state.deadlines.soonest.map { deadline < $0 } ?? true
            state.waits[id] = wait
            state.deadlines.add(id, at: deadline)
            return (nil, isSooner)
        }
        // The thread sleeps until the earliest deadline that it knows, so wake it.
        if isSooner { wakeup.signal() }
        return refusal
    }

    private func end(_ id: UInt64, _ answer: Answer) {
        let wait = state.withLock { take(id, &$0) }
        wait?.continuation.resume(returning: answer)
    }

    /// Removes a wait, and its socket from the poller. The socket can be closed afterwards.
    private func take(_ id: UInt64, _ state: inout State) -> Wait? {
        guard let wait = state.waits.removeValue(forKey: id) else { return nil }
        poller.forget(wait.descriptor)
        return wait
    }

    // MARK: The thread

    private func run() {
        while true {
            let (mustEnd, soonest) = state.withLock { state -> (Bool, ContinuousClock.Instant?) in
                if case .closing = state.phase { return (true, nil) }
                return (false, state.deadlines.soonest)
            }
            if mustEnd { break }
            var ready: [UInt64] = []
            poller.wait(milliseconds: Self.milliseconds(until: soonest)) { token, _ in ready.append(token) }
            resumeWaits(ready)
        }
        let (waits, closers) = state.withLock { state in
            state.phase = .closed
            defer {
                state.waits = [:]
                state.closers = []
            }
            return (state.waits.values.map(\.continuation), state.closers)
        }
        for wait in waits { wait.resume(returning: .failure(NetworkError(.closed, "the client was closed"))) }
        for closer in closers { closer.resume() }
    }

    private func resumeWaits(_ tokens: [UInt64]) {
        let now = ContinuousClock.now
        let (ready, late) = state.withLock { state in
            var ready: [Wait] = []
            for token in tokens {
                if token == Self.wakeupID {
                    wakeup.clear()
                } else if let wait = take(token, &state) {
                    ready.append(wait)
                }
            }
            var late: [Wait] = []
            while let id = state.deadlines.popDue(now) {
                if let wait = take(id, &state) { late.append(wait) }
            }
            state.deadlines.compact(live: state.waits.count) { [waits = state.waits] in waits[$0] != nil }
            return (ready, late)
        }
        for wait in ready { wait.continuation.resume(returning: .success(now)) }
        for wait in late { wait.continuation.resume(returning: .success(nil)) }
    }

    /// Rounded up, so that the deadline has passed when the thread wakes.
    private static func milliseconds(until instant: ContinuousClock.Instant?) -> Int32 {
        guard let instant else { return -1 }
        let left = max(.zero, instant - ContinuousClock.now)
        return Int32(clamping: Int64((left / .milliseconds(1)).rounded(.up)))
    }
}

func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

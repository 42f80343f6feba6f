import CurlClient
import FleetModel
import Synchronization

/// Limits the number of concurrent calls, in total and per host. A call gets its slot here before it checks the circuit breaker
/// and the fleet's limits.
///
/// `CurlMulti` has the same limits. But a call that waits there has already made its checks, so it would still be sent after
/// the fleet has stopped calls to the host.
final class HostGate: Sendable {
    private typealias Waiter = CheckedContinuation<Void, any Error>

    private struct State {
        var admission: Admission
        var waiters: [UInt64: Waiter] = [:]

        /// Gives free slots to waiting calls. The caller resumes them, outside of the lock.
        mutating func admit() -> [Waiter] {
            var admitted: [Waiter] = []
            while let id = admission.startNext(), let waiter = waiters.removeValue(forKey: id) {
                admitted.append(waiter)
            }
            return admitted
        }
    }

    private static let waitingMax = 16_384

    private let state: Mutex<State>
    private let lastID = Atomic<UInt64>(0)

    init(calls: Int, callsPerHost: Int) {
        state = Mutex(State(admission: Admission(limits: .init(inFlight: calls, perHost: callsPerHost))))
    }

    var load: (active: Int, waiting: Int) { state.withLock { ($0.admission.inFlight, $0.admission.waiting) } }

    /// Waits for a slot. Release it with ``leave(_:)``.
    ///
    /// - Throws: `CancellationError`, or a transient failure if too many calls are waiting.
    func enter(_ host: String) async throws -> UInt64 {
        let id = lastID.add(1, ordering: .relaxed).newValue
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (waiter: Waiter) in
                do { try enqueue(id, host, waiter) } catch { waiter.resume(throwing: error) }
                // The task may have been cancelled just before the continuation was stored.
                if Task.isCancelled { cancel(id) }
            }
        } onCancel: {
            cancel(id)
        }
        return id
    }

    func leave(_ id: UInt64) {
        let admitted = state.withLock { state -> [Waiter] in
            state.admission.leave(id)
            return state.admit()
        }
        for waiter in admitted { waiter.resume() }
    }

    private func enqueue(_ id: UInt64, _ host: String, _ waiter: Waiter) throws {
        let admitted = try state.withLock { state -> [Waiter] in
            guard state.admission.waiting < Self.waitingMax else {
                throw JobFailure(
                    .transient, code: "api.overloaded",
                    message: "too many calls are waiting in this worker (\(Self.waitingMax))")
            }
            state.waiters[id] = waiter
            state.admission.arrive(id, host: host, needsLookup: false)
            return state.admit()
        }
        for waiter in admitted { waiter.resume() }
    }

    /// Does nothing if the call has its slot. A call that waits has none, so no other call can start.
    private func cancel(_ id: UInt64) {
        let waiter = state.withLock { state -> Waiter? in
            guard let waiter = state.waiters.removeValue(forKey: id) else { return nil }
            state.admission.leave(id)
            return waiter
        }
        waiter?.resume(throwing: CancellationError())
    }
}

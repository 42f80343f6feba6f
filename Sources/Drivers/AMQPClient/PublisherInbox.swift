import Synchronization
import SystemThreads

/// One call of `publish`.
///
/// `@unchecked Sendable`: the caller only creates it. After that only the IO thread uses it, or, before the IO thread has taken
/// it, the thread that has the inbox's lock.
final class PublishBatch: @unchecked Sendable {
    let id: UInt64
    let messages: [AMQPMessage]
    /// When the call times out.
    let deadline: MonotonicInstant
    /// Index of the first message not yet encoded.
    var nextUnsent = 0
    private var outcomes: [AMQPPublishOutcome?]
    private var unsettled: Int
    private var continuation: CheckedContinuation<[AMQPPublishOutcome], Never>?

    init(
        id: UInt64, messages: [AMQPMessage], deadline: MonotonicInstant,
        continuation: CheckedContinuation<[AMQPPublishOutcome], Never>
    ) {
        self.id = id
        self.messages = messages
        self.deadline = deadline
        self.continuation = continuation
        outcomes = Array(repeating: nil, count: messages.count)
        unsettled = messages.count
    }

    var isFinished: Bool { continuation == nil }
    var hasUnsent: Bool { !isFinished && nextUnsent < messages.count }

    func isSettled(_ index: Int) -> Bool { outcomes[index] != nil }

    /// Sets the outcome of a message, unless it was returned before.
    func settle(_ index: Int, _ outcome: AMQPPublishOutcome) {
        guard !isFinished else { return }
        if outcomes[index] == nil { outcomes[index] = outcome }
        unsettled -= 1
        if unsettled == 0 { finish() }
    }

    /// Records a returned message. The confirm that follows settles it.
    func noteReturn(_ index: Int, code: Int, reason: String) {
        guard !isFinished else { return }
        outcomes[index] = .returned(code: code, reason: reason)
    }

    /// Ends the call with these outcomes for all unsettled messages.
    func giveUp(unsent: AMQPPublishOutcome, sent: AMQPPublishOutcome) {
        guard !isFinished else { return }
        for index in outcomes.indices where outcomes[index] == nil {
            outcomes[index] = index < nextUnsent ? sent : unsent
        }
        finish()
    }

    private func finish() {
        // All outcomes are set at this point.
        continuation?.resume(returning: outcomes.compactMap { $0 })
        continuation = nil
    }
}

/// Commands from other threads to the IO thread of a publisher.
final class PublisherInbox: Sendable {
    struct Commands {
        var batches: [PublishBatch] = []
        var cancelled: [UInt64] = []
        var isClosing = false
    }
    private struct State {
        var commands = Commands()
        var isSignalled = false
        /// Whether the IO thread runs and takes commands.
        var isRunning = false
        var isEnded = false
        var lastID: UInt64 = 0
        /// Messages accepted and not yet settled.
        var pending = 0
    }

    let wakeup = Wakeup.required()
    let isConnected = Atomic<Bool>(false)
    let isBlocked = Atomic<Bool>(false)
    /// The size agreed for the latest connection; before the first one, the size that we ask for.
    let frameMax: Atomic<Int>
    private let maxPending: Int
    private let state = Mutex(State())

    init(maxPending: Int, frameMax: Int) {
        self.maxPending = maxPending
        self.frameMax = Atomic(frameMax)
    }

    func nextID() -> UInt64 {
        state.withLock { state in
            state.lastID += 1
            return state.lastID
        }
    }

    func markRunning() { state.withLock { $0.isRunning = true } }

    /// - Returns: nil if accepted, otherwise the reason.
    func post(_ batch: PublishBatch) -> String? {
        let (refusal, mustSignal) = state.withLock { state -> (String?, Bool) in
            if state.isEnded || state.commands.isClosing { return ("the publisher is closed", false) }
            if state.pending > 0, state.pending + batch.messages.count > maxPending {
                return (
                    "\(state.pending) messages are waiting and the limit is \(maxPending); publish more slowly", false
                )
            }
            state.pending += batch.messages.count
            state.commands.batches.append(batch)
            defer { state.isSignalled = true }
            return (nil, !state.isSignalled)
        }
        if mustSignal { wakeup.signal() }
        return refusal
    }

    func cancel(_ id: UInt64) {
        let (mustSignal, removed) = state.withLock { state -> (Bool, PublishBatch?) in
            if !state.isRunning {
                guard let index = state.commands.batches.firstIndex(where: { $0.id == id }) else { return (false, nil) }
                let batch = state.commands.batches.remove(at: index)
                state.pending -= batch.messages.count
                return (false, batch)
            }
            state.commands.cancelled.append(id)
            defer { state.isSignalled = true }
            return (!state.isSignalled, nil)
        }
        if mustSignal { wakeup.signal() }
        removed?.giveUp(unsent: .notSent(reason: "cancelled"), sent: .notSent(reason: "cancelled"))
    }

    func close() {
        let mustSignal = state.withLock { state in
            state.commands.isClosing = true
            defer { state.isSignalled = true }
            return !state.isSignalled
        }
        if mustSignal { wakeup.signal() }
    }

    /// For the IO thread. The close command stays in effect.
    func take() -> Commands {
        state.withLock { state in
            state.isSignalled = false
            let commands = state.commands
            state.commands.batches = []
            state.commands.cancelled = []
            return commands
        }
    }

    func settled(_ messages: Int) { state.withLock { $0.pending -= messages } }

    /// Stops taking commands. Returns the batches that were never taken.
    func end() -> [PublishBatch] {
        isConnected.store(false, ordering: .releasing)
        isBlocked.store(false, ordering: .releasing)
        return state.withLock { state in
            state.isEnded = true
            state.isRunning = false
            defer { state.commands.batches = [] }
            return state.commands.batches
        }
    }
}

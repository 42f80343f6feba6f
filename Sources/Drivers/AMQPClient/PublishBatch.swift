import SystemThreads

/// One call of `publish`.
///
/// `@unchecked Sendable`: the caller only creates it. After that, only the thread that takes it out of the inbox changes it.
final class PublishBatch: @unchecked Sendable {
    let messages: [AMQPMessage]
    /// When the call times out.
    let deadline: MonotonicInstant
    /// Index of the first message not yet encoded.
    var nextUnsent = 0
    private var outcomes: [AMQPPublishOutcome?]
    private var unsettled: Int
    private(set) var isFinished = false
    let answer = OneShot<[AMQPPublishOutcome]>()

    init(messages: [AMQPMessage], deadline: MonotonicInstant) {
        self.messages = messages
        self.deadline = deadline
        outcomes = Array(repeating: nil, count: messages.count)
        unsettled = messages.count
    }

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

    /// Ends the call. The arguments are the reasons for unsettled messages; `sent` is needed once the IO thread has the batch.
    func giveUp(unsent: String, sent: String = "") {
        guard !isFinished else { return }
        for index in outcomes.indices where outcomes[index] == nil {
            outcomes[index] = index < nextUnsent ? .unknown(reason: sent) : .notSent(reason: unsent)
        }
        finish()
    }

    private func finish() {
        isFinished = true
        // All outcomes are set at this point.
        answer.set(outcomes.compactMap { $0 })
    }
}

import Logging
import Synchronization
import SystemThreads

/// The connections of a pool, listener or dedicated connection, and the thread that serves them. Messages go in, answers come
/// out.
final class Engine: Sendable {
    enum Message: Sendable {
        /// Start to connect.
        case start
        case submit(WorkUnit, Lane, on: Lease?)
        case release(Lease)
        case cancel(WorkUnit)
        case attempted(number: UInt64, ConnectAttempt.Outcome)
        case cancelEnded(connection: UInt64)
        case close
        /// Like close, but without waiting for running statements.
        case closeNow
    }

    struct Plan: Sendable {
        var size: Int
        /// If true, the engine ends when it meets a pooler.
        var needsSession = false
        /// If false, the engine ends when its connection is lost.
        var reconnects = true
        /// Statements to run on each new connection before it is used.
        var initialStatements: [String] = []
        /// Check the connection after it was silent for this long.
        var probeInterval: Duration?
        /// Called on the IO thread for each new connection.
        var onUp: (@Sendable () -> Void)?
        /// Also called on the IO thread.
        var onNotification: (@Sendable (_ channel: String, _ payload: String) -> Void)?
    }

    let configuration: PostgresConfiguration
    let plan: Plan
    let logger: Logger
    let inbox = Inbox<Message>()
    /// Why the engine ended; nil if it was closed.
    let end = OneShot<PostgresError?>()
    /// The same reason, for messages that come too late. It is set before the inbox is closed; `end` is set after all callers
    /// have an answer.
    private let endReason = Mutex<PostgresError?>(nil)
    /// The owner's lane.
    let lane: Lane
    private let threadStarted = Mutex(false)

    init(
        configuration: PostgresConfiguration, plan: Plan, logger: Logger,
        onAnswer: (@Sendable (Duration, PostgresError?) -> Void)? = nil
    ) {
        self.configuration = plan.needsSession ? configuration.forSession : configuration
        self.plan = plan
        self.logger = logger
        lane = Lane(configuration, size: plan.size, onAnswer: onAnswer)
    }

    func post(_ message: Message) {
        ensureThread()
        if !inbox.post(message) { refuse(message) }
    }

    /// Connects, and returns when the engine has ended. Cancelling the task closes it.
    ///
    /// - Returns: why it ended; nil if it was closed.
    func serve() async -> PostgresError? {
        post(.start)
        return await end.waitUncancelled(onCancel: { closeWithoutWaiting() })
    }

    func close() async {
        post(.close)
        _ = await end.waitUncancelled()
    }

    /// For an owner that is deallocated without closing.
    func closeWithoutWaiting() {
        if threadStarted.withLock({ $0 }) { _ = inbox.post(.close) }
    }

    /// Runs a unit and waits for its answer. If the task is cancelled, the statement is cancelled on the server too.
    func run(
        _ content: WorkUnit.Content, in lane: Lane, on lease: Lease? = nil, context: WorkUnit.Context = .alone,
        begin: String? = nil,
        cancellable: Bool = true
    ) async -> WorkUnit.Answer {
        if cancellable, Task.isCancelled { return .failure(.cancelled) }
        let began = ContinuousClock.now
        let reply = OneShot<WorkUnit.Answer>()
        let unit = WorkUnit(content, context: context, begin: begin) { reply.set($0) }
        post(.submit(unit, lane, on: lease))
        if await reply.wait() == nil {
            if cancellable {
                unit.markCancelled()
                post(.cancel(unit))
            }
            // A request for a connection is answered at once. Wait for that: a granted connection must be returned.
            if !lane.waitsAfterCancellation, !unit.isLease { return .failure(.abandoned) }
        }
        let answer = await reply.waitUncancelled()
        if let onAnswer = lane.onAnswer {
            var error: PostgresError?
            if case .failure(let failure) = answer { error = failure }
            onAnswer(.now - began, error)
        }
        return answer
    }

    /// Closes the inbox, fails the remaining messages, and then wakes the tasks that wait for the end.
    func finish(because error: PostgresError?) {
        endReason.withLock { $0 = error }
        for message in inbox.close() { refuse(message) }
        end.set(error)
    }

    private func refuse(_ message: Message) {
        if case .submit(let unit, _, _) = message { unit.fail(endReason.withLock { $0 } ?? .poolClosed) }
    }

    private func ensureThread() {
        let mustStart = threadStarted.withLock { started in
            defer { started = true }
            return !started
        }
        guard mustStart else { return }
        do {
            try SystemThread.start("pg-io") { [self] in
                let loop = EngineLoop(self)
                loop.run()
            }
        } catch {
            finish(because: PostgresError(kind: .unavailable, message: "\(error)"))
        }
    }
}

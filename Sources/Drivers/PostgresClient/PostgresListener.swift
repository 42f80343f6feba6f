import DequeModule
import Logging
import Synchronization

/// An event of a listener.
package enum PostgresNotification: Sendable, Hashable {
    case message(channel: String, payload: String)
    /// The listener is connected, for the first time or again. Notifications sent before may be lost, so check the database.
    case reconnected
    /// The reader was too slow, and the buffered notifications were dropped. Check the database.
    case lagged
}

/// Receives NOTIFY messages on its own connection, and reconnects automatically.
///
/// Treat a notification only as a hint. None is repeated, and those sent during a disconnect are lost.
/// ``PostgresNotification/reconnected`` reports that.
package final class PostgresListener: Sendable {
    private let engine: Engine
    /// Only one reader is allowed. The sequence ends when the listener is closed.
    package let notifications: PostgresNotifications

    /// - Parameter channels: names as written between double quotes in NOTIFY, at most 63 bytes each.
    package init(configuration: PostgresConfiguration, channels: [String], logger: Logger) {
        let buffer = NotificationBuffer(limit: configuration.maxBufferedNotifications)
        notifications = PostgresNotifications(buffer: buffer)
        var plan = Engine.Plan(size: 1, needsSession: true)
        plan.initialStatements = channels.map { "LISTEN \(quotedIdentifier($0))" }
        plan.probeInterval = configuration.probeInterval
        plan.hooks.onUp = { buffer.append(.reconnected) }
        plan.hooks.onNotification = { buffer.append(.message(channel: $0, payload: $1)) }
        var configuration = configuration
        configuration.retriesFirstLogin = true
        engine = Engine(configuration: configuration, plan: plan, logger: logger)
    }

    deinit { engine.closeWithoutWaiting() }

    /// Connects, listens, and reconnects whenever the connection is lost, until ``close()`` is called or the task is cancelled.
    ///
    /// A refused login is logged and retried, even the first one: a process can work without notifications. Behind a
    /// pooler there are none, so it returns at once.
    ///
    /// - Throws: if its thread cannot be started.
    package func run() async throws(PostgresError) {
        let end = await engine.serve()
        notifications.buffer.finish()
        if let end, end != .pooled { throw end }
    }

    package func close() async {
        await engine.close()
        notifications.buffer.finish()
    }
}

/// The notifications of one ``PostgresListener``, for one reader at a time.
package struct PostgresNotifications: AsyncSequence, Sendable {
    package typealias Element = PostgresNotification
    let buffer: NotificationBuffer

    package struct AsyncIterator: AsyncIteratorProtocol {
        let buffer: NotificationBuffer

        /// - Returns: nil if the listener is closed or the task is cancelled.
        package mutating func next() async -> PostgresNotification? { await buffer.next() }
    }

    package func makeAsyncIterator() -> AsyncIterator { AsyncIterator(buffer: buffer) }
}

/// Buffers notifications between the IO thread, which never waits, and a slow reader.
final class NotificationBuffer: Sendable {
    private struct State {
        var waiting = Deque<PostgresNotification>()
        var reader: CheckedContinuation<PostgresNotification?, Never>?
        var isFinished = false
    }

    private let limit: Int
    private let state = Mutex(State())

    init(limit: Int) { self.limit = max(1, limit) }

    func append(_ notification: PostgresNotification) {
        let reader = state.withLock { state -> CheckedContinuation<PostgresNotification?, Never>? in
            guard !state.isFinished else { return nil }
            if let reader = state.reader {
                state.reader = nil
                return reader
            }
            if state.waiting.count >= limit {
                state.waiting.removeAll()
                // `lagged` replaces all lost notifications, including the new one.
                state.waiting.append(.lagged)
            } else {
                state.waiting.append(notification)
            }
            return nil
        }
        reader?.resume(returning: notification)
    }

    func finish() {
        let reader = state.withLock { state in
            state.isFinished = true
            defer { state.reader = nil }
            return state.reader
        }
        reader?.resume(returning: nil)
    }

    func next() async -> PostgresNotification? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let now: PostgresNotification?? = state.withLock { state in
                    if let first = state.waiting.popFirst() { return .some(first) }
                    if state.isFinished || Task.isCancelled { return .some(nil) }
                    precondition(state.reader == nil, "notifications have one reader at a time")
                    state.reader = continuation
                    return nil
                }
                if let now { continuation.resume(returning: now) }
            }
        } onCancel: {
            let reader = state.withLock { state in
                defer { state.reader = nil }
                return state.reader
            }
            reader?.resume(returning: nil)
        }
    }
}

/// Quotes an identifier. Keeps case and spaces, and doubles quotes.
func quotedIdentifier(_ name: String) -> String {
    "\"" + name.split(separator: "\"", omittingEmptySubsequences: false).joined(separator: "\"\"") + "\""
}

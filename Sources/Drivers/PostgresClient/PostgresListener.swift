import Logging
import SystemThreads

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
    package let notifications = PostgresNotifications()

    /// - Parameter channels: names as written between double quotes in NOTIFY, at most 63 bytes each.
    package init(configuration: PostgresConfiguration, channels: [String], logger: Logger) {
        let limit = configuration.maxBufferedNotifications
        var plan = Engine.Plan(size: 1, needsSession: true)
        plan.initialStatements = channels.map { "LISTEN \(quotedIdentifier($0))" }
        plan.probeInterval = configuration.probeInterval
        plan.onUp = { [notifications] in notifications.send(.reconnected, limit: limit) }
        plan.onNotification = { [notifications] in
            notifications.send(.message(channel: $0, payload: $1), limit: limit)
        }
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
        notifications.finish()
        if let end, end != .pooled { throw end }
    }

    package func close() async {
        await engine.close()
        notifications.finish()
    }
}

package typealias PostgresNotifications = AsyncQueue<PostgresNotification>

extension AsyncQueue where Element == PostgresNotification {
    /// - Parameter limit: how many to buffer for a slow reader.
    func send(_ notification: PostgresNotification, limit: Int) {
        send(notification) { buffer in
            // `lagged` replaces all lost notifications, including the new one.
            if buffer.count >= Swift.max(1, limit) { buffer = [.lagged] } else { buffer.append(notification) }
        }
    }
}

/// Quotes an identifier. Keeps case and spaces, and doubles quotes.
func quotedIdentifier(_ name: String) -> String {
    "\"" + name.split(separator: "\"", omittingEmptySubsequences: false).joined(separator: "\"\"") + "\""
}

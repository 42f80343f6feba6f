import Synchronization

/// An event, whose parameters the receiver decodes.
package struct DevToolsEventMessage: Sendable {
    package let method: String
    /// The session of the page that sent it; nil for the browser itself.
    package let sessionID: String?
    package let params: JSONSlice
    /// When it was read from the socket.
    package let instant: ContinuousClock.Instant

    /// - Throws: ``DevToolsError/Reason/malformed``.
    package func decode<Event: DevToolsEvent>(_ type: Event.Type) throws(DevToolsError) -> Event {
        do { return try params.decode(Event.self) } catch {
            throw DevToolsError(.malformed, "the event \(method) has an unexpected format")
        }
    }
}

/// A subscription to events. It ends when it is cancelled or released.
package final class EventSubscription: Sendable {
    private let onCancel: Mutex<(@Sendable () -> Void)?>

    init(_ onCancel: @escaping @Sendable () -> Void) { self.onCancel = Mutex(onCancel) }

    deinit { cancel() }

    /// After this returns no further event is delivered, except one that is being delivered right now.
    package func cancel() { onCancel.withLock { $0.take() }?() }
}

import PortableC
import Synchronization

/// Waits for many descriptors at once (`epoll` or `kqueue`).
///
/// Sendable: while one thread waits, any other thread can change what is watched. Only the waiting thread uses the buffer.
package struct Poller: ~Copyable, @unchecked Sendable {
    package struct Events: OptionSet, Sendable {
        package let rawValue: UInt32
        package init(rawValue: UInt32) { self.rawValue = rawValue }

        package static let read = Events(rawValue: gaia_event_read)
        package static let write = Events(rawValue: gaia_event_write)
        /// An error or a hang-up. It is always reported.
        package static let failure = Events(rawValue: gaia_event_failure)
    }

    private let descriptor: Int32
    private let ready: UnsafeMutablePointer<gaia_event>

    /// Nil, with `errno` set, if the process has no free file descriptor.
    package init?() {
        descriptor = gaia_poller_open()
        guard descriptor >= 0 else { return nil }
        ready = .allocate(capacity: Int(GAIA_EVENTS_MAX))
    }

    deinit {
        close(descriptor)
        ready.deallocate()
    }

    /// Crashes with a message if there is no free file descriptor. For threads that the process needs.
    package static func required() -> Poller {
        guard let poller = Poller() else { preconditionFailure(Wakeup.shortage) }
        return poller
    }

    /// Watches a descriptor for these events and no others. With no events it is no longer watched.
    ///
    /// - Parameters:
    ///   - token: identifies the descriptor in ``wait(milliseconds:_:)``.
    ///   - isWatched: whether it is watched now. A wrong value only costs a system call.
    /// - Returns: false, with `errno` set, if the system refuses.
    @discardableResult
    package func watch(_ target: Int32, for events: Events, token: UInt64, isWatched: Bool = false) -> Bool {
        if events.isEmpty { return !isWatched || gaia_poller_forget(descriptor, target) }
        return gaia_poller_watch(descriptor, target, events.rawValue, token, isWatched)
    }

    /// Stops watching a descriptor. Not needed for a closed one.
    package func forget(_ target: Int32) { _ = gaia_poller_forget(descriptor, target) }

    /// Waits until a descriptor is ready, then calls `body` for each. Errors and hang-ups are always reported.
    ///
    /// - Parameter milliseconds: the maximum wait; negative for no limit.
    package func wait(milliseconds: Int32, _ body: (_ token: UInt64, _ events: Events) -> Void) {
        let count = gaia_poller_wait(descriptor, ready, milliseconds)
        precondition(count >= 0 || errno == EINTR, "cannot wait for sockets: \(String(cString: strerror(errno)))")
        for index in 0..<max(0, Int(count)) {
            body(ready[index].token, Events(rawValue: ready[index].events))
        }
    }
}

/// Wakes a thread that sleeps in `poll` or in a ``Poller``.
package final class Wakeup: Sendable {
    private let ends: gaia_wakeup

    /// Readable from ``signal()`` to ``clear()``.
    package var descriptor: Int32 { ends.reading }

    /// Nil, with `errno` set, if the process has no free file descriptor.
    package init?() {
        var ends = gaia_wakeup()
        guard gaia_wakeup_open(&ends) else { return nil }
        self.ends = ends
    }

    deinit { gaia_wakeup_close(ends) }

    /// Crashes with a message if there is no free file descriptor. For threads that the process needs.
    package static func required() -> Wakeup {
        guard let wakeup = Wakeup() else { preconditionFailure(shortage) }
        return wakeup
    }

    fileprivate static let shortage =
        "no free file descriptor for an I/O thread: raise the limit of open files (ulimit -n)"

    package func signal() { gaia_wakeup_signal(ends) }

    package func clear() { _ = takeSignals() }

    fileprivate func takeSignals() -> Int { gaia_wakeup_take(ends) }
}

/// A queue of messages for an I/O thread. Posting never blocks for long.
package final class Inbox<Message: Sendable>: Sendable {
    private struct State {
        var messages: [Message] = []
        var isClosed = false
        /// Those that were not cleared yet, or are about to be sent.
        var signals = 0
    }

    /// Readable while there are messages.
    package let wakeup: Wakeup
    private let state = Mutex(State())

    package init(_ wakeup: Wakeup = .required()) { self.wakeup = wakeup }

    /// - Returns: false if it is closed; then the caller must answer the message.
    @discardableResult
    package func post(_ message: Message) -> Bool {
        let count = state.withLock { state in
            guard !state.isClosed else { return 0 }
            // One signal for all messages that the thread takes at once.
            if state.messages.isEmpty { state.signals += 1 }
            state.messages.append(message)
            return state.messages.count
        }
        // Outside the lock, because the woken thread often takes this core at once, and then needs the lock.
        if count == 1 { wakeup.signal() }
        return count > 0
    }

    package func takeAll() -> [Message] {
        // Outside the lock, so that no sender waits for this system call.
        let signals = state.withLock { $0.signals > 0 } ? wakeup.takeSignals() : 0
        return state.withLock { state in
            state.signals -= signals
            return exchange(&state.messages, with: [])
        }
    }

    /// Takes a message back.
    /// - Returns: false if it is not here, for example because the thread has taken it.
    package func withdraw(where matches: (Message) -> Bool) -> Bool {
        state.withLock { state in
            guard let index = state.messages.firstIndex(where: matches) else { return false }
            state.messages.remove(at: index)
            return true
        }
    }

    /// - Returns: the messages that nobody took.
    package func close() -> [Message] {
        state.withLock { $0.isClosed = true }
        return takeAll()
    }
}

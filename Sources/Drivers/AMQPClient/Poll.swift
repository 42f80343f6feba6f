import Glibc
import SystemThreads

/// Waits for a socket and a wakeup.
enum Poll {
    /// - Parameters:
    ///   - socket: negative to wait only for the wakeup.
    ///   - deadline: ``Instant/never`` to wait forever.
    /// - Returns: whether the socket is readable.
    static func wait(socket: Int32, forWriting: Bool, wakeup: Wakeup, until deadline: Instant) -> Bool {
        var descriptors = (
            pollfd(fd: wakeup.descriptor, events: Int16(POLLIN), revents: 0),
            pollfd(fd: socket, events: Int16(forWriting ? POLLIN | POLLOUT : POLLIN), revents: 0)
        )
        let ready = withUnsafeMutablePointer(to: &descriptors) { pointer in
            pointer.withMemoryRebound(to: pollfd.self, capacity: 2) { poll($0, 2, milliseconds(until: deadline)) }
        }
        // Interrupted or timed out: the caller checks its deadlines and calls again.
        guard ready > 0 else { return false }
        if descriptors.0.revents != 0 { wakeup.clear() }
        // Errors and hang-ups count as readable; the read reports them.
        return Int32(descriptors.1.revents) & ~POLLOUT != 0
    }

    /// Rounded up, so that a deadline less than a millisecond away does not cause a busy loop.
    private static func milliseconds(until deadline: Instant) -> Int32 {
        if deadline == .never { return -1 }
        let left = max(deadline - .now(), 0)
        return Int32(clamping: (left + 999_999) / 1_000_000)
    }

    static func isWritable(_ socket: Int32) -> Bool {
        var descriptor = pollfd(fd: socket, events: Int16(POLLOUT), revents: 0)
        return poll(&descriptor, 1, 0) > 0
    }
}

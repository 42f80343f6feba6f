import PortableC
import SystemThreads

/// Waits for a socket and a wakeup. The caller must clear the wakeup, or take the messages of its inbox.
enum Poll {
    /// - Parameters:
    ///   - socket: negative to wait only for the wakeup.
    ///   - deadline: ``MonotonicInstant/never`` to wait forever.
    /// - Returns: whether the socket is readable.
    static func wait(socket: Int32, forWriting: Bool, wakeup: Wakeup, until deadline: MonotonicInstant) -> Bool {
        var descriptors = [
            pollfd(fd: wakeup.descriptor, events: Int16(POLLIN), revents: 0),
            pollfd(fd: socket, events: Int16(forWriting ? POLLIN | POLLOUT : POLLIN), revents: 0),
        ]
        let ready = poll(&descriptors, 2, deadline.millisecondsLeft)
        // Interrupted or timed out: the caller checks its deadlines and calls again.
        guard ready > 0 else { return false }
        // Errors and hang-ups count as readable; the read reports them.
        return Int32(descriptors[1].revents) & ~POLLOUT != 0
    }

    static func isWritable(_ socket: Int32) -> Bool {
        var descriptor = pollfd(fd: socket, events: Int16(POLLOUT), revents: 0)
        return poll(&descriptor, 1, 0) > 0
    }
}

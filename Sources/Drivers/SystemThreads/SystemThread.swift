@_exported import DurationText
import PortableC

/// # SystemThreads
///
/// Threads for blocking work: event loops, blocking libraries, files. Swift's own pool has only one thread per core and must not
/// be blocked.
///
/// All signals are blocked on these threads, because the program's other threads handle them. The exceptions are the signals of
/// a crash and of the profiler. Thread names are cut to 15 bytes. They appear in `ps -T`, in `top` and in `gaia profile tasks`.
package enum SystemThread {
    /// The system refused to start a thread.
    package struct Refusal: Error, CustomStringConvertible {
        /// An errno: EAGAIN at the limit on threads, ENOMEM if there is no memory for a stack.
        package let code: Int32

        package var description: String {
            "the system refused a new thread: \(String(cString: strerror(code))). Raise the thread limit (ulimit -u, TasksMax)."
        }
    }

    /// Runs `body` on a new thread, which ends with it.
    ///
    /// - Parameter stackBytes: 0 for the default size. Only the pages that are used take memory.
    package static func start(
        _ name: String, stackBytes: Int = 0, _ body: @escaping @Sendable () -> Void
    ) throws(Refusal) {
        try start(name, stackBytes, body, nil)
    }

    /// A thread that must be joined or detached, once.
    package struct Joinable: Sendable {
        fileprivate let thread: UInt

        /// Blocks until the thread has ended.
        package func join() { gaia_thread_join(thread) }
        package func detach() { gaia_thread_detach(thread) }
    }

    /// The same for a thread that the caller must join or detach.
    package static func startJoinable(_ name: String, _ body: @escaping @Sendable () -> Void) throws(Refusal)
        -> Joinable
    {
        var thread: UInt = 0
        try start(name, 0, body, &thread)
        return Joinable(thread: thread)
    }

    private final class Body: Sendable {
        let run: @Sendable () -> Void
        init(_ run: @escaping @Sendable () -> Void) { self.run = run }
    }

    private static func start(
        _ name: String, _ stackBytes: Int, _ body: @escaping @Sendable () -> Void,
        _ thread: UnsafeMutablePointer<UInt>?
    ) throws(Refusal) {
        let kept = Unmanaged.passRetained(Body(body))
        let code = gaia_thread_start(
            name, stackBytes, { Unmanaged<Body>.fromOpaque($0).takeRetainedValue().run() }, kept.toOpaque(), thread)
        guard code == 0 else {
            kept.release()
            throw Refusal(code: code)
        }
    }
}

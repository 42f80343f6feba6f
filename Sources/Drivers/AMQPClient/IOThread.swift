import PortableC
import SystemThreads

/// Separate threads for librabbitmq. It blocks, and the cooperative pool must not be blocked.
enum IOThread {
    /// librabbitmq before 0.14 decodes nested tables by recursion, and a frame of 128 KiB can nest 26,000 levels deep. Only the
    /// pages that are used cost memory.
    private static let stackBytes = 64 << 20

    /// Runs `body` on a detached thread. `body` must signal its own end.
    static func start(name: String, _ body: @escaping @Sendable () -> Void) throws(AMQPError) {
        do { try SystemThread.start(name, stackBytes: stackBytes, body) } catch {
            throw AMQPError(.unreachable, "Cannot connect to the broker: \(error)")
        }
    }

    /// Runs `body` on its own thread, waits until it returns, and throws its error. `onCancel` must make it return.
    static func run(
        name: String, _ body: @escaping @Sendable () -> AMQPError?, onCancel: @Sendable () -> Void
    ) async throws(AMQPError) {
        let end = OneShot<AMQPError?>()
        try start(name: name) { end.set(body()) }
        if let failure = await end.waitUncancelled(onCancel: onCancel) { throw failure }
    }
}

func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

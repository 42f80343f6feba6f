import CRabbitMQ
import Glibc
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
}

func errorText(_ code: Int32) -> String { String(cString: strerror(code)) }

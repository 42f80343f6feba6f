import Foundation
import Synchronization
import TestSupport
import Testing

@Suite("Interrupted system calls")
struct InterruptionTests {
    /// A field of `/proc/self/task/*/status`.
    private static func status(_ field: String, ofThread thread: String) throws -> Substring? {
        try String(contentsOfFile: "/proc/\(thread)/status", encoding: .utf8).split(separator: "\n")
            .first { $0.hasPrefix(field + ":") }?.split(separator: "\t").last
    }

    @Test("A socket of the tests keeps waiting for data after a signal")
    func receive() async throws {
        let listener = try LoopbackSocket.listening()
        let client = try LoopbackSocket.connected(to: listener.port)
        let server = try #require(try listener.accept())
        // Nothing else uses this signal, and by default it is ignored.
        signal(SIGURG) { _ in }

        let reader = Mutex<(thread: pthread_t, path: String)?>(nil)
        async let received = onThread {
            var signals = sigset_t()
            sigemptyset(&signals)
            sigaddset(&signals, SIGURG)
            pthread_sigmask(SIG_UNBLOCK, &signals, nil)
            let path = try FileManager.default.destinationOfSymbolicLink(atPath: "/proc/thread-self")
            reader.withLock { $0 = (pthread_self(), path) }
            return try client.receive()
        }
        let (thread, path) = try await eventually("the reader starts") { reader.withLock { $0 } }
        try await eventually("it waits") { try Self.status("State", ofThread: path)?.first == "S" }
        pthread_kill(thread, SIGURG)
        try await eventually("it has got the signal") {
            try Self.status("SigPnd", ofThread: path)?.allSatisfy { $0 == "0" } == true
        }
        try server.send([1])
        #expect(try await received == [1])
    }
}

import Glibc
import SystemThreads
import TestSupport
import Testing

@testable import FleetChaos

@Suite("A faulty link", .timeLimit(.minutes(30)))
struct FaultyLinkTests {
    /// Runs an echo server, and a client that is connected to it through a link.
    private func use(_ body: @escaping @Sendable (FaultyLink, Wire) async throws -> Void) async throws {
        let listener = try LoopbackSocket.listening()
        async let echoing: Void = onThread { try echo(listener) }
        let link = try await FaultyLink.start(to: Int(listener.port))
        let result: Result<Void, any Error>
        do { result = .success(try await body(link, try Wire(port: link.port))) } catch { result = .failure(error) }
        try await link.close()
        listener.shutdown()
        try await echoing
        try result.get()
    }

    @Test("Data arrive in order, even if they are much larger than a buffer")
    func passes() async throws {
        try await use { _, wire in
            let bytes = (0..<1_000_000).map { UInt8(truncatingIfNeeded: $0 &* 31) }
            async let sending: Void = wire.send(bytes)
            #expect(try await wire.receive(bytes.count) == bytes)
            try await sending
        }
    }

    @Test(
        "A blocked direction delivers its data later, in order",
        arguments: FaultyLink.Direction.allCases)
    func mute(direction: FaultyLink.Direction) async throws {
        try await use { link, wire in
            try await wire.send([1])
            #expect(try await wire.receive(1) == [1])
            link.set(FaultyLink.Impairment(muted: [direction]))
            for byte in UInt8(2)...5 { try await wire.send([byte]) }
            #expect(try await wire.isSilent(for: .milliseconds(300)))
            link.set(FaultyLink.Impairment())
            #expect(try await wire.receive(4) == [2, 3, 4, 5])
        }
    }

    @Test("A delay applies to each direction, and the order is kept when it ends")
    func delay() async throws {
        try await use { link, wire in
            link.set(FaultyLink.Impairment(delay: .milliseconds(200)))
            let began = ContinuousClock.now
            try await wire.send([1])
            #expect(try await wire.receive(1) == [1])
            #expect(ContinuousClock.now - began >= .milliseconds(400))
            try await wire.send([2])
            link.set(FaultyLink.Impairment())
            try await wire.send([3])
            #expect(try await wire.receive(2) == [2, 3])
        }
    }

    @Test("A reset closes the connection with an error, and the next connection works")
    func reset() async throws {
        try await use { link, wire in
            try await wire.send([1])
            #expect(try await wire.receive(1) == [1])
            #expect(link.connections == 1)
            #expect(link.reset() == 1)
            await #expect(throws: SocketFailure(call: "recv", code: ECONNRESET)) { try await wire.receive(1) }
            let next = try Wire(port: link.port)
            try await next.send([2])
            #expect(try await next.receive(1) == [2])
        }
    }
}

/// Accepts connections, each on its own thread, and sends all data back.
private func echo(_ listener: LoopbackSocket) throws {
    while let connection = try listener.accept() {
        try SystemThread.start("echo") {
            // The connection can end with an error, which the tests cause.
            while let bytes = try? connection.receive(), !bytes.isEmpty { try? connection.send(bytes) }
        }
    }
}

/// The client's side of a connection. Blocking calls run outside of Swift's thread pool.
private struct Wire: Sendable {
    private let socket: LoopbackSocket

    init(port: Int) throws { socket = try .connected(to: UInt16(port)) }

    func send(_ bytes: [UInt8]) async throws { try await onThread { try socket.send(bytes) } }

    func receive(_ count: Int) async throws -> [UInt8] { try await onThread { try socket.receive(exactly: count) } }

    func isSilent(for time: Duration) async throws -> Bool {
        try await onThread { !socket.isReadable(within: time) }
    }
}

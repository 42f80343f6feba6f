import Dispatch
import FleetModel
import Foundation
import RootedFiles
import Synchronization
import Testing

@testable import FileSubsystem

@Suite("Large documents and small files", .timeLimit(.minutes(30)))
struct IsolationTests {
    @Test("While all parse threads are busy, reads continue and parse jobs wait")
    func threadsOfTheirOwn() async throws {
        let fixture = try FileFixture {
            $0.threads = 1
            $0.parseThreads = 1
        }
        try fixture.write("[1]", to: "root/file")
        let parseThreads = fixture.subsystem.access.parseThreads
        let block = DispatchSemaphore(value: 0)
        let holder = Task { try await parseThreads.run { block.wait() } }
        while parseThreads.load.active == 0 { await Task.yield() }
        let parse = Task { try await fixture.text(ParseJSONParameters(path: "data:file")) }
        while parseThreads.load.queued == 0 { await Task.yield() }
        for _ in 1...20 { _ = try await fixture.text(ReadParameters(path: "data:file")) }
        #expect(parseThreads.load.queued == 1)
        block.signal()
        try await holder.value
        #expect(try await parse.value.contains("\"value\":[1]"))
    }

    @Test("A large document does not delay small reads, and stops soon after its job is cancelled")
    func largeDocument() async throws {
        let fixture = try FileFixture {
            $0.threads = 1
            $0.parseThreads = 1
        }
        let bytes = try fixture.writeLargeDocument("root/large", bytesMin: 64 << 20)
        try fixture.write("small", to: "root/small")
        let seen = Progress()
        // Blocks the parse thread in the document's first step, so that the test does not depend on the machine's speed.
        let hold = DispatchSemaphore(value: 0)
        defer { hold.signal() }
        let parse = Task {
            defer { seen.end() }
            return try await fixture.text(
                ParseJSONParameters(path: "data:large", pointer: "/items/0", whole: true),
                report: { if seen.note($0) { hold.wait() } })
        }
        while seen.fraction == 0 && !seen.isOver {
            try Task.checkCancellation()
            await Task.yield()
        }
        for _ in 1...50 { _ = try await fixture.text(ReadParameters(path: "data:small")) }

        let atCancellation = seen.fraction
        parse.cancel()
        hold.signal()
        await #expect(throws: CancellationError.self) { try await parse.value }
        // A step can still have been running, and report its progress.
        #expect((seen.fraction - atCancellation) * Double(bytes) <= Double(2 << 20))
        #expect(seen.fraction < 1)
        // The only parse thread is free again.
        #expect(fixture.subsystem.access.parseThreads.load.queued == 0)
        try fixture.write("[2]", to: "root/other")
        #expect(try await fixture.text(ParseJSONParameters(path: "data:other")).contains("[2]"))
    }

    @Test("A job that is cancelled while it waits for a path ends at once, and the next one gets the path")
    func turns() async throws {
        let fixture = try FileFixture()
        let locks = fixture.subsystem.access.pathLocks
        let (holds, release) = (OneTimeEvent(), OneTimeEvent())
        func append(_ text: String, confirm: @escaping @Sendable () async throws -> Void = {}) -> Task<
            String, any Error
        > {
            Task {
                try await fixture.text(
                    AppendParameters(path: "data:log", content: text), key: text, confirm: confirm)
            }
        }
        func wait(for count: Int) async throws {
            while locks.waiting(for: "data:log") != count {
                try Task.checkCancellation()
                await Task.yield()
            }
        }
        let first = append("first ") {
            holds.happen()
            await release.wait()
        }
        await holds.wait()
        let second = append("second ")
        try await wait(for: 1)
        let third = append("third ")
        try await wait(for: 2)
        second.cancel()
        await #expect(throws: CancellationError.self) { try await second.value }
        #expect(locks.waiting(for: "data:log") == 1)
        release.happen()
        _ = try await (first.value, third.value)
        #expect(try fixture.text("root/log") == "first third ")
        // The path is free again, and a task that is already cancelled does not take it.
        let late = Task {
            withUnsafeCurrentTask { $0?.cancel() }
            try await locks.withLock("data:log") {}
        }
        await #expect(throws: CancellationError.self) { try await late.value }
        try await locks.withLock("data:log") {}
    }

    @Test("A worker without file jobs has no threads for them")
    func threads() async throws {
        let subsystem = try FileSubsystem(FileSettings())
        #expect(subsystem.access.threads.load.running == 0 && subsystem.access.parseThreads.load.running == 0)
        await subsystem.close()
    }
}

/// Records the progress reports of a job.
private final class Progress: Sendable {
    private let state = Mutex((fraction: 0.0, isOver: false))

    /// - Returns: whether this is the first report.
    func note(_ progress: JobProgress) -> Bool {
        state.withLock { state in
            defer { state.fraction = progress.fraction }
            return state.fraction == 0
        }
    }

    var fraction: Double { state.withLock { $0.fraction } }
    var isOver: Bool { state.withLock { $0.isOver } }
    func end() { state.withLock { $0.isOver = true } }
}

/// An event that happens once, and that one task can wait for.
private final class OneTimeEvent: Sendable {
    private let (stream, continuation) = AsyncStream.makeStream(of: Void.self)

    func happen() { continuation.finish() }
    func wait() async { for await _ in stream {} }
}

extension FileFixture {
    /// Writes a JSON document of many small objects, and returns its size in bytes.
    fileprivate func writeLargeDocument(_ place: String, bytesMin: Int) throws -> Int {
        try Data().write(to: URL(filePath: at(place)))
        let file = try FileHandle(forWritingTo: URL(filePath: at(place)))
        let item = #"{"id":1234567,"name":"a name of some length","tags":["one","two"],"price":12.5},"#
        let piece = Data(String(repeating: item, count: 10_000).utf8)
        try file.write(contentsOf: Data(#"{"items":["#.utf8))
        var bytes = 0
        while bytes < bytesMin {
            try file.write(contentsOf: piece)
            bytes += piece.count
        }
        try file.write(contentsOf: Data("0]}".utf8))
        try file.close()
        return bytes
    }
}

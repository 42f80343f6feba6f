import FleetModel
import Foundation
import Glibc
import RootedFiles
import Testing

@testable import FileSubsystem

@Suite("file.append.v1")
struct AppendTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture() }

    private func append(
        _ content: String, key: String, token: Int64 = 1, confirm: @escaping @Sendable () async throws -> Void = {}
    ) async throws -> AppendOutput {
        try await fixture.run(
            AppendParameters(path: "data:log", content: content), key: key, token: token, confirm: confirm)
    }

    private var text: String { get throws { try fixture.text("root/log") } }

    @Test("Each key appends once, however often its job runs")
    func once() async throws {
        #expect(try await append("one\n", key: "1").offset == 0)
        #expect(try await append("two\n", key: "2").offset == 4)
        let again = try await append("one\n", key: "1", token: 2)
        #expect(again.repeated)
        #expect(again.offset == 0)
        #expect(again.bytes == 8)
        #expect(try await append("two\n", key: "2", token: 2).repeated)
        #expect(try text == "one\ntwo\n")
    }

    @Test("It appends to an existing file, and creates a new one only if allowed")
    func create() async throws {
        #expect(
            try await fixture.failure(AppendParameters(path: "data:log", content: "x", create: false))
                == "file.not-found")
        try fixture.write("before\n", to: "root/log")
        #expect(try await append("x", key: "1").offset == 7)
        #expect(try await fixture.failure(AppendParameters(path: "data:a/b", content: "x")) == "file.not-found")
        _ = try await fixture.text(AppendParameters(path: "data:a/b", content: "x", parents: true))
        #expect(try fixture.text("root/a/b") == "x")
    }

    @Test("If the claim is lost it writes nothing, and the next attempt writes")
    func fenced() async throws {
        try fixture.write("before\n", to: "root/log")
        await #expect(throws: ClaimLost.self) { try await append("x", key: "1", confirm: lost) }
        #expect(try text == "before\n")
        #expect(try await !append("x", key: "1", token: 2).repeated)
        #expect(try text == "before\nx")
    }

    /// Leaves what a writer leaves that dies after `count` bytes.
    private func die(appending content: String, key: String, after count: Int) throws {
        let roots = try FileRoots([FileRoot(name: "data", directory: fixture.at("root"))])
        let directory = try roots.parent(of: RootedPath("data:log"), for: .writing, creating: false)
        var journal = try AppendJournal.open(
            "log", for: Array(content.utf8), key: key, life: JobLife(start: 0, isFirstClaim: true), in: directory,
            mode: 0o640, creates: true, FileSettings())
        guard try journal?.begin() != nil else { throw FileError(.busy, "data:log", "is still locked") }
        try fixture.write(text + content.prefix(count), to: "root/log")
    }

    @Test("The next job completes the bytes of a dead writer, whose repeat then adds nothing", arguments: 1...4)
    func repair(written: Int) async throws {
        _ = try await append("one\n", key: "1")
        try die(appending: "two\n", key: "2", after: written)
        #expect(try await append("three\n", key: "3").offset == 8)
        #expect(try await append("two\n", key: "2", token: 2).repeated)
        #expect(try await append("three\n", key: "3", token: 2).repeated)
        #expect(try text == "one\ntwo\nthree\n")
    }

    @Test("The journal's lock is free when a job has ended")
    func unlocked() async throws {
        for key in 0..<300 {
            _ = try await append("x", key: "\(key)")
            let descriptor = open(fixture.at("root/\(AppendJournal.name(of: "log"))"), O_RDONLY | O_CLOEXEC)
            defer { close(descriptor) }
            try #require(flock(descriptor, LOCK_EX | LOCK_NB) == 0 && flock(descriptor, LOCK_UN) == 0)
        }
    }

    @Test("A writer that died before its first byte appends in its next attempt", arguments: ["", "by hand\n"])
    func notBegun(added: String) async throws {
        _ = try await append("one\n", key: "1")
        try die(appending: "two\n", key: "2", after: 0)
        try fixture.write("one\n" + added, to: "root/log")
        _ = try await append("three\n", key: "3")
        #expect(try await !append("two\n", key: "2", token: 2).repeated)
        #expect(try text == "one\n\(added)three\ntwo\n")
    }

    @Test("What another program writes after a writer has died stays", arguments: ["x", "one\nty", "one\ntwX\n"])
    func editedAfterDeath(edited: String) async throws {
        _ = try await append("one\n", key: "1")
        try die(appending: "two\n", key: "2", after: 2)
        try fixture.write(edited, to: "root/log")
        #expect(try await !append("two\n", key: "2", token: 2).repeated)
        #expect(try text == edited + "two\n")
    }

    @Test("A file that was shortened between two appends keeps what it has", arguments: 0..<12)
    func shortened(size: Int) async throws {
        _ = try await append("one\n", key: "1")
        _ = try await append("two\nsix\n", key: "2")
        try #require(truncate(fixture.at("root/log"), off_t(size)) == 0)
        _ = try await append("three\n", key: "3")
        #expect(try text == "one\ntwo\nsix\n".prefix(size) + "three\n")
    }

    @Test(
        "A file that was replaced between two appends keeps what it has, also if it has the old inode", arguments: 1...4
    )
    func rewritten(writes: Int) async throws {
        _ = try await append("a long first line\n", key: "1")
        for number in 1...writes {
            _ = try await fixture.text(WriteParameters(path: "data:log", content: "v\(number)\n"), key: "w\(number)")
        }
        _ = try await append("last\n", key: "2")
        #expect(try text == "v\(writes)\nlast\n")
    }

    @Test("A repeat adds nothing to a restored copy of the file")
    func restored() async throws {
        _ = try await append("one\n", key: "1")
        try FileManager.default.copyItem(atPath: fixture.at("root/log"), toPath: fixture.at("root/copy"))
        try #require(rename(fixture.at("root/copy"), fixture.at("root/log")) == 0)
        #expect(try await append("one\n", key: "1", token: 2).repeated)
        #expect(try text == "one\n")
    }

    @Test("A journal in an unknown format is refused, and nothing changes")
    func unknownFormat() async throws {
        _ = try await append("one\n", key: "1")
        let journal = "root/\(AppendJournal.name(of: "log"))"
        try fixture.write("gaia append journal 2\n", to: journal)
        let failure = await #expect(throws: JobFailure.self) { try await append("two\n", key: "2") }
        #expect(failure?.message.contains("gaia append journal 2") == true)
        #expect(try text == "one\n")
        #expect(try fixture.text(journal) == "gaia append journal 2\n")
    }

    @Test("If the file was replaced, old journal entries do not count")
    func replaced() async throws {
        _ = try await append("one\n", key: "1")
        _ = try await fixture.text(WriteParameters(path: "data:log", content: "new\n"), key: "w")
        #expect(try await !append("one\n", key: "1", token: 2).repeated)
        #expect(try text == "new\none\n")
    }

    @Test("Many concurrent jobs each append exactly once")
    func concurrent() async throws {
        let lines = (0..<60).map { "line \($0)\n" }
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 1...2 {
                for (index, line) in lines.enumerated() {
                    group.addTask { _ = try await append(line, key: "\(index)", token: 1) }
                }
            }
            try await group.waitForAll()
        }
        #expect(try text.split(separator: "\n").map { "\($0)\n" }.sorted() == lines.sorted())
    }

    @Test("The journal remembers as many jobs as it has entries")
    func ring() async throws {
        let fixture = try FileFixture { $0.appendEntriesMax = 50 }
        func append(_ key: Int, token: Int64 = 1) async throws -> AppendOutput {
            try await fixture.run(AppendParameters(path: "data:log", content: "x"), key: "\(key)", token: token)
        }
        for key in 0...50 { _ = try await append(key) }
        #expect(try await append(1, token: 2).repeated)
        #expect(try await !append(0, token: 2).repeated)
        let journal = try #require(try fixture.names().first { $0.hasPrefix(".gaia-append-") })
        let bytes = try Data(contentsOf: URL(filePath: fixture.at("root/\(journal)"))).count
        #expect(bytes == 50 * AppendRing.entryBytes)
    }

    @Test("The file cannot grow beyond its limit")
    func bound() async throws {
        let fixture = try FileFixture { $0.fileBytesMax = 10 }
        _ = try await fixture.text(AppendParameters(path: "data:log", content: "0123456789"), key: "1")
        #expect(
            try await fixture.failure(AppendParameters(path: "data:log", content: "x"), key: "2") == "file.too-large")
        #expect(try fixture.text("root/log") == "0123456789")
    }

    @Test("A cancelled task stops waiting for the path, and the others continue")
    func cancelled() async throws {
        let locks = PathLocks()
        try await locks.withLock("a") {
            let waiting = Task { try await locks.withLock("a") { Issue.record("it did not have the lock") } }
            waiting.cancel()
            await #expect(throws: CancellationError.self) { try await waiting.value }
            // Other paths have their own lock.
            try await locks.withLock("b") {}
        }
        #expect(try await locks.withLock("a") { 1 } == 1)
    }
}

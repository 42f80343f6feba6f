import Digests
import LabTestKit
import RootedFiles
import Roots
import TestSupport
import Testing

/// What every kind of root must do.
@Suite("Both kinds of root")
struct RootSuiteTests {
    @Test(
        "A file is invisible until its commit, and then has every byte", arguments: TestRoot.Kind.available,
        [0, 3, 17 << 20])
    func writes(_ kind: TestRoot.Kind, _ count: Int) async throws {
        let root = try TestRoot(kind)
        let content = pattern(count)
        let sink = try await root.attempt(1).create(path("a/b"))
        try await sink.write(inPieces: content)
        #expect(try await root.files.status(path("a/b")) == nil)
        #expect(try await root.files.list(path(""), limit: 10).entries.allSatisfy { $0.name == "a" })
        let reference = try await sink.finish()
        #expect(reference.path == "data:a/b" && reference.bytes == count && reference.sha256 == Digest.sha256(content))
        #expect(try await root.names() == ["a/b"])

        let file = try await root.files.open(path("a/b"))
        #expect(try await file.digest(.sha256) == reference.sha256)
        #expect(try await file.read(at: 1, count: 100) == Array(content.dropFirst().prefix(100)))
        #expect(try await file.read(at: Int64(count), count: 100) == [])
        #expect(try await file.read(at: .max, count: .max) == [])
    }

    @Test("A write that fails leaves the old file and nothing else", arguments: TestRoot.Kind.available, [3, 9 << 20])
    func fails(_ kind: TestRoot.Kind, _ count: Int) async throws {
        struct Lost: Error {}
        let root = try TestRoot(kind)
        try await root.write("old", to: "file")
        let lost = try await root.attempt(1) { throw Lost() }.create(path("file"))
        try await lost.write(inPieces: pattern(count))
        await #expect(throws: Lost.self) { try await lost.finish() }
        #expect(await reason { try await lost.write([1]) } == .busy)
        #expect(try await root.names() == ["file"])

        let bounded = try await root.attempt(2).create(path("file"), WriteOptions(bytesMax: Int64(count)))
        try await bounded.write(inPieces: pattern(count))
        #expect(await reason { try await bounded.write([1]) } == .tooLarge)
        #expect(try await root.names() == ["file"])
        #expect(try await root.text("file") == "old")
    }

    @Test("The commit checks the placement again", arguments: TestRoot.Kind.available, [3, 9 << 20])
    func placement(_ kind: TestRoot.Kind, _ count: Int) async throws {
        let root = try TestRoot(kind)
        func commit(_ placement: AtomicFile.Placement, after change: () async throws -> Void) async throws -> FileError
            .Reason?
        {
            let sink = try await root.attempt(1).create(path("file"), WriteOptions(placement: placement))
            try await sink.write(inPieces: pattern(count))
            try await change()
            return await reason { try await sink.commit() }
        }
        #expect(try await commit(.absent) { try await root.write("other", to: "file") } == .exists)
        #expect(try await root.text("file") == "other")
        #expect(try await commit(.any) { try await root.write("changed", to: "file") } == nil)
        #expect(try await root.files.status(path("file"))?.bytes == Int64(count))
        #expect(try await commit(.present) { _ = try await root.files.remove(path("file"), everything) } == .notFound)
        #expect(try await root.names() == [])
    }

    @Test("Of many writers that create one file, one succeeds", arguments: TestRoot.Kind.available)
    func race(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        var sinks: [FileSink] = []
        for index in 0..<12 {
            sinks.append(try await root.files.create(path("file"), WriteOptions(placement: .absent)))
            try await sinks[index].write(Array("\(index)".utf8))
        }
        let winners = await withTaskGroup(of: [Int].self) { group in
            for (index, sink) in sinks.enumerated() {
                group.addTask { await reason { try await sink.commit() } == nil ? [index] : [] }
            }
            return await group.reduce([], +)
        }
        #expect(winners.map { "\($0)" } == [try await root.text("file")])
    }

    @Test("No path is both a file and a directory", arguments: TestRoot.Kind.available)
    func kinds(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        try await root.write("x", to: "d/file")
        #expect(await reason { try await root.write("x", to: "d") } == .isDirectory)
        #expect(await reason { try await root.write("x", to: "d/file/deep/er") } == .notDirectory)
        #expect(await reason { try await root.files.makeDirectory(path("d/file")) } == .notDirectory)
        #expect(await reason { _ = try await root.files.open(path("d")) } == .isDirectory)
        #expect(await reason { _ = try await root.files.open(path("none")) } == .notFound)
        #expect(await reason { _ = try await root.files.list(path("d/file"), limit: 1) } == .notDirectory)
        #expect(await reason { _ = try await root.files.list(path("none"), limit: 1) } == .notFound)
        #expect(try await root.files.status(path("d"))?.kind == .directory)
        #expect(try await root.files.status(path(""))?.kind == .directory)
        #expect(try await root.files.status(path("d/fil")) == nil)
    }

    @Test("Any name is kept, and is listed once in the order of its bytes", arguments: TestRoot.Kind.available)
    func names(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        let files = [
            "a b", "a!", "a+b", "a-b.c", "a.txt", "a0", "%2F", "?x=1&y#z", "<&>\"'", "\u{301}", "e\u{301}", "é", "~*",
            "\t\n",
        ]
        let directories = ["a", "a-b", "a b+%", "z"]
        for name in files { try await root.write(name, to: "top/\(name)") }
        for name in directories { try await root.write("x", to: "top/\(name)/x") }
        for name in files { #expect(try await root.bytes("top/\(name)") == Array(name.utf8)) }
        let expected = (files + directories).map { Array($0.utf8) }.sorted { $0.lexicographicallyPrecedes($1) }
        for limit in [1, 2, 3, 100] {
            var (listed, after) = ([[UInt8]](), String?.none)
            repeat {
                let page = try await root.files.list(path("top"), after: after, limit: limit)
                listed += page.entries.map { Array($0.name.utf8) }
                after = page.next
            } while after != nil
            #expect(listed == expected, "pages of \(limit): \(listed.map { String(decoding: $0, as: UTF8.self) })")
        }
    }

    @Test(
        "A tree is walked and removed with its empty directories, and its neighbours stay",
        arguments: TestRoot.Kind.available)
    func trees(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        for name in ["t/a", "t/d/b", "t2", "t.d/c"] { try await root.write("x", to: name) }
        try await root.files.makeDirectory(path("t/e/empty"))
        #expect(try await root.files.status(path("t/e/empty"))?.kind == .directory)
        #expect(try await root.files.list(path("t/e/empty"), limit: 10).entries.isEmpty)
        let entries = try await root.files.walk(path("t"), bounds)
        #expect(entries.map { $0.names.joined(separator: "/") } == ["a", "d", "d/b", "e", "e/empty"])
        #expect(
            await reason { _ = try await root.files.walk(path("t"), TreeBounds(entriesMax: 4, depthMax: 9)) }
                == .tooLarge)

        let one = RemoveOptions(isRecursive: false, bounds)
        #expect(await reason { _ = try await root.files.remove(path("t"), one) } == .notEmpty)
        try await root.files.makeDirectory(path("t/gone"))
        #expect(try await root.files.remove(path("t/gone"), one) == 1)
        #expect(try await root.files.remove(path("t"), everything) == 6)
        #expect(try await root.files.remove(path("t"), everything) == nil)
        #expect(try await root.files.list(path(""), limit: 10).entries.map(\.name) == ["t.d", "t2"])
    }

    @Test("Directories whose files were deleted hide nothing, and can be removed", arguments: TestRoot.Kind.available)
    func emptied(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        try await root.write("x", to: "t/log")
        for name in ["t/a/f", "t/b/f", "t/c/d/f"] {
            try await root.write("x", to: name)
            #expect(try await root.files.remove(path(name), everything) == 1)
        }
        #expect(try await root.files.status(path("t"))?.kind == .directory)
        let entries = try await root.files.walk(path("t"), bounds)
        #expect(entries.filter { $0.status.kind == .file }.map(\.names) == [["log"]])
        _ = try await root.files.remove(path("t/a"), RemoveOptions(isRecursive: false, bounds))
        try await root.write("x", to: "t/a")
        _ = try await root.files.remove(path("t"), everything)
        #expect(try await root.files.list(path(""), limit: 10).entries.isEmpty)
    }

    @Test("A file is copied between all kinds of root", arguments: TestRoot.Kind.available, TestRoot.Kind.available)
    func copies(_ from: TestRoot.Kind, _ to: TestRoot.Kind) async throws {
        let (source, target) = (try TestRoot(from), try TestRoot(to))
        for count in [0, 100, 6 << 20] + (isLongRun ? [70 << 20] : []) {
            let content = pattern(count)
            try await source.write(content, to: "a")
            let mark = FileMark(
                key: "job", life: JobLife(start: 0, isFirstClaim: false), effect: "copy", source: "\(count)")
            let sink = try await target.attempt(1).create(path("b"), WriteOptions(mark: mark))
            try await sink.copy(try await source.files.open(path("a")))
            try await sink.commit()
            let copy = try await target.files.open(path("b"))
            #expect(try await copy.digest(.sha256) == Digest.sha256(content))
            #expect(try await copy.hasMark(mark))
            #expect(
                try await copy.hasMark(
                    FileMark(key: "job", life: JobLife(start: 0, isFirstClaim: false), effect: "copy")))
            #expect(
                try await !copy.hasMark(
                    FileMark(key: "job", life: JobLife(start: 0, isFirstClaim: false), effect: "copy", source: "other"))
            )
            #expect(try await target.names() == ["b"])
        }
    }

    @Test("A reader never gets a mix of two versions, and removes only its own", arguments: TestRoot.Kind.available)
    func versions(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        try await root.write("first", to: "file")
        let file = try await root.files.open(path("file"))
        try await root.write("other", to: "file")
        if kind == .directory {
            #expect(try await file.read(at: 2, count: 3) == Array("rst".utf8))
        } else {
            #expect(await reason { _ = try await file.read(at: 2, count: 3) } == .busy)
        }
        #expect(try await root.files.status(path("file"))?.version != file.status.version)
        #expect(await reason { try await root.files.remove(file) } == .busy)
        try await root.files.remove(try await root.files.open(path("file")))
        #expect(try await root.names() == [])
    }

    @Test(
        "All who ask a root at once get one identity, and another root has another", arguments: TestRoot.Kind.available)
    func identity(_ kind: TestRoot.Kind) async throws {
        let (root, other) = (try TestRoot(kind), try TestRoot(kind))
        let readOnly = try Roots(
            FileRoot.list("data=\(root.place):ro"), threads: root.roots.threads, store: TestRoot.store)
        #expect(await reason { _ = try await readOnly.identity(of: "data") } == .notFound)
        let all = try await withThrowingTaskGroup(of: String.self) { group in
            for _ in 0..<8 { group.addTask { try await root.roots.identity(of: "data") } }
            return try await group.reduce(into: Set<String>()) { $0.insert($1) }
        }
        #expect(all == [try await readOnly.identity(of: "data")])
        #expect(!all.contains(try await other.roots.identity(of: "data")))
        #expect(try await root.files.list(path(""), limit: 10).entries.isEmpty)
        await readOnly.close()
    }

    @Test(
        "No key can lead a result to another directory",
        arguments: [
            "../../outside/x", "/etc/passwd", ".gaia-x", "a\0b", "..", "ä/ö", String(repeating: "ä", count: 100),
        ])
    func keys(_ key: String) throws {
        let root = try TestRoot(.directory)
        let results = try ResultFiles(roots: root.roots, bytesMax: 1)
        let path = try results.path(type: "t.t.v1", key: key)
        #expect(path.components.count == 4 && path.components.starts(with: ["results", "t.t.v1"]))
        #expect(try results.path(type: "t.t.v1", key: key + "!") != path)
    }
}

let bounds = TreeBounds(entriesMax: 1_000, depthMax: 10)
let everything = RemoveOptions(isRecursive: true, bounds)
let job = Writer.Job(subsystem: "network", key: "job")

func path(_ text: String) throws -> RootedPath { try RootedPath("data:\(text)") }

/// These bytes repeat with a prime period, so a misplaced part changes them.
func pattern(_ count: Int, seed: Int = 0) -> [UInt8] {
    let block = (0..<min(count, 65_521)).map { UInt8(truncatingIfNeeded: ($0 &* 31 &+ $0 >> 8) &+ seed) }
    var bytes: [UInt8] = []
    while bytes.count < count { bytes += block.prefix(count - bytes.count) }
    return bytes
}

/// Why `body` failed; nil if it did not.
func reason(_ body: () async throws -> Void) async -> FileError.Reason? {
    do { try await body() } catch {
        if let error = error as? FileError { return error.reason }
        Issue.record(error)
    }
    return nil
}

extension TestRoot {
    func attempt(
        _ token: Int64, of job: Writer.Job = job, confirm: @escaping @Sendable () async throws -> Void = {}
    ) -> JobFiles {
        JobFiles(roots, writer: Writer(job, token: token, confirm: confirm)) { _, _ in }
    }
}

extension FileSink {
    func write(inPieces content: some RandomAccessCollection<UInt8>) async throws {
        let content = Array(content)
        for start in stride(from: 0, to: content.count, by: 700_001) {
            try await write(Array(content[start..<min(content.count, start + 700_001)]))
        }
    }
}

import FleetModel
import Foundation
import LabTestKit
import RootedFiles
import Roots
import Testing

@testable import FileSubsystem

@Suite("File jobs on both kinds of root")
struct BothRootsTests {
    /// Runs `body` with the roots `a` and `b`.
    private func with(
        _ first: TestRoot.Kind, _ second: TestRoot.Kind = .directory,
        _ body: (FileFixture, TestRoot, TestRoot) async throws -> Void
    ) async throws {
        let (a, b) = (try TestRoot(first, name: "a"), try TestRoot(second, name: "b"))
        let fixture = try FileFixture { settings in
            settings.roots = [a.root, b.root] + (try FileRoot.list("alias=\(a.place)"))
            settings.store = TestRoot.store
        }
        try await body(fixture, a, b)
        await fixture.subsystem.close()
    }

    @Test("A text full of control characters is read in smaller parts")
    func controlCharacters() async throws {
        try await with(.directory) { fixture, a, _ in
            try await a.write([UInt8](repeating: 0x1B, count: 256 << 10), to: "x")
            let output: ReadOutput = try await fixture.run(ReadParameters(path: "a:x", encoding: "utf-8"))
            #expect(output.nextOffset == 128 << 10 && output.content?.utf8.count == 128 << 10)
        }
    }

    @Test("A directory is empty when its appended file has been moved away")
    func leftJournal() async throws {
        try await with(.directory) { (fixture, a, _) async throws in
            #expect(try await fixture.failure(AppendParameters(path: "a:d/log", content: "x", parents: true)) == nil)
            #expect(try await fixture.failure(DeleteParameters(path: "a:d")) == "file.not-empty")
            #expect(try await fixture.failure(MoveParameters(from: "a:d/log", to: "a:log")) == nil)
            #expect(try await fixture.failure(DeleteParameters(path: "a:d")) == nil)
            #expect(try await a.names() == ["log"])
        }
    }

    @Test("A path that ends with a slash never names a file", arguments: TestRoot.Kind.available)
    func slash(_ kind: TestRoot.Kind) async throws {
        try await with(kind) { fixture, a, _ in
            try await a.write("x", to: "d/x")
            #expect(
                try await fixture.failure(CopyParameters(from: "a:d/x", to: "a:e/", recursive: true))
                    == "file.invalid-path")
            #expect(try await fixture.failure(DeleteParameters(path: "a:d/x/")) == "file.not-a-directory")
            #expect(try await fixture.failure(CopyParameters(from: "a:d/", to: "a:e/", recursive: true)) == nil)
            #expect(try await fixture.failure(DeleteParameters(path: "a:d/", recursive: true)) == nil)
            #expect(try await a.names() == ["e/x"])
        }
    }

    @Test(
        "A file is written once, and then read, hashed, parsed, listed and deleted", arguments: TestRoot.Kind.available)
    func chain(_ kind: TestRoot.Kind) async throws {
        try await with(kind) { fixture, a, _ in
            let write = WriteParameters(path: "a:d/x.json", content: #"{"n": 1}"#, when: .absent, parents: true)
            let written: WriteOutput = try await fixture.run(write)
            #expect(try await fixture.run(write, token: 2, as: WriteOutput.self).repeated)
            #expect(try await fixture.failure(write, key: "other", token: 2) == "file.exists")
            #expect(
                try await fixture.run(ReadParameters(path: write.path, offset: 6), as: ReadOutput.self).content == "1}")
            #expect(
                try await fixture.run(HashParameters(path: write.path), as: HashOutput.self).digest == written.sha256)
            #expect(
                try await fixture.text(ParseJSONParameters(path: write.path, pointer: "/n")).contains(#""value":1"#))
            #expect(try await fixture.run(StatParameters(path: write.path), as: StatOutput.self).bytes == 8)

            try await a.write("y", to: "d.txt")
            var (paths, cursor) = ([String](), String?.none)
            repeat {
                let page: ListOutput = try await fixture.run(
                    ListParameters(path: "a:", depth: 3, limit: 1, cursor: cursor))
                (paths, cursor) = (paths + page.entries.map(\.path), page.nextCursor)
            } while cursor != nil
            #expect(paths == ["a:d", "a:d/x.json", "a:d.txt"])

            #expect(try await fixture.failure(DeleteParameters(path: "a:d")) == "file.not-empty")
            #expect(
                try await fixture.run(DeleteParameters(path: "a:d", recursive: true), as: DeleteOutput.self).removed
                    == 2)
            #expect(try await fixture.failure(DeleteParameters(path: "a:d", missing: .error)) == "file.not-found")
            #expect(try await a.names() == ["d.txt"])
        }
    }

    @Test(
        "A move that is interrupted anywhere ends with one file", arguments: TestRoot.Kind.available,
        TestRoot.Kind.available)
    func moves(_ from: TestRoot.Kind, _ to: TestRoot.Kind) async throws {
        try await with(from, to) { fixture, a, b in
            for passing in 0...2 {
                try await a.write("x\(passing)", to: "file")
                let (move, left) = (
                    MoveParameters(from: "a:file", to: "b:\(passing)", when: .absent), StepState(passing)
                )
                _ = try await fixture.failure(move) {
                    left.use { $0 -= 1 }
                    if left.use({ $0 }) < 0 { try await lost() }
                }
                #expect(try await fixture.failure(move, token: 2) == nil)
                #expect(try await b.text("\(passing)") == "x\(passing)")
                #expect(try await a.names() == [])
            }
            #expect(try await b.names() == ["0", "1", "2"])
        }
    }

    @Test(
        "A program stays executable in a copy and a move", arguments: TestRoot.Kind.available, TestRoot.Kind.available)
    func executable(_ from: TestRoot.Kind, _ to: TestRoot.Kind) async throws {
        try await with(from, to) { fixture, a, b in
            try await a.files.create(RootedPath("a:d/run"), WriteOptions(access: .within(0o755))).commit()
            try await a.write("x", to: "d/text")
            _ = try await fixture.text(CopyParameters(from: "a:d", to: "b:d", recursive: true))
            _ = try await fixture.text(MoveParameters(from: "a:d/run", to: "b:moved"))
            for (name, expected) in [("d/run", true), ("d/text", false), ("moved", true)] {
                #expect(try await b.files.open(RootedPath("b:\(name)")).isExecutable == expected, "\(name)")
            }
        }
    }

    @Test("A file can have any time, and be at any depth")
    func extremes() async throws {
        try await with(.directory) { fixture, a, _ in
            let name = Array(repeating: "d", count: RootedPath.componentsMax).joined(separator: "/")
            try await a.write("x", to: name)
            let time = timespec(tv_sec: 10_413_792_000, tv_nsec: 0)
            #expect(utimensat(AT_FDCWD, "\(a.place)/\(name)", [time, time], 0) == 0)
            #expect(try await a.text(name) == "x")
            #expect(try await fixture.failure(DeleteParameters(path: "a:d", recursive: true)) == nil)
        }
    }

    @Test("A move onto the file itself does not delete it", arguments: TestRoot.Kind.available)
    func alias(_ kind: TestRoot.Kind) async throws {
        try await with(kind) { fixture, a, _ in
            try await a.write("x", to: "file")
            for token: Int64 in 1...3 {
                #expect(
                    try await fixture.failure(MoveParameters(from: "a:file", to: "alias:file"), token: token) != nil)
                #expect(try await a.text("file") == "x")
            }
        }
    }

    @Test(
        "A folder is copied whole, and the next attempt copies what is left", arguments: TestRoot.Kind.available,
        TestRoot.Kind.available)
    func folder(_ from: TestRoot.Kind, _ to: TestRoot.Kind) async throws {
        try await with(from, to) { fixture, a, b in
            for name in ["1", "d/2", "d/e/3"] { try await a.write(name, to: "src/\(name)") }
            try await a.files.makeDirectory(RootedPath("a:src/empty"))
            var copy = CopyParameters(from: "a:src", to: "b:dst", when: .absent)
            #expect(try await fixture.failure(copy) == "file.is-directory")
            copy.recursive = true
            #expect(
                try await fixture.failure(copy) { if try await b.names().contains("dst/1") { try await lost() } }
                    == "claim.lost")
            #expect(try await b.names() == ["dst/1"])
            let output: CopyOutput = try await fixture.run(copy, token: 2)
            #expect(output.files == 3 && output.bytes == 9 && !output.repeated)
            #expect(try await fixture.run(copy, token: 3, as: CopyOutput.self).repeated)
            #expect(try await b.names() == ["dst/1", "dst/d/2", "dst/d/e/3"])
            #expect(try await b.text("dst/d/e/3") == "d/e/3")
            #expect(try await b.files.status(RootedPath("b:dst/empty"))?.kind == .directory)

            // What must fail does so before the first file is copied.
            try await a.write("0", to: "src/0")
            #expect(try await fixture.failure(copy, key: "other") == "file.exists")
            #expect(try await b.names().count == 3)
            #expect(
                try await fixture.failure(CopyParameters(from: "a:src", to: "a:src/d/in", recursive: true))
                    == "file.invalid-path")
        }
    }

    @Test("A bucket refuses to append and to set a mode", .enabled(if: TestRoot.store != nil))
    func unsupported() async throws {
        try await with(.bucket) { (fixture, a, _) async throws in
            #expect(try await fixture.failure(AppendParameters(path: "a:log", content: "x")) == "file.unsupported")
            #expect(
                try await fixture.failure(WriteParameters(path: "a:x", content: "x", mode: "0600"))
                    == "file.unsupported")
            #expect(try await a.names() == [])
        }
    }
}

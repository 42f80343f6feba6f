import FleetModel
import Foundation
import Glibc
import RootedFiles
import Testing

@testable import FileSubsystem

@Suite("file.copy.v1")
struct CopyTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture() }

    @Test("It copies a large file, once per job")
    func copies() async throws {
        let content = String(repeating: "0123456789abcdef", count: 200_000)
        try fixture.write(content, to: "root/a")
        let output: CopyOutput = try await fixture.run(CopyParameters(from: "data:a", to: "data:b/c", parents: true))
        #expect(output.bytes == Int64(content.utf8.count))
        #expect(!output.repeated)
        #expect(try fixture.text("root/b/c") == content)
        let again: CopyOutput = try await fixture.run(
            CopyParameters(from: "data:a", to: "data:b/c", when: .absent), token: 2)
        #expect(again.repeated)
        #expect(
            try await fixture.failure(CopyParameters(from: "data:a", to: "data:b/c", when: .absent), key: "other")
                == "file.exists")
        // If the source has changed, it is copied again.
        try fixture.write("changed", to: "root/a")
        let changed: CopyOutput = try await fixture.run(CopyParameters(from: "data:a", to: "data:b/c"), token: 3)
        #expect(!changed.repeated)
        #expect(try fixture.text("root/b/c") == "changed")
    }

    @Test("It copies an empty file, and refuses one that is too large")
    func bounds() async throws {
        let fixture = try FileFixture { $0.fileBytesMax = 10 }
        try fixture.write("", to: "root/empty")
        try fixture.write("0123456789a", to: "root/large")
        _ = try await fixture.text(CopyParameters(from: "data:empty", to: "data:e"))
        #expect(try fixture.text("root/e") == "")
        #expect(try await fixture.failure(CopyParameters(from: "data:large", to: "data:l")) == "file.too-large")
    }

    @Test("If the claim is lost, no file is left behind")
    func fenced() async throws {
        try fixture.write("a", to: "root/a")
        #expect(
            try await fixture.failure(CopyParameters(from: "data:a", to: "data:b"), confirm: lost) == "claim.lost")
        #expect(try fixture.names() == ["a"])
    }
}

/// A directory on a different file system than the temporary files, if the machine has one.
private let otherFileSystemDirectory: String? = {
    var (here, there) = (stat(), stat())
    guard stat(NSTemporaryDirectory(), &here) == 0, stat("/dev/shm", &there) == 0, access("/dev/shm", W_OK) == 0 else {
        return nil
    }
    return here.st_dev == there.st_dev ? nil : "/dev/shm"
}()

@Suite("file.move.v1")
struct MoveTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture() }

    @Test("It moves a file, and a later attempt does nothing")
    func moves() async throws {
        try fixture.write("x", to: "root/a")
        let parameters = MoveParameters(from: "data:a", to: "data:b/c", when: .absent, parents: true)
        let output: MoveOutput = try await fixture.run(parameters)
        #expect(!output.repeated && !output.copied)
        #expect(try fixture.names() == ["b", "b/c"])
        let again: MoveOutput = try await fixture.run(parameters, token: 2)
        #expect(again.repeated)
        // For another job, or a first attempt, the source is missing.
        #expect(try await fixture.failure(parameters, key: "other", token: 2) == "file.not-found")
        #expect(try await fixture.failure(parameters, token: 1) == "file.not-found")
    }

    @Test("If the source exists again when the job is repeated, it is moved too")
    func comeAgain() async throws {
        try fixture.write("one", to: "root/a")
        _ = try await fixture.text(MoveParameters(from: "data:a", to: "data:b"))
        try fixture.write("two", to: "root/a")
        let again: MoveOutput = try await fixture.run(MoveParameters(from: "data:a", to: "data:b"), token: 2)
        #expect(!again.repeated)
        #expect(try fixture.text("root/b") == "two")
    }

    @Test("It moves only files, and only if the target meets 'when'")
    func places() async throws {
        try fixture.write("a", to: "root/a")
        try fixture.write("b", to: "root/b")
        try fixture.write("c", to: "root/d/c")
        #expect(
            try await fixture.failure(MoveParameters(from: "data:a", to: "data:b", when: .absent)) == "file.exists")
        #expect(
            try await fixture.failure(MoveParameters(from: "data:a", to: "data:x", when: .present))
                == "file.not-found")
        #expect(try await fixture.failure(MoveParameters(from: "data:a", to: "data:d")) == "file.is-directory")
        #expect(try await fixture.failure(MoveParameters(from: "data:d", to: "data:e")) == "file.is-directory")
        #expect(
            try await fixture.failure(MoveParameters(from: "data:a", to: "data:e"), confirm: lost) == "claim.lost")
        #expect(try fixture.names() == ["a", "b", "d", "d/c"])
    }

    @Test(
        "Between file systems it copies the file and deletes the source, once",
        .enabled(if: otherFileSystemDirectory != nil))
    func otherFileSystem() async throws {
        let place = try #require(otherFileSystemDirectory) + "/files-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: place, withIntermediateDirectories: true)
        defer { #expect(throws: Never.self) { try FileManager.default.removeItem(atPath: place) } }
        let fixture = try FileFixture { $0.roots.append(try FileRoot(name: "other", directory: place)) }
        try fixture.write("x", to: "root/a")
        let parameters = MoveParameters(from: "data:a", to: "other:b")
        let output: MoveOutput = try await fixture.run(parameters)
        #expect(output.copied && !output.repeated)
        #expect(try fixture.names() == [])
        #expect(try String(contentsOfFile: "\(place)/b", encoding: .utf8) == "x")
        let file = try FileRoots(fixture.subsystem.roots.roots).file(RootedPath("other:b"))
        // A repeat is detected if the file system supports extended attributes.
        if file.hasMark(
            FileMark(key: "job", life: JobLife(start: 0, isFirstClaim: false), effect: "move data:a other:b"))
        {
            let again: MoveOutput = try await fixture.run(parameters, token: 2)
            #expect(again.repeated)
        }
    }
}

@Suite("file.delete.v1")
struct DeleteTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture() }

    private func delete(_ path: String, recursive: Bool? = nil) async throws -> Int {
        try await fixture.run(DeleteParameters(path: path, recursive: recursive), as: DeleteOutput.self).removed
    }

    @Test("It deletes a file with its journal, and a repeat does nothing")
    func file() async throws {
        _ = try await fixture.text(AppendParameters(path: "data:log", content: "x"))
        #expect(try fixture.names().count == 2)
        #expect(try await delete("data:log") == 1)
        #expect(try fixture.names() == [])
        #expect(try await delete("data:log") == 0)
        #expect(try await delete("data:none/none") == 0)
        #expect(try await fixture.failure(DeleteParameters(path: "data:log", missing: .error)) == "file.not-found")
    }

    @Test("It deletes a directory's contents only if 'recursive' is set, and follows no links")
    func directory() async throws {
        for index in 0..<600 { try fixture.write("x", to: "root/d/\(index % 7)/\(index)") }
        try FileManager.default.createSymbolicLink(
            atPath: fixture.at("root/d/link"), withDestinationPath: fixture.at("outside"))
        _ = try await fixture.text(AppendParameters(path: "data:d/log", content: "x"))
        #expect(try await fixture.failure(DeleteParameters(path: "data:d")) == "file.not-empty")
        #expect(try await delete("data:d", recursive: true) == 600 + 7 + 1 + 1 + 2)
        #expect(try fixture.names() == [])
        #expect(try fixture.names("outside") == ["secret"])
    }

    @Test("It keeps the limits on entries and depth")
    func bounds() async throws {
        let fixture = try FileFixture {
            $0.entriesExaminedMax = 10
            $0.deletedDepthMax = 2
        }
        for index in 0..<15 { try fixture.write("x", to: "root/d/\(index)") }
        #expect(try await fixture.failure(DeleteParameters(path: "data:d", recursive: true)) == "file.too-large")
        #expect(try fixture.names().count == 6)
        try fixture.write("x", to: "root/a/b/c/d/e")
        #expect(try await fixture.failure(DeleteParameters(path: "data:a", recursive: true)) == "file.too-large")
        #expect(try fixture.text("root/a/b/c/d/e") == "x")
    }

    @Test("If the claim is lost, it deletes nothing")
    func fenced() async throws {
        try fixture.write("x", to: "root/a")
        #expect(try await fixture.failure(DeleteParameters(path: "data:a"), confirm: lost) == "claim.lost")
        #expect(try fixture.names() == ["a"])
    }
}

import FleetModel
import FleetStack
import Foundation
import Glibc
import RootedFiles
import TestSupport
import Testing

@testable import FileSubsystem

@Suite("File jobs cannot leave their root")
struct AttackTests {
    let fixture: FileFixture

    init() throws {
        fixture = try FileFixture()
        try fixture.write("inside", to: "root/file")
        try FileManager.default.createSymbolicLink(
            atPath: fixture.at("root/link"), withDestinationPath: "../outside/secret")
        try FileManager.default.createSymbolicLink(
            atPath: fixture.at("root/directory"), withDestinationPath: fixture.at("outside"))
        try #require(link(fixture.at("outside/secret"), fixture.at("root/hard")) == 0)
        try #require(mkfifo(fixture.at("root/fifo"), 0o600) == 0)
    }

    /// The failure code of each job type that reads a file, for one path.
    private func readers(_ path: String) async throws -> [String?] {
        [
            try await fixture.failure(ReadParameters(path: path)),
            try await fixture.failure(HashParameters(path: path)),
            try await fixture.failure(ParseJSONParameters(path: path)),
            try await fixture.failure(ParseXMLParameters(path: path, xpath: "/a")),
            try await fixture.failure(CopyParameters(from: path, to: "data:copied")),
            try await fixture.failure(MoveParameters(from: path, to: "data:moved")),
        ]
    }

    @Test(
        "Symbolic links that lead out, hard links and special files cannot be read",
        arguments: [
            ("data:link", "file.outside-root"), ("data:directory/secret", "file.outside-root"),
            ("data:hard", "file.hard-linked"),
            ("data:fifo", "file.not-regular"),
        ])
    func reading(_ path: String, _ code: String) async throws {
        for failure in try await readers(path) {
            // A move does not follow a link that is its source.
            #expect(
                failure == code || (path == "data:link" && failure == "file.symlink"), "\(failure ?? "done")")
        }
        #expect(try fixture.names() == ["directory", "fifo", "file", "hard", "link"])
    }

    @Test("Nothing is written through a link or over a special file")
    func writing() async throws {
        for path in ["data:link", "data:directory/secret", "data:directory/made", "data:fifo"] {
            #expect(
                try await fixture.failure(WriteParameters(path: path, content: "x", parents: true)) != nil, "\(path)")
            #expect(
                try await fixture.failure(AppendParameters(path: path, content: "x", parents: true)) != nil, "\(path)"
            )
            #expect(
                try await fixture.failure(CopyParameters(from: "data:file", to: path, parents: true)) != nil,
                "\(path)")
            #expect(
                try await fixture.failure(MoveParameters(from: "data:file", to: path, parents: true)) != nil,
                "\(path)")
        }
        #expect(try await fixture.failure(AppendParameters(path: "data:hard", content: "x")) == "file.hard-linked")
        #expect(try fixture.text("outside/secret") == "secret")
        #expect(try fixture.names("outside") == ["secret"])
        #expect(try fixture.text("root/file") == "inside")
    }

    @Test("Deleting a link does not delete its target")
    func deleting() async throws {
        _ = try await fixture.text(DeleteParameters(path: "data:link"))
        _ = try await fixture.text(DeleteParameters(path: "data:directory", recursive: true))
        _ = try await fixture.text(DeleteParameters(path: "data:hard"))
        #expect(try fixture.text("outside/secret") == "secret")
        #expect(try await fixture.failure(DeleteParameters(path: "data:x/secret")) == nil)
        try FileManager.default.createSymbolicLink(
            atPath: fixture.at("root/directory"), withDestinationPath: fixture.at("outside"))
        #expect(try await fixture.failure(DeleteParameters(path: "data:directory/secret")) != nil)
        #expect(try fixture.names("outside") == ["secret"])
    }

    @Test("A listing shows links and does not follow them")
    func listing() async throws {
        let output: ListOutput = try await fixture.run(ListParameters(path: "data:", depth: 5))
        #expect(!output.entries.contains { $0.path.contains("secret") })
        #expect(try await fixture.failure(ListParameters(path: "data:directory")) != nil)
    }

    @Test("Nothing is written to a read-only root")
    func readOnly() async throws {
        let fixture = try FileFixture {
            $0.roots = [try FileRoot(name: "data", directory: $0.roots[0].directory ?? "", isWritable: false)]
        }
        try fixture.write("x", to: "root/a")
        for failure in [
            try await fixture.failure(WriteParameters(path: "data:a", content: "y")),
            try await fixture.failure(AppendParameters(path: "data:a", content: "y")),
            try await fixture.failure(CopyParameters(from: "data:a", to: "data:b")),
            try await fixture.failure(MoveParameters(from: "data:a", to: "data:b")),
            try await fixture.failure(DeleteParameters(path: "data:a")),
        ] { #expect(failure == "file.read-only") }
        #expect(try fixture.names() == ["a"])
        #expect(try await fixture.failure(ReadParameters(path: "data:a")) == nil)
    }
}

@Suite("A writer that is killed")
struct KilledWriterTests {
    /// The helper program next to the tests, which runs as a separate process.
    static func program() throws -> String {
        let own = try FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/exe")
        return URL(filePath: own).deletingLastPathComponent().appending(path: "file-work").path
    }

    @Test("The old content stays, and the job's next attempt deletes the temporary file")
    func killed() async throws {
        let fixture = try FileFixture()
        try fixture.write("old", to: "root/file")
        let writer = try ChildProcess.start(
            executable: Self.program(), arguments: ["half", fixture.at("root"), "file", "1"], output: .capture)
        try #require(try await writer.awaitOutput(containing: "half written", within: testTimeout))
        #expect(try fixture.names().count == 2)
        try writer.signal(SIGKILL)
        #expect(await writer.exitStatus() == .signalled(SIGKILL))
        #expect(try fixture.text("root/file") == "old")
        #expect(try fixture.names().count == 2)
        // Another job does not delete the temporary file.
        _ = try await fixture.text(WriteParameters(path: "data:file", content: "other"), key: "other")
        #expect(try fixture.names().count == 2)
        _ = try await fixture.text(WriteParameters(path: "data:file", content: "new"), token: 2)
        #expect(try fixture.text("root/file") == "new")
        #expect(try fixture.names() == ["file"])
    }

    @Test("Large files are copied, hashed and parsed with little memory", .long)
    func weight() async throws {
        let fixture = try FileFixture()
        let bytes = 96 << 20
        let worker = try ChildProcess.start(
            executable: Self.program(), arguments: ["weigh", fixture.at("root"), "\(bytes)"], output: .capture)
        #expect(await worker.exitStatus().isSuccess, "\(worker.capturedOutput)")
        let figures = worker.standardOutput.split(separator: " ").compactMap { Int($0.filter(\.isNumber)) }
        try #require(figures.count == 2)
        #expect(figures[0] < 24 << 20, "grew by \(figures[0]) bytes")
        #expect(figures[1] < 100_000_000, "\(figures[1]) bytes at the most")
    }
}

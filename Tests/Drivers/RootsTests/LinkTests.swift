import Foundation
import LabTestKit
import RootedFiles
import Roots
import Testing

@Suite("Symbolic links")
struct LinkTests {
    let root: TestRoot

    init() async throws {
        root = try TestRoot(.directory)
        try await root.write("one", to: "releases/1/file")
        for (name, target) in [
            ("current", "releases/1"), ("absolute", "\(root.place)/releases/1/file"),
            ("releases/up", "../current/./file"),
            ("dangling", "releases/new"), ("out", "../"),
            ("back", "../\(URL(filePath: root.place).lastPathComponent)/releases"),
            ("etc", "/etc"), ("neighbour", "\(root.place)2"), ("circle", "circle"), ("hidden", ".gaia-unfinished"),
        ] { try link(name, to: target) }
    }

    private func link(_ name: String, to target: String) throws {
        try FileManager.default.createSymbolicLink(atPath: "\(root.place)/\(name)", withDestinationPath: target)
    }

    @Test("A link that stays under the root is followed", arguments: ["current/file", "absolute", "releases/up"])
    func follows(_ name: String) async throws {
        #expect(try await root.text(name) == "one")
        #expect(try await root.files.status(path(name), followingLast: true)?.bytes == 3)
        try await root.write("two", to: name)
        #expect(try await root.text("releases/1/file") == "two")
    }

    @Test("A write through a link creates its target, and a removal removes the link itself")
    func last() async throws {
        try await root.write("new", to: "dangling")
        try await root.write("deep", to: "current/a/b")
        #expect(try await root.text("releases/new") == "new")
        #expect(try await root.files.list(path("current"), limit: 9).entries.map(\.name) == ["a", "file"])
        #expect(try await root.files.remove(path("current/a"), everything) == 2)
        #expect(try await root.files.remove(path("current"), everything) == 1)
        #expect(try await root.text("releases/1/file") == "one")
    }

    @Test(
        "Other links are refused",
        arguments: [
            ("out/x", FileError.Reason.outsideRoot), ("back/1/file", .outsideRoot), ("etc/passwd", .outsideRoot),
            ("neighbour/x", .outsideRoot), ("circle", .symlink), ("hidden/x", .invalidPath),
        ])
    func refuses(_ name: String, _ expected: FileError.Reason) async throws {
        #expect(await reason { _ = try await root.text(name) } == expected)
        #expect(await reason { try await root.write("x", to: name) } == expected)
    }

    @Test("Each use of a link's target is checked, and no other path is")
    func checks() async throws {
        struct Refused: Error {}
        let asked = StepState<[String]>([])
        let files = JobFiles(root.roots, writer: Writer(job, token: 2) {}) { target, use in
            asked.use { $0.append("\(use) \(target)") }
            throw Refused()
        }
        let (file, plain) = (try path("current/file"), try await files.open(path("releases/1/file")))
        await #expect(throws: Refused.self) { try await files.status(file) }
        await #expect(throws: Refused.self) { try await files.open(file) }
        await #expect(throws: Refused.self) { try await files.list(path("current"), limit: 1) }
        await #expect(throws: Refused.self) { try await files.walk(path("releases"), bounds) }
        await #expect(throws: Refused.self) { try await files.create(file) }
        await #expect(throws: Refused.self) { try await files.resume(file) }
        await #expect(throws: Refused.self) { try await files.remove(file, everything) }
        await #expect(throws: Refused.self) { try await files.makeDirectory(file) }
        await #expect(throws: Refused.self) { try await files.rename(plain, to: path("current/x"), WriteOptions()) }
        #expect(
            asked.use { $0 } == ["/file", "/file", "", "/file"].map { "reading data:releases/1\($0)" }
                + ["/file", "/file", "/file", "/file", "/x"].map { "writing data:releases/1\($0)" })
    }

    @Test("A walk takes a link for its target, and refuses one to a directory above it")
    func walks() async throws {
        try await root.files.makeDirectory(path("tree"))
        try link("tree/live", to: "../current")
        #expect(
            try await root.files.walk(path("tree"), bounds).map { "\($0.path)" } == [
                "data:releases/1", "data:releases/1/file",
            ])
        try link("releases/1/loop", to: "../../tree")
        #expect(await reason { _ = try await root.files.walk(path("tree"), bounds) } == .symlink)
    }
}

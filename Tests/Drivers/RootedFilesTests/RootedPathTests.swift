import RootedFiles
import Testing

@Suite("Paths in jobs")
struct RootedPathTests {
    @Test(
        "Paths are normalised",
        arguments: [
            ("data:a/b.txt", "data:a/b.txt"), ("data:a//b", "data:a/b"), ("data:./a/./b/", "data:a/b"),
            ("data:", "data:"),
            ("data:.", "data:"), ("my-root-2:Übung 1/ä", "my-root-2:Übung 1/ä"), ("data:a:b", "data:a:b"),
            ("data:...", "data:..."), ("data:a/..b", "data:a/..b"),
        ])
    func spelling(_ text: String, _ expected: String) throws {
        #expect(try "\(RootedPath(text))" == expected)
        #expect(try RootedPath(text) == RootedPath(expected))
    }

    @Test(
        "An invalid path gives an error that says what to write instead",
        arguments: [
            ("", "names no root"), ("a/b", "names no root"), ("/etc/passwd", "names no root"), (":a", "names no root"),
            ("Data:a", "names no root"), ("da ta:a", "names no root"), ("data:/etc/passwd", "is absolute"),
            ("data:../a", "contains '..'"), ("data:a/../b", "contains '..'"), ("data:a/..", "contains '..'"),
            ("data:a\0b", "contains U+0000"),
            ("data:.gaia-x", "begins with .gaia-"), ("data:a/.gaia-x/b", "begins with .gaia-"),
            ("data:" + String(repeating: "n", count: 256), "over 255 bytes"),
            ("data:" + String(repeating: "a/", count: 129), "deeper than 128"),
            ("data:" + String(repeating: "a", count: 4_000), "longer than 4000"),
        ])
    func refused(_ text: String, _ expected: String) throws {
        let error = try #require(throws: FileError.self) { try RootedPath(text) }
        #expect(error.reason == .invalidPath)
        #expect(error.detail.contains(expected), "\(error)")
    }

    @Test("A path has a name, a parent and a root")
    func parts() throws {
        let path = try RootedPath("data:a/b")
        #expect(path.name == "b")
        #expect(try path.parent == RootedPath("data:a"))
        #expect(try RootedPath("data:a").parent == RootedPath("data:"))
        #expect(try RootedPath("data:").parent == nil)
    }

    @Test("The setting file.roots is parsed")
    func roots() throws {
        let roots = try FileRoot.list("data=/srv/data, media=/srv/a=b:ro")
        #expect(roots.map(\.name) == ["data", "media"])
        #expect(roots.map(\.directory) == ["/srv/data", "/srv/a=b"])
        #expect(roots.map(\.isWritable) == [true, false])
        #expect(try FileRoot.list("").isEmpty)
        for invalid in ["data", "data=relative", "Data=/srv", "=/srv"] {
            #expect(throws: FileError.self, "\(invalid)") { try FileRoot.list(invalid) }
        }
    }
}

import FleetModel
import Foundation
import RootedFiles
import Testing

@testable import FileSubsystem

@Suite("file.list.v1")
struct ListTests {
    let fixture: FileFixture

    init() throws {
        fixture = try FileFixture()
        for name in ["a/x.json", "a/b/y.json", "a/b/z.txt", "a-b", "c.json", "ä.txt", "d/e/f/g"] {
            try fixture.write("x", to: "root/\(name)")
        }
        try FileManager.default.createSymbolicLink(
            atPath: fixture.at("root/link"), withDestinationPath: fixture.at("outside"))
    }

    private func list(_ parameters: ListParameters) async throws -> ListOutput { try await fixture.run(parameters) }

    private func paths(_ parameters: ListParameters) async throws -> [String] {
        try await list(parameters).entries.map(\.path)
    }

    @Test("It lists a directory's entries in order, with their status")
    func plain() async throws {
        let output = try await list(ListParameters(path: "data:"))
        #expect(
            output.entries.map(\.path) == ["data:a", "data:a-b", "data:c.json", "data:d", "data:link", "data:ä.txt"])
        #expect(output.entries.map(\.type) == [.directory, .file, .file, .directory, .symlink, .file])
        #expect(output.entries[2].bytes == 1)
        #expect(output.nextCursor == nil)
    }

    @Test("It lists subdirectories down to 'depth', and follows no links")
    func depth() async throws {
        #expect(
            try await paths(ListParameters(path: "data:", depth: 3)) == [
                "data:a", "data:a/b", "data:a/b/y.json", "data:a/b/z.txt", "data:a/x.json", "data:a-b", "data:c.json",
                "data:d", "data:d/e", "data:d/e/f", "data:link", "data:ä.txt",
            ])
        #expect(try await paths(ListParameters(path: "data:a", depth: 1)) == ["data:a/b", "data:a/x.json"])
        #expect(try await fixture.failure(ListParameters(path: "data:", depth: 33)) == "file.too-deep")
        #expect(try await fixture.failure(ListParameters(path: "data:link")) != nil)
        #expect(try await fixture.failure(ListParameters(path: "data:c.json")) == "file.not-a-directory")
    }

    @Test("It filters by pattern and kind")
    func patterns() async throws {
        #expect(
            try await paths(ListParameters(path: "data:", glob: "*.json", depth: 9)) == [
                "data:a/b/y.json", "data:a/x.json", "data:c.json",
            ])
        #expect(try await paths(ListParameters(path: "data:", glob: "a/*.json", depth: 9)) == ["data:a/x.json"])
        #expect(
            try await paths(ListParameters(path: "data:", glob: "a/**/*.json", depth: 9)) == [
                "data:a/b/y.json", "data:a/x.json",
            ])
        #expect(
            try await paths(ListParameters(path: "data:", depth: 9, types: [.directory])) == [
                "data:a", "data:a/b", "data:d", "data:d/e", "data:d/e/f",
            ])
    }

    @Test("Pages together list every entry once, even if others are deleted in between")
    func pages() async throws {
        let whole = try await paths(ListParameters(path: "data:", depth: 9))
        for limit in 1...whole.count {
            var (cursor, together) = (String?.none, [String]())
            repeat {
                let page = try await list(ListParameters(path: "data:", depth: 9, limit: limit, cursor: cursor))
                together += page.entries.map(\.path)
                cursor = page.nextCursor
            } while cursor != nil
            #expect(together == whole)
        }
        let page = try await list(ListParameters(path: "data:", depth: 9, limit: 3))
        #expect(page.nextCursor == "a/b/y.json")
        try FileManager.default.removeItem(atPath: fixture.at("root/a/b"))
        #expect(
            try await paths(ListParameters(path: "data:", depth: 9, limit: 2, cursor: page.nextCursor)) == [
                "data:a/x.json", "data:a-b",
            ])
    }

    @Test("A page examines a limited number of entries, and the next page continues")
    func bounds() async throws {
        let fixture = try FileFixture {
            $0.entriesExaminedMax = 40
            $0.entriesMax = 10
        }
        for index in 0..<100 { try fixture.write("", to: "root/\(100 + index)") }
        var (cursor, found, pages) = (String?.none, [String](), 0)
        repeat {
            let page: ListOutput = try await fixture.run(
                ListParameters(path: "data:", glob: "*9", limit: 1_000, cursor: cursor))
            #expect(page.entries.count <= 10)
            found += page.entries.map(\.path)
            cursor = page.nextCursor
            pages += 1
        } while cursor != nil
        #expect(found == stride(from: 109, to: 200, by: 10).map { "data:\($0)" })
        #expect(pages == 3)
    }

    @Test("It lists a directory with more names than it keeps in memory")
    func large() async throws {
        let fixture = try FileFixture { $0.namesHeldMax = 20 }
        let count = 150
        for index in 0..<count { try fixture.write("", to: "root/large/\(100_000 + index)") }
        var (cursor, found) = (String?.none, [String]())
        repeat {
            let page: ListOutput = try await fixture.run(
                ListParameters(path: "data:large", limit: 70, cursor: cursor))
            found += page.entries.map(\.path)
            cursor = page.nextCursor
        } while cursor != nil
        #expect(found == (0..<count).map { "data:large/\(100_000 + $0)" })
    }

    @Test("The fleet's own files are not listed")
    func reserved() async throws {
        _ = try await fixture.text(AppendParameters(path: "data:d/log", content: "x"))
        #expect(try await paths(ListParameters(path: "data:d")) == ["data:d/e", "data:d/log"])
    }
}

@Suite("Glob")
struct GlobTests {
    @Test(
        "matches",
        arguments: [
            ("*", "abc"), ("*", ""), ("a*c", "ac"), ("a*c", "abbc"), ("?", "ä"), ("[a-c]x", "bx"), ("[!a-c]", "d"),
            ("[]]", "]"), ("[a-]", "-"), ("**", "a/b/c"), ("**/c", "a/b/c"), ("**/c", "c"), ("a/**/c", "a/c"),
            ("a/**/c", "a/x/y/c"), ("a/*", "a/b"), ("*.tar.*", "x.tar.gz"), ("a**", "a/b"),
            ("*.{whl,gz}", "a.gz"), ("{a,b}{1,}", "b"), ("{a,b}/**/c", "b/c"), ("{[,}],x}", ","), ("{id}", "{id}"),
            ("[{]", "{"),
        ])
    func matches(_ pattern: String, _ text: String) throws { #expect(try #require(Glob(pattern)).matches(text)) }

    @Test(
        "does not match",
        arguments: [
            ("*", "a/b"), ("a*c", "acb"), ("?", ""), ("?", "/"), ("?", "ab"), ("[a-c]", "d"), ("[!a-c]", "a"),
            ("[!a]", "/"), ("a/*", "a/b/c"), ("**/c", "a/bc"), ("a", "A"), ("", "a"), ("*.{whl,gz}", "a.zip"),
            ("{a}", "a"),
        ].filter { !$0.0.isEmpty })
    func matchesNot(_ pattern: String, _ text: String) throws { #expect(try !#require(Glob(pattern)).matches(text)) }

    @Test("A malicious pattern cannot make matching slow")
    func hostile() throws {
        let glob = try #require(Glob(String(repeating: "*a", count: 100) + "b"))
        // With backtracking this would take longer than any test may.
        #expect(!glob.matches(String(repeating: "a", count: 255)))
    }
}

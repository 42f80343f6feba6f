import FleetModel
import Foundation
import RootedFiles
import SubsystemKit
import Testing

@testable import FileSubsystem

@Suite("file.read.v1")
struct ReadTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture { $0.readBytesMax = 1_000 } }

    private func read(_ bytes: [UInt8], _ encoding: String? = nil, offset: Int64? = nil, length: Int? = nil)
        async throws
        -> ReadOutput
    {
        try fixture.write(bytes, to: "root/file")
        return try await fixture.run(
            ReadParameters(path: "data:file", offset: offset, length: length, encoding: encoding))
    }

    @Test("It returns UTF-8 text as it is, and anything else in Base64")
    func detection() async throws {
        let cases: [(bytes: [UInt8], text: String?, encoding: String)] = [
            (Array("Grüße €😀".utf8), "Grüße €😀", "utf-8"), ([0xEF, 0xBB, 0xBF, 0x61], "a", "utf-8"), ([], "", "utf-8"),
            ([0xFF, 0xFE, 0x61, 0], nil, "base64"),
            ([0x81, 0x41], nil, "base64"), ([0x00, 0x41], nil, "base64"), ([0x7F, 0x45, 0x4C, 0x46, 1], nil, "base64"),
        ]
        for (bytes, text, encoding) in cases {
            let output = try await read(bytes)
            #expect(output.content == text)
            #expect(output.encoding == encoding)
            #expect(output.contentBase64 == (text == nil ? Data(bytes).base64EncodedString() : nil))
            #expect(output.length == bytes.count)
            #expect(output.nextOffset == nil)
        }
    }

    @Test("It accepts an encoding by name, and fails if the file does not match it")
    func named() async throws {
        #expect(try await read([0x61], "base64").contentBase64 == "YQ==")
        #expect(try await read([0x61, 0x7F], "utf-8").content == "a\u{7F}")
        try fixture.write([0xE4], to: "root/file")
        #expect(try await fixture.failure(ReadParameters(path: "data:file", encoding: "utf-8")) == "file.not-text")
    }

    @Test("Parts of a file never end in the middle of a character")
    func stretches() async throws {
        let text = String(repeating: "aß€😀 ", count: 100)
        try fixture.write(text, to: "root/file")
        for length in [7, 10, 11, 999] {
            var (offset, whole) = (Int64(0), "")
            while true {
                let output: ReadOutput = try await fixture.run(
                    ReadParameters(path: "data:file", offset: offset, length: length))
                whole += try #require(output.content)
                guard let next = output.nextOffset else { break }
                offset = next
            }
            #expect(whole == text)
        }
    }

    @Test("A result has a size limit, and says where to continue")
    func cap() async throws {
        let output = try await read([UInt8](repeating: 0x61, count: 2_500))
        #expect(output.length == 1_000)
        #expect(output.bytes == 2_500)
        #expect(output.nextOffset == 1_000)
        #expect(try await read([0x61], offset: 5).content == "")
        #expect(try await fixture.failure(ReadParameters(path: "data:file", length: 1_001)) == "file.too-large")
    }

    @Test("If there is no file to read, it fails permanently")
    func failures() async throws {
        try fixture.write("x", to: "root/directory/file")
        #expect(try await fixture.failure(ReadParameters(path: "data:none")) == "file.not-found")
        #expect(try await fixture.failure(ReadParameters(path: "data:directory")) == "file.is-directory")
        #expect(try await fixture.failure(ReadParameters(path: "other:file")) == "file.unknown-root")
    }
}

@Suite("file.write.v1")
struct WriteTests {
    let fixture: FileFixture

    init() throws { fixture = try FileFixture() }

    private func write(
        _ content: String, _ when: AtomicFile.Placement? = nil, path: String = "data:file", key: String = "job",
        token: Int64 = 1
    ) async throws -> WriteOutput {
        try await fixture.run(WriteParameters(path: path, content: content, when: when), key: key, token: token)
    }

    @Test("It writes text and bytes, and returns size and checksum")
    func writes() async throws {
        let output = try await write("abc")
        #expect(output.bytes == 3)
        #expect(output.sha256 == "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad")
        #expect(!output.repeated)
        #expect(try fixture.text("root/file") == "abc")
        _ = try await fixture.text(WriteParameters(path: "data:file", contentBase64: "AP8="), key: "other")
        #expect(try Data(contentsOf: URL(filePath: fixture.at("root/file"))) == Data([0, 255]))
        #expect(try fixture.names() == ["file"])
    }

    @Test("It writes only if the target meets 'when'")
    func placements() async throws {
        #expect(
            try await fixture.failure(WriteParameters(path: "data:a", content: "", when: .present))
                == "file.not-found")
        _ = try await write("1", .absent, path: "data:a", key: "first")
        #expect(
            try await fixture.failure(WriteParameters(path: "data:a", content: "", when: .absent)) == "file.exists")
        _ = try await write("2", .present, path: "data:a", key: "second")
        #expect(try fixture.text("root/a") == "2")
        #expect(try await fixture.failure(WriteParameters(path: "data:x/y", content: "")) == "file.not-found")
        _ = try await fixture.text(WriteParameters(path: "data:x/y", content: "deep", mode: "604", parents: true))
        #expect(try fixture.text("root/x/y") == "deep")
        let status: StatOutput = try await fixture.run(StatParameters(path: "data:x/y"))
        #expect(status.mode == "0604")
    }

    @Test("A later attempt of the same job does nothing; another job writes")
    func repeated() async throws {
        _ = try await write("content", .absent)
        #expect(try await write("content", .absent, token: 2).repeated)
        #expect(
            try await fixture.failure(
                WriteParameters(path: "data:file", content: "content", when: .absent), key: "other", token: 2)
                == "file.exists")
    }

    @Test("If the claim is lost before the rename, nothing changes")
    func fenced() async throws {
        try fixture.write("old", to: "root/file")
        #expect(
            try await fixture.failure(WriteParameters(path: "data:file", content: "new"), confirm: lost)
                == "claim.lost")
        #expect(try fixture.text("root/file") == "old")
        #expect(try fixture.names() == ["file"])
    }

    @Test("With 'exclusive' it holds the fleet's lock for the path")
    func exclusive() async throws {
        let parameters = WriteParameters(path: "data:./file", content: "x", exclusive: true)
        let locks = fixture.locks
        _ = try await fixture.text(parameters) { #expect(locks.held == ["file/data:file"]) }
        #expect(locks.held.isEmpty)
        _ = try await fixture.text(WriteParameters(path: "data:file", content: "x")) { #expect(locks.held.isEmpty) }
        let long = try RootedPath("data:" + String(repeating: "n", count: 220))
        #expect(long.lockName.utf8.count <= LockLimit.nameBytesMax)
        #expect(long.lockName != long.appending("x").lockName)
    }
}

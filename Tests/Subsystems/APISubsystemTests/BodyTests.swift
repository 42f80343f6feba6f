import APISubsystem
import Digests
import FleetModel
import Foundation
import LabTestKit
import TestSupport
import Testing

/// A request as the route /upload has seen it. Python's own parsers have read its form.
private struct Upload: Decodable {
    struct Part: Decodable, Equatable {
        var name: String
        var filename: String?
        var type: String?
        var sha256: String
    }

    var method: String
    var headers: [[String]]
    var sha256: String
    var parts: [Part]

    func values(_ name: String) -> [String] { headers.filter { $0[0].lowercased() == name }.map { $0[1] } }
}

extension APISubsystem {
    /// Runs a job from its payload, as a worker would.
    func call(payload: String) async throws -> RequestOutput {
        let text = try await request.prepare(Array(payload.utf8))(context())
        return try JSONDecoder().decode(RequestOutput.self, from: Data(request.checked(text).utf8))
    }

    fileprivate func upload(_ url: String, _ members: String) async throws -> Upload {
        let output = try await call(
            payload: #"{"url": "\#(url)", "method": "POST", "timeout_ms": 240000, \#(members)}"#)
        return try JSONDecoder().decode(Upload.self, from: Data(try #require(output.body).utf8))
    }
}

extension ServerTests {
    @Suite("Bodies of requests", .timeLimit(.minutes(30)))
    struct BodyTests {
        private let url: String
        /// More than one piece of a file, and no multiple of a piece.
        private static let large = Array([[UInt8]](repeating: Array(0..<251), count: 12_000).joined())

        init() async throws { url = try await WebService.shared.value.url }

        private func with(_ kind: TestRoot.Kind = .directory, _ body: (APISubsystem, TestRoot) async throws -> Void)
            async throws
        {
            let root = try TestRoot(kind)
            let api = APISubsystem(try localSettings { $0.responseBytesMax = 100_000 }, roots: root.roots)
            try await withCleanup({ try await body(api, root) }, cleanup: { await api.close() })
        }

        @Test("A file is sent as it is, also after 307 and 308", arguments: TestRoot.Kind.available)
        func file(_ kind: TestRoot.Kind) async throws {
            try await with(kind) { api, root async throws in
                for content in [[], [0, 255], Self.large] {
                    try await root.write(content, to: "a")
                    for path in ["upload", "to?status=307&url=/to%3Fstatus=308%26url=/upload"] {
                        let seen = try await api.upload(
                            "\(url)/\(path)", #""body_file": "data:a", "follow_redirects": 2"#)
                        #expect((seen.method, seen.sha256) == ("POST", Digest.sha256(content)))
                        #expect(seen.values("content-type") == ["application/octet-stream"])
                    }
                }
                let seen = try await api.upload(
                    "\(url)/to?url=/upload", #""body_file": "data:a", "follow_redirects": 1"#)
                #expect((seen.method, seen.sha256, seen.values("content-type")) == ("GET", Digest.sha256(""), []))
            }
        }

        @Test(
            "A multipart form has its parts in order, and the same bytes in each attempt",
            arguments: TestRoot.Kind.available)
        func multipart(_ kind: TestRoot.Kind) async throws {
            try await with(kind) { api, root async throws in
                try await root.write(Self.large, to: "out/größe.bin")
                let parts = #"""
                    "multipart": [{"name": "tag", "value": "ä\r\n--"}, {"name": "doc", "file": "data:out/größe.bin"},
                        {"name": "tag", "value": ""},
                        {"name": "a\"b", "base64": "AP8=", "filename": "x.png", "content_type": "image/png"}]
                    """#
                let seen = try await api.upload("\(url)/upload", parts)
                let expected: [Upload.Part] = [
                    .init(name: "tag", sha256: Digest.sha256("ä\r\n--")),
                    .init(
                        name: "doc", filename: "größe.bin", type: "application/octet-stream",
                        sha256: Digest.sha256(Self.large)),
                    .init(name: "tag", sha256: Digest.sha256("")),
                    .init(name: "a%22b", filename: "x.png", type: "image/png", sha256: Digest.sha256([0, 255])),
                ]
                #expect(seen.parts == expected)
                let again = try await api.upload(
                    "\(url)/upload", #"\#(parts), "headers": {"content-type": "multipart/mixed"}"#)
                #expect((again.sha256, again.parts) == (seen.sha256, expected))
                #expect(again.values("content-type").map { $0.prefix(26) } == ["multipart/mixed; boundary="])
            }
        }

        @Test(
            "Bytes, forms and texts arrive exactly",
            arguments: [
                (#""body_base64": "YQBi""#, "a\0b"),
                (
                    #""form": {"\u00e9": "1", "e\u0301": "2", "t": ["b", "a b"], "u": []}"#,
                    "e%CC%81=2&t=b&t=a%20b&%C3%A9=1"
                ),
                (
                    #""form": {"a": "é"}, "headers": {"Content-Type": "application/x-www-form-urlencoded; charset=latin1"}"#,
                    "a=%E9"
                ),
                (#""body": "a", "headers": {"Content-Type": "text/plain; charset=UTF-16BE"}"#, "\0a"),
            ])
        func exact(_ members: String, _ body: String) async throws {
            try await with { api, _ async throws in
                #expect(try await api.upload("\(url)/upload", members).sha256 == Digest.sha256(body))
            }
        }

        @Test("A header with several values is sent several times")
        func headers() async throws {
            try await with { api, _ async throws in
                let seen = try await api.upload("\(url)/upload", #""headers": {"X-A": ["2", "1, 3"]}"#)
                #expect(seen.values("x-a") == ["2", "1, 3"])
            }
        }

        @Test("If a file is missing, there is no call")
        func missing() async throws {
            try await WebService.with { service async throws in
                try await with { api, _ async throws in
                    let end = try await failureOf {
                        try await api.upload(
                            "\(service.url)/upload", #""multipart": [{"name": "a", "file": "data:a"}]"#)
                    }
                    #expect((end.kind, end.code) == (.permanent, "file.not-found"))
                }
                #expect(try await service.counts().requests == 0)
            }
        }

        /// Creates a file of zeros that takes no space.
        fileprivate static func makeSparseFile(_ root: TestRoot, bytes: Int) async throws {
            try await root.write("", to: "a")
            try #require(truncate("\(root.place)/a", bytes) == 0)
        }

        @Test("A server can answer before it has the whole file, but that is no success")
        func early() async throws {
            try await with { api, root async throws in
                try await Self.makeSparseFile(root, bytes: 1 << 36)
                for (status, code) in [(413, "api.413"), (200, "api.bad-answer"), (303, "api.bad-answer")] {
                    let end = try await failureOf {
                        try await api.upload("\(url)/early/\(status)", #""body_file": "data:a", "follow_redirects": 1"#)
                    }
                    #expect((end.kind, end.code) == (.permanent, code), "\(end)")
                }
            }
        }

        @Test("An upload needs much less memory than its file has", .long)
        func memory() async throws {
            // In a separate process, where nothing else uses memory.
            await #expect(processExitsWith: .success) { [url = url as String] in
                let root = try TestRoot(.directory)
                try await ServerTests.BodyTests.makeSparseFile(root, bytes: 1 << 30)
                let (api, before) = (APISubsystem(try localSettings(), roots: root.roots), residentBytes())
                let output = try await api.call(
                    payload: #"{"url": "\#(url)/drain", "method": "PUT", "body_file": "data:a"}"#)
                await api.close()
                #expect(output.body == "\(1 << 30)")
                let status = try String(contentsOfFile: "/proc/self/status", encoding: .utf8)
                let peakKilobytes = try #require(status.firstMatch(of: /VmHWM:\s*(\d+)/).flatMap { Int($0.1) })
                #expect(peakKilobytes << 10 - before < 50 << 20)
                try FileManager.default.removeItem(atPath: "\(root.place)/a")
            }
        }
    }
}

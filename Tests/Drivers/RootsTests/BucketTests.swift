import FleetStack
import Foundation
import LabTestKit
import RootedFiles
import Roots
import TestSupport
import Testing

@testable import ObjectStore

@Suite("Roots in a bucket")
struct BucketTests {
    private func with<Value>(
        _ place: String = "s3://bucket", _ store: ObjectStore.Configuration?, _ body: (JobFiles) async throws -> Value
    ) async throws -> Value {
        let roots = try Roots(
            FileRoot.list("data=\(place)"), threads: FileThreads(named: "test", count: 1), store: store)
        let result: Result<Value, any Error>
        do { result = .success(try await body(JobFiles(roots, writer: Writer()) { _, _ in })) } catch {
            result = .failure(error)
        }
        await roots.close()
        return try result.get()
    }

    @Test("Requests are signed as botocore signs them")
    func signature() async throws {
        let python = try #require(ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"])
        let script = """
            import json, sys
            from urllib.parse import quote
            from botocore.auth import S3SigV4Auth
            from botocore.awsrequest import AWSRequest
            from botocore.credentials import Credentials
            for method, path, query, token in json.loads(sys.argv[1]):
                request = AWSRequest(method, "https://store:9000" + quote(path, safe="/~"), params=query, headers={
                    "if-match": '"v"', "x-amz-content-sha256": "0" * 64, "x-amz-date": "20231114T221320Z",
                    **({"x-amz-security-token": token} if token else {})})
                request.context["timestamp"] = "20231114T221320Z"
                signer = S3SigV4Auth(Credentials("id", "se/cret", token), "s3", "eu-west-1")
                print(signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request))
            """
        let cases: [(String, String, [String: String], String)] = [
            ("GET", "/b/a b+c%2F/é\u{301}/~*'()!?#", [:], ""), ("POST", "/b/k", ["uploads": ""], "to/ken+="),
            ("GET", "/b", ["prefix": "a b+/é", "list-type": "2", "continuation-token": "x=/+", "max-keys": "1"], ""),
            ("PUT", "/b/k", ["uploadId": "a.b_c-~", "partNumber": "10"], ""),
        ]
        let json = try JSONSerialization.data(withJSONObject: cases.map { [$0.0, $0.1, $0.2, $0.3] as [Any] })
        let peer = try ChildProcess.start(
            executable: python, arguments: ["-c", script, String(decoding: json, as: UTF8.self)], output: .capture)
        try #require(await peer.exitStatus().isSuccess, "\(peer.capturedOutput)")
        let ours = cases.map { method, path, query, token in
            RequestSignature(
                method: method, path: path, query: query, headers: ["host": "store:9000", "if-match": "\"v\""],
                bodyDigest: String(repeating: "0", count: 64), region: "eu-west-1",
                keys: ObjectStore.Keys(access: "id", secret: "se/cret", sessionToken: token.isEmpty ? nil : token),
                at: 1_700_000_000
            ).headers.last?.value.suffix(64)
        }
        #expect(ours == peer.standardOutput.split(separator: "\n"))
    }

    @Test("A wrong bucket or key is never taken for a missing file", .enabled(if: TestRoot.store != nil))
    func settings() async throws {
        let wrongKey = ObjectStore.Configuration(endpoint: TestRoot.endpoint) {
            .init(access: "nobody", secret: "hunter2")
        }
        for (place, store, advice) in [
            ("s3://no-such-bucket", TestRoot.store, "create the bucket"),
            ("s3://\(TestRoot.bucketName)", wrongKey, "s3.access_key"),
        ] {
            try await with(place, store) { files in
                for error in [
                    await #expect(throws: FileError.self) { try await files.status(path("a")) },
                    await #expect(throws: FileError.self) { try await files.open(path("a")) },
                    await #expect(throws: FileError.self) { try await files.list(path(""), limit: 1) },
                    await #expect(throws: FileError.self) { try await files.remove(path("a"), everything) },
                ] {
                    #expect(error?.reason == .storeUnavailable && error?.isTransient == true)
                    #expect(error?.detail.contains(advice) == true, "\(String(describing: error))")
                }
            }
        }
    }

    @Test("What a bucket cannot do is refused", .enabled(if: TestRoot.store != nil))
    func unsupported() async throws {
        let root = try TestRoot(.bucket)
        #expect(
            await reason { _ = try await root.files.create(path("a"), WriteOptions(access: .mode(0o600))) }
                == .unsupported)
        let long = Array(repeating: String(repeating: "x", count: 200), count: 6).joined(separator: "/")
        for name in [long, "\\.gaia-root", "a/b.versions/c/d", ".uploads/x"] {
            #expect(await reason { try await root.write("x", to: name) } == .invalidPath)
        }
    }

    @Test("Nothing is written to a store that ignores conditions")
    func careless() async throws {
        try await RawServer.with { (_: String) in
            [UInt8].answer(["HTTP/1.1 200 OK", "ETag: \"v\"", "Content-Length: 0"])
        } _: { server in
            try await with("s3://bucket", TestRoot.store(at: String(server.url.dropLast()))) { files in
                #expect(await reason { _ = try await files.create(path("a")) } == .unsupported)
            }
            #expect(server.requests.count == 2 && server.requests.allSatisfy { $0.contains("/bucket/.gaia-probe ") })
        }
    }

    @Test("An error in the body of a completion is an error, and is tried again")
    func lateError() async throws {
        let body = Array("\n  <Error><Code>InternalError</Code></Error>".utf8)
        try await RawServer.with { (_: String) in
            [UInt8].answer(["HTTP/1.1 200 OK", "Content-Length: \(body.count)"], body)
        } _: { server in
            let store = ObjectStore(TestRoot.store(at: String(server.url.dropLast())))
            let error = await #expect(throws: StoreError.self) {
                try await Bucket("bucket", in: store).completeUpload("id", "key", parts: ["\"v\""], if: .absent)
            }
            #expect(error?.code == "InternalError" && server.requests.count == ObjectStore.triesMax)
            await store.close()
        }
    }

    @Test("A read whose connection breaks goes on at the same byte, as long as it advances")
    func brokenRead() async throws {
        let next = StepState(0)
        try await RawServer.with { (_: String) in
            next.use { offset in
                defer { offset += 1 }
                return [UInt8].answer(
                    [
                        "HTTP/1.1 206 OK", "ETag: \"v\"", "Content-Range: bytes \(offset)-7/8",
                        "Content-Length: \(8 - offset)",
                    ],
                    [UInt8(offset)])
            }
        } _: { server in
            let (store, received) = (
                ObjectStore(TestRoot.store(at: String(server.url.dropLast()))), StepState<[UInt8]>([])
            )
            try await Bucket("bucket", in: store).read("key", version: "\"v\"", 0..<8) { piece in
                received.use { $0 += piece }
            }
            #expect(received.use { $0 } == Array(0..<8))
            await store.close()
        }
    }

    @Test("Amazon's order of keys gives the order of names")
    func keyOrder() async throws {
        // SeaweedFS sorts by names itself, so this server lists as Amazon documents it: by the bytes of whole keys.
        let keys = ["a b", "a-b.c", "a-b/x", "a.txt", "a/x", "a/y", "a0", "b!", "b/x"]
        try await RawServer.with { (target: String) in
            let items = URLComponents(string: target)?.queryItems ?? []
            let query = Dictionary(items.map { ($0.name, $0.value ?? "") }) { $1 }
            let (prefix, limit) = (query["prefix"] ?? "", Int(query["max-keys"] ?? "") ?? 0)
            var found: [String] = []
            for key in keys where key.hasPrefix(prefix) && key > query["start-after"] ?? "" {
                let slash = query["delimiter"] == nil ? nil : key.dropFirst(prefix.count).firstIndex(of: "/")
                let entry = slash.map { String(key[...$0]) } ?? key
                if found.last != entry, entry > query["continuation-token"] ?? "" { found.append(entry) }
            }
            let entries = found.prefix(limit).map { entry in
                entry.hasSuffix("/")
                    ? "<CommonPrefixes><Prefix>\(entry)</Prefix></CommonPrefixes>"
                    : "<Contents><Key>\(entry)</Key><Size>1</Size><LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
            }
            let body =
                "<R><IsTruncated>\(found.count > limit)</IsTruncated>\(entries.joined())"
                + "<NextContinuationToken>\(found.prefix(limit).last ?? "")</NextContinuationToken></R>"
            return [UInt8].answer(["HTTP/1.1 200 OK", "Content-Length: \(body.utf8.count)"], Array(body.utf8))
        } _: { server in
            try await with("s3://bucket", TestRoot.store(at: String(server.url.dropLast()))) { files in
                for limit in 1...9 {
                    var (names, after) = ([String](), String?.none)
                    repeat {
                        let page = try await files.list(path(""), after: after, limit: limit)
                        names += page.entries.map(\.name)
                        after = page.next
                    } while after != nil
                    #expect(names == ["a", "a b", "a-b", "a-b.c", "a.txt", "a0", "b", "b!"], "pages of \(limit)")
                }
            }
        }
    }

    @Test("The setting names buckets, and refuses what it would ignore")
    func setting() throws {
        let roots = try FileRoot.list("a=s3://files, b=s3://my.files/x/y/:ro, c=/tmp:local")
        #expect(
            roots.map(\.location) == [
                .bucket("files", prefix: ""), .bucket("my.files", prefix: "x/y"), .directory("/tmp"),
            ])
        #expect(roots.map(\.isWritable) == [true, false, true] && roots.map(\.isLocal) == [false, false, true])
        for place in [
            "s3://", "s3://key:secret@files", "s3://files/a?region=x", "s3://files/../a", "s3://files:local",
            "gs://files",
        ] {
            #expect(throws: FileError.self, "\(place)") { try FileRoot.list("a=\(place)") }
        }
    }
}

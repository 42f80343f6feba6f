import Digests
import FleetModel
import FleetStack
import Foundation
import RootedFiles
import Synchronization
import TestSupport
import Testing

@testable import NetworkSubsystem

/// The content that files.py serves.
private func served(_ size: Int) async throws -> Data {
    try await NetworkFixture.with { fixture in
        _ = try await fixture.download(DownloadParameters(url: FileServer.shared.value.url(size).url, path: "data:x"))
        return try fixture.content("x")
    }
}

private func sha256(_ data: Data) throws -> String { Digest.sha256(Array(data)) }

@Suite("Downloads", .timeLimit(.minutes(30)))
struct DownloadTests {
    @Test("A file is downloaded with its digest, and no partial file is left")
    func whole() async throws {
        let (url, id) = try await FileServer.shared.value.url(3_000_000)
        try await NetworkFixture.with { fixture in
            let shares = Mutex<[Double]>([])
            let output = try await fixture.download(
                DownloadParameters(url: url, path: "data:a/b/c.bin"),
                report: { progress in shares.withLock { $0.append(progress.fraction) } })
            #expect((output.bytes, output.status, output.requests) == (3_000_000, "downloaded", 1))
            #expect(output.path == "data:a/b/c.bin")
            #expect(output.etag == #""a""#)
            #expect(output.finalURL == url)
            #expect(output.sha256 == (try sha256(try fixture.content("a/b/c.bin"))))
            #expect(try fixture.files() == ["a"])
            let reported = shares.withLock { $0 }
            #expect(reported == reported.sorted())
            #expect(reported.last == 1)
            #expect(try fixture.count("downloads", [("outcome", "done")]) == 1)
            #expect(try fixture.count("download_bytes") == 3_000_000)
        }
        #expect(try await FileServer.shared.value.asked(id).count == 1)
    }

    @Test(
        "If the disk is full, no partial file is left, whether the size was announced or not",
        .enabled(if: SmallDisk.isAvailable), arguments: ["", "nolength=1"])
    func fullDisk(_ options: String) async throws {
        let server = try await FileServer.shared.value
        try await SmallDisk.with(megabytes: 4) { disk async throws in
            try await NetworkFixture.with(in: disk.path) { fixture in
                try disk.fill(leaving: 2 << 20)
                let parameters = DownloadParameters(url: server.url(3_000_000, options).url, path: "data:a")
                for token in 1...2 {
                    let failure = try await fixture.failure(parameters, token: Int64(token))
                    #expect((failure.kind, failure.code) == (.transient, "file.no-space"))
                    #expect(try fixture.files() == [])
                }
                disk.makeRoom()
                #expect(try await fixture.download(parameters, token: 3).bytes == 3_000_000)
                #expect(try fixture.files() == ["a"])
            }
        }
    }

    @Test("An empty file and one without Content-Length are downloaded")
    func odd() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with { fixture in
            #expect(try await fixture.download(DownloadParameters(url: server.url(0).url, path: "data:a")).bytes == 0)
            let open = try await fixture.download(
                DownloadParameters(url: server.url(100_000, "nolength=1").url, path: "data:b"))
            #expect(open.bytes == 100_000)
            #expect(try fixture.files() == ["a", "b"])
        }
    }

    @Test("Headers are sent, and redirects are followed")
    func redirect() async throws {
        let server = try await FileServer.shared.value
        let (url, _) = server.url(10, "redirect=/f/1234")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a", headers: ["X-A": "1"]))
            #expect((output.bytes, output.finalURL) == (1_234, "http://127.0.0.1:\(server.port)/f/1234"))
        }
    }

    @Test("The checksum is checked before the file appears", arguments: ["sha256", "sha512", "md5"])
    func checksum(_ algorithm: String) async throws {
        let server = try await FileServer.shared.value
        let content = Array(try await served(50_000))
        var digest = try Digest(try #require(Digest.Algorithm(rawValue: algorithm)))
        content.withUnsafeBytes { digest.update($0) }
        let expected = digest.hexadecimal()
        try await NetworkFixture.with { fixture in
            let good = try await fixture.download(
                DownloadParameters(
                    url: server.url(50_000).url, path: "data:good", checksum: "\(algorithm):\(expected.uppercased())"))
            #expect(good.bytes == 50_000)
            let failure = try await fixture.failure(
                DownloadParameters(
                    url: server.url(50_001).url, path: "data:bad", checksum: "\(algorithm):\(expected)"))
            #expect((failure.kind, failure.code) == (.permanent, "network.checksum-mismatch"))
            #expect(try fixture.files() == ["good"], "neither the file nor a partial file is left")
        }
    }

    @Test("The size is checked when it is announced, and while receiving")
    func size() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with({ $0.downloadBytesMax = 60_000 }) { fixture in
            for (options, size, code) in [
                ("", Int64(9), "network.size-mismatch"), ("nolength=1", 9, "network.size-mismatch"),
                ("nolength=1", 50_001, "network.size-mismatch"),
            ] {
                let failure = try await fixture.failure(
                    DownloadParameters(url: server.url(50_000, options).url, path: "data:a", size: size))
                #expect((failure.kind, failure.code) == (.permanent, code))
                #expect(
                    try fixture.count("download_bytes") == (size > 9 ? 50_000 : 0),
                    "nothing is downloaded if the announced size is wrong")
            }
            for options in ["", "nolength=1"] {
                let failure = try await fixture.failure(
                    DownloadParameters(url: server.url(60_001, options).url, path: "data:a"))
                #expect((failure.kind, failure.code) == (.permanent, "network.too-large"))
            }
            #expect(
                try await fixture.download(
                    DownloadParameters(url: server.url(60_000).url, path: "data:a", size: 60_000)
                )
                .bytes == 60_000)
            #expect(try fixture.files() == ["a"])
        }
    }

    @Test("An existing file is replaced, kept, or an error, as 'if_exists' says")
    func existing() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with { fixture in
            let old = URL(fileURLWithPath: "\(fixture.directory)/a")
            try Data("old".utf8).write(to: old)
            let (url, id) = server.url(1_000)
            let kept = try await fixture.download(DownloadParameters(url: url, path: "data:a", ifExists: .keep))
            #expect((kept.status, kept.bytes, kept.requests) == ("kept", 3, 0))
            let failure = try await fixture.failure(DownloadParameters(url: url, path: "data:a", ifExists: .fail))
            #expect((failure.kind, failure.code) == (.permanent, "file.exists"))
            let other = try await fixture.failure(
                DownloadParameters(url: url, path: "data:a", size: 4, ifExists: .keep))
            #expect((other.kind, other.code) == (.permanent, "network.size-mismatch"))
            #expect(try await server.asked(id).isEmpty)
            #expect(try await fixture.download(DownloadParameters(url: url, path: "data:a")).bytes == 1_000)
            #expect(try fixture.content("a").count == 1_000)
        }
    }

    @Test("A download keeps the owner and the mode of the file that it replaces")
    func permissions() async throws {
        let (url, _) = try await FileServer.shared.value.url(1_000)
        try await NetworkFixture.with { fixture in
            func permissions(_ name: String) throws -> [Int?] {
                let all = try FileManager.default.attributesOfItem(atPath: "\(fixture.directory)/\(name)")
                return [.posixPermissions, .ownerAccountID, .groupOwnerAccountID].map {
                    all[$0].flatMap { Int("\($0)") }
                }
            }
            let path = "\(fixture.directory)/a"
            try #require(FileManager.default.createFile(atPath: path, contents: nil) && chmod(path, 0o600) == 0)
            if geteuid() == 0 { try #require(chown(path, 7, 8) == 0) }
            let before = try permissions("a")
            #expect(try await fixture.download(DownloadParameters(url: url, path: "data:a")).bytes == 1_000)
            #expect(try permissions("a") == before)
            #expect(try fixture.files() == ["a"])
        }
    }

    @Test("A repeat of the job that downloaded the file succeeds; another job fails")
    func repeated() async throws {
        let (url, id) = try await FileServer.shared.value.url(1_000)
        try await NetworkFixture.with { fixture in
            let parameters = DownloadParameters(url: url, path: "data:a", ifExists: .fail)
            let first = try await fixture.download(parameters)
            let second = try await fixture.download(parameters, token: 2)
            #expect([first.status, second.status] == ["downloaded", "repeated"])
            await #expect(throws: JobFailure.self) { try await fixture.download(parameters, key: "other", token: 3) }
        }
        #expect(try await FileServer.shared.value.asked(id).count == 1)
    }

    @Test("A file that is created during the download is replaced only if the job allows it")
    func appears() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with { fixture in
            let path = "\(fixture.directory)/a"
            let appear: @Sendable () async throws -> Void = {
                try Data("theirs".utf8).write(to: URL(fileURLWithPath: path))
            }
            let kept = try await fixture.download(
                DownloadParameters(url: server.url(1_000).url, path: "data:a", ifExists: .keep), confirm: appear)
            #expect((kept.status, kept.bytes) == ("kept", 6))
            try FileManager.default.removeItem(atPath: path)
            await #expect(throws: JobFailure.self) {
                try await fixture.download(
                    DownloadParameters(url: server.url(1_000).url, path: "data:a", ifExists: .fail), confirm: appear)
            }
            #expect(try fixture.content("a") == Data("theirs".utf8))
            #expect(try fixture.files() == ["a"])
        }
    }

    @Test("If the claim is lost, no file appears")
    func claimLost() async throws {
        let (url, _) = try await FileServer.shared.value.url(1_000)
        try await NetworkFixture.with { fixture in
            await #expect(throws: ClaimLost.self) {
                try await fixture.download(
                    DownloadParameters(url: url, path: "data:a"), confirm: { throw ClaimLost("another has it") })
            }
            #expect(!FileManager.default.fileExists(atPath: "\(fixture.directory)/a"))
        }
    }

    @Test("Forbidden addresses are not connected to, also after a redirect")
    func refusedAddress() async throws {
        let server = try await FileServer.shared.value
        let target = try await FileServer(host: "127.0.0.2")
        try await NetworkFixture.with { fixture in
            for url in [target.url(10).url, server.url(10, "redirect=\(target.url(10).url)").url] {
                let failure = try await fixture.failure(DownloadParameters(url: url, path: "data:a"))
                #expect((failure.kind, failure.code) == (.permanent, "network.address-refused"))
            }
        }
        #expect(try await target.stats().log.isEmpty)
        try await target.stop()
    }

    @Test("Error statuses fail with their kind, and Retry-After applies to the whole fleet")
    func statuses() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with { fixture in
            let gone = try await fixture.failure(
                DownloadParameters(url: server.url(10, "status=404").url, path: "data:a"))
            #expect((gone.kind, gone.code) == (.permanent, "network.http-404"))
            let limits = InMemoryLimits()
            let busy = try await fixture.failure(
                DownloadParameters(url: server.url(10, "status=503&after=3000").url, path: "data:a"), limits: limits)
            #expect((busy.kind, busy.code) == (.throttled(retryAfter: .seconds(3_000)), "network.http-503"))
            #expect(limits.closed.keys.map { $0.hasPrefix("network.pause.127.0.0.1.sender.") } == [true])
            let closed = try await fixture.failure(
                DownloadParameters(url: server.url(10).url, path: "data:a"), limits: limits)
            #expect(closed.code == "limit.closed")
        }
    }

    @Test("Invalid paths, and paths out of the root, are refused")
    func paths() async throws {
        let server = try await FileServer.shared.value
        try await NetworkFixture.with { fixture in
            let outside = FileManager.default.temporaryDirectory.appending(path: UUID().uuidString)
            try FileManager.default.createDirectory(
                at: outside.appending(path: "within"), withIntermediateDirectories: true)
            defer { #expect(throws: Never.self) { try FileManager.default.removeItem(at: outside) } }
            try FileManager.default.createSymbolicLink(
                atPath: "\(fixture.directory)/out", withDestinationPath: outside.path)
            for (path, code) in [
                ("none:a", "file.unknown-root"), ("data:out/a", "file.outside-root"),
                ("data:out/within/a", "file.outside-root"),
            ] {
                let failure = try await fixture.failure(DownloadParameters(url: server.url(10).url, path: path))
                #expect((failure.kind, failure.code) == (.permanent, code))
            }
            try FileManager.default.createDirectory(
                atPath: "\(fixture.directory)/d", withIntermediateDirectories: false)
            let failure = try await fixture.failure(DownloadParameters(url: server.url(10).url, path: "data:d"))
            #expect((failure.kind, failure.code) == (.permanent, "file.is-directory"))
        }
    }
}

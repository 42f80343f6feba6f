import FleetModel
import Foundation
import RootedFiles
import TestSupport
import Testing

@testable import NetworkSubsystem

@Suite("Interrupted downloads", .timeLimit(.minutes(30)))
struct ResumeTests {
    /// The correct content.
    private func whole(_ fixture: NetworkFixture, _ size: Int) async throws -> Data {
        let url = try await FileServer.shared.value.url(size).url
        _ = try await fixture.download(DownloadParameters(url: url, path: "data:whole"), key: "whole")
        return try fixture.content("whole")
    }

    @Test("A download whose connection breaks repeatedly is resumed each time")
    func cut() async throws {
        let (url, id) = try await FileServer.shared.value.url(500_000, "cut=123456&cuts=4")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
            #expect((output.bytes, output.requests) == (500_000, 5))
            #expect(output.resumedBytes == 4 * 123_456)
            #expect(try fixture.content("a") == (try await whole(fixture, 500_000)))
            #expect(try fixture.count("downloads_resumed") == 4)
            #expect(try fixture.count("download_bytes") == 1_000_000, "no byte was sent twice")
        }
        let asked = try await FileServer.shared.value.asked(id)
        #expect(asked.map(\.range) == [nil] + (1...4).map { "bytes=\($0 * 123_456)-" })
        #expect(asked.dropFirst().allSatisfy { $0.ifRange == #""a""# })
    }

    @Test("If the file has changed, the download starts again, and versions are never mixed")
    func changed() async throws {
        for options in ["cut=100000&change=1", "cut=100000&change=1&range=blind"] {
            let (url, _) = try await FileServer.shared.value.url(300_000, options)
            try await NetworkFixture.with { fixture in
                let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
                #expect((output.bytes, output.resumedBytes, output.etag) == (300_000, 0, #""b""#))
                let old = try await whole(fixture, 300_000)
                let new = try fixture.content("a")
                #expect(zip(old, new).count { $0 == $1 } < 3_000, "bytes can only be equal by chance")
            }
        }
    }

    @Test(
        "Without a validator, or without support for ranges, the download starts again",
        arguments: ["etag=none", "etag=weak", "etag=none&modified=now", "range=ignore"])
    func notResumable(_ options: String) async throws {
        let (url, id) = try await FileServer.shared.value.url(300_000, "cut=100000&\(options)")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
            #expect((output.bytes, output.resumedBytes) == (300_000, 0))
            #expect(try fixture.content("a") == (try await whole(fixture, 300_000)))
            #expect(try fixture.files() == ["a", "whole"])
        }
        let isAsked = options == "range=ignore"
        #expect(try await FileServer.shared.value.asked(id).map { $0.range != nil } == [false, isAsked])
    }

    @Test("A Last-Modified that is old enough also allows resuming")
    func lastModified() async throws {
        let (url, id) = try await FileServer.shared.value.url(300_000, "cut=100000&etag=none&modified=old")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
            #expect(output.resumedBytes == 100_000)
            #expect(try fixture.content("a") == (try await whole(fixture, 300_000)))
        }
        #expect(try await FileServer.shared.value.asked(id).last?.ifRange == "Mon, 30 Nov 2026 11:00:00 GMT")
    }

    @Test("A range that is shorter than announced is detected")
    func half() async throws {
        let (url, id) = try await FileServer.shared.value.url(300_000, "cut=100000&range=half")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
            #expect((output.bytes, output.resumedBytes) == (300_000, 200_000))
            #expect(try fixture.content("a") == (try await whole(fixture, 300_000)))
        }
        #expect(try await FileServer.shared.value.asked(id).last?.range == "bytes=200000-")
    }

    @Test("A wrong response to a range request is refused", arguments: ["early", "short", "length", "silent", "gone"])
    func wrongRange(_ how: String) async throws {
        let (url, id) = try await FileServer.shared.value.url(300_000, "cut=100000&range=\(how)")
        try await NetworkFixture.with { fixture in
            let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
            #expect((output.bytes, output.resumedBytes) == (300_000, 0))
            #expect(try fixture.content("a") == (try await whole(fixture, 300_000)))
        }
        #expect(try await FileServer.shared.value.asked(id).map { $0.range != nil } == [false, true, false])
    }

    @Test("If the server always closes the connection at once, the attempt ends after a few tries")
    func hopeless() async throws {
        let (url, id) = try await FileServer.shared.value.url(1_000, "cut=0&cuts=1000")
        try await NetworkFixture.with({ $0.resumeTriesMax = 2 }) { fixture in
            let failure = try await fixture.failure(DownloadParameters(url: url, path: "data:a"))
            #expect((failure.kind, failure.code) == (.transient, "network.interrupted"))
        }
        #expect(try await FileServer.shared.value.asked(id).count == 3)
    }

    @Test("If the server falls silent, the download is resumed with a new connection")
    func stall() async throws {
        try await withRisingLimit(from: .milliseconds(300), until: "only the stall to end a connection") { limit in
            let (url, id) = try await FileServer.shared.value.url(300_000, "stall=100000")
            return try await NetworkFixture.with({ ($0.idleTimeout, $0.resumeTriesMax) = (limit, 100) }) { fixture in
                let output = try await fixture.download(DownloadParameters(url: url, path: "data:a"))
                #expect(output.bytes == 300_000)
                return try await FileServer.shared.value.asked(id).count == 2 && output.resumedBytes == 100_000
            }
        }
    }

    @Test("A partial file that another attempt still writes to is not used")
    func locked() async throws {
        let server = try await FileServer.shared.value
        let (url, _) = server.url(400_000, "stall=100000")
        try await NetworkFixture.with { fixture in
            let parameters = DownloadParameters(url: url, path: "data:a")
            let zombie = Task { try await fixture.download(parameters) }
            try await eventually("it has a partial file") { try fixture.count("download_bytes") == 100_000 }
            let output = try await fixture.download(parameters, token: 2)
            #expect((output.bytes, output.resumedBytes) == (400_000, 0))
            #expect(try fixture.content("a") == (try await whole(fixture, 400_000)))
            zombie.cancel()
            await #expect(throws: (any Error).self) { try await zombie.value }
            #expect(try fixture.content("a") == (try await whole(fixture, 400_000)))
        }
    }

    @Test("If a resumed download has a wrong checksum, it is repeated from the start before the job fails")
    func wrongPart() async throws {
        let server = try await FileServer.shared.value
        let (url, _) = server.url(300_000, "cut=100000")
        try await NetworkFixture.with { fixture in
            let digits = String(repeating: "0", count: 64)
            let parameters = DownloadParameters(url: url, path: "data:a", checksum: "sha256:\(digits)")
            let parted = try await fixture.failure(parameters)
            #expect((parted.kind, parted.code) == (.transient, "network.checksum-mismatch"))
            let single = try await fixture.failure(parameters, token: 2)
            #expect((single.kind, single.code) == (.permanent, "network.checksum-mismatch"))
            #expect(try fixture.files().isEmpty)
        }
    }
}

@Suite("A server whose ranges never fit")
struct UnfitRangeTests {
    @Test(
        "The download starts again a few times, and then fails",
        arguments: [
            ["Content-Range: bytes 5-9/10", "Content-Encoding: gzip", "ETag: \"v\""],
            ["Content-Range: bytes 5-9/10", "ETag: \"w\""], ["Content-Range: bytes 5-10/11", "ETag: \"v\""],
        ])
    func restarts(_ headers: [String]) async throws {
        let count = StepState(0)
        try await RawServer.with { (_: String) in
            count.use { count in
                count += 1
                let head =
                    count % 2 == 1
                    ? ["HTTP/1.1 200 OK", "ETag: \"v\"", "Content-Length: 10"]
                    : ["HTTP/1.1 206 Partial Content", "Content-Length: 5", "Connection: close"] + headers
                return [UInt8].answer(head, Array("12345".utf8))
            }
        } _: { server in
            try await NetworkFixture.with { fixture in
                let failure = try await fixture.failure(DownloadParameters(url: server.url, path: "data:file"))
                #expect(failure.code == "network.range-mismatch")
            }
            #expect(server.requests.count == 2 * (NetworkSettings().resumeTriesMax + 1))
        }
    }
}

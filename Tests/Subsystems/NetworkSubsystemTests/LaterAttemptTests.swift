import AddressPolicy
import Digests
import FleetModel
import Foundation
import LabTestKit
import MetricsTestKit
import Outbound
import Synchronization
import TestSupport
import Testing

@testable import NetworkSubsystem

/// Runs the attempts of one job, each on a new subsystem, so that they share only the root.
private final class Attempts: Sendable {
    let root: TestRoot
    /// The bytes that the last attempt has written, as its progress says.
    let written = Mutex(0)
    private let tokens = Atomic<Int64>(0)

    init(_ kind: TestRoot.Kind) throws { root = try TestRoot(kind) }

    func run(_ parameters: DownloadParameters, resolver: Resolver? = nil) async throws -> DownloadOutput {
        var settings = NetworkSettings()
        settings.addresses = try AddressPolicy(allowing: ["127.0.0.1"])
        settings.idleTimeout = testTimeout
        let subsystem = try NetworkSubsystem(settings, roots: root.roots, resolver: resolver, metrics: TestMetrics())
        let token = tokens.add(1, ordering: .relaxed).newValue
        let context = JobContext(
            type: DownloadParameters.type, key: "job", attempt: Int(token), token: token, subject: nil,
            traceparent: nil,
            report: { [self] progress in
                let bytes = Int((progress.note ?? "").prefix(while: \.isNumber)) ?? 0
                written.withLock { $0 = bytes }
            })
        let job = try subsystem.download.prepare(Array(try JSONEncoder().encode(parameters)))
        let text = try await withCleanup({ try await job(context) }, cleanup: { await subsystem.close() })
        return try JSONDecoder().decode(DownloadOutput.self, from: Data(text.utf8))
    }

    func failure(_ parameters: DownloadParameters) async -> JobFailure? {
        await #expect(throws: JobFailure.self) { try await run(parameters) }
    }

    /// Runs an attempt whose server stalls, and ends it as a stopping worker does.
    func stop(_ parameters: DownloadParameters, at bytes: Int) async throws {
        let attempt = Task { try await run(parameters) }
        try await eventually("what the server sends is written") { written.withLock { $0 } == bytes }
        attempt.cancel()
        await #expect(throws: (any Error).self) { try await attempt.value }
    }
}

@Suite("Downloads in a later attempt", .timeLimit(.minutes(30)))
struct LaterAttemptTests {
    private let server: FileServer

    init() async throws { server = try await FileServer.shared.value }

    private func digest(of size: Int) async throws -> String {
        try await Attempts(.directory).run(DownloadParameters(url: server.url(size).url, path: "data:a")).sha256
    }

    @Test("After a stop, the next attempt asks only for the missing bytes", arguments: TestRoot.Kind.available)
    func stopped(_ kind: TestRoot.Kind) async throws {
        let (attempts, (url, id)) = (try Attempts(kind), server.url(8 << 20, "stall=\(7 << 20)"))
        let parameters = DownloadParameters(url: url, path: "data:a")
        try await attempts.stop(parameters, at: 7 << 20)
        let output = try await attempts.run(parameters)
        #expect((output.bytes, output.resumedBytes, output.requests) == (8 << 20, 7 << 20, 1))
        let expected = try await digest(of: 8 << 20)
        #expect([output.sha256, Digest.sha256(try await attempts.root.bytes("a"))] == [expected, expected])
        #expect(try await server.asked(id).map(\.range) == [nil, "bytes=\(7 << 20)-"])
        #expect(try await attempts.root.names() == ["a"])
    }

    @Test("The part outlasts a server's errors", arguments: TestRoot.Kind.available)
    func serverError(_ kind: TestRoot.Kind) async throws {
        let (attempts, (url, id)) = (try Attempts(kind), server.url(300_000, "cut=100000&fail=503&fails=2"))
        let parameters = DownloadParameters(url: url, path: "data:a")
        for _ in 0..<2 { #expect(await attempts.failure(parameters)?.code == "network.http-503") }
        let output = try await attempts.run(parameters)
        #expect((output.resumedBytes, output.sha256) == (100_000, try await digest(of: 300_000)))
        #expect(try await server.asked(id).map(\.range) == [nil, "bytes=100000-", "bytes=100000-", "bytes=100000-"])
        #expect(try await attempts.root.names() == ["a"])
    }

    @Test("Another URL, other headers or another version start again", arguments: ["url", "headers", "version"])
    func different(_ change: String) async throws {
        let attempts = try Attempts(.directory)
        let url = server.url(300_000, "stall=100000" + (change == "version" ? "&change=1&range=blind" : "")).url
        var parameters = DownloadParameters(url: url, path: "data:a")
        try await attempts.stop(parameters, at: 100_000)
        if change == "url" { parameters.url = server.url(300_000).url }
        if change == "headers" { parameters.headers = ["Accept-Language": "de"] }
        let output = try await attempts.run(parameters)
        #expect((output.bytes, output.resumedBytes) == (300_000, 0))
        #expect(try await attempts.root.names() == ["a"])
    }

    @Test(
        "A redirect to another file with the same ETag starts again, unless a checksum would tell",
        arguments: [false, true])
    func redirected(hasChecksum: Bool) async throws {
        let url = server.url(0, "redirect=/f/300000/v1%3Fid=\(UUID())%26stall=100000&then=/f/300000/v2").url
        let checksum = hasChecksum ? "sha256:\(try await digest(of: 300_000))" : nil
        let (attempts, parameters) = (
            try Attempts(.directory), DownloadParameters(url: url, path: "data:a", checksum: checksum)
        )
        try await attempts.stop(parameters, at: 100_000)
        #expect(try await attempts.run(parameters).resumedBytes == (hasChecksum ? 100_000 : 0))
    }

    @Test(
        "No part stays when the job ends in a later attempt", arguments: TestRoot.Kind.available,
        ["network.http-404", "credential.unknown", "file.exists", "kept"])
    func ended(_ kind: TestRoot.Kind, _ end: String) async throws {
        let attempts = try Attempts(kind)
        var parameters = DownloadParameters(
            url: server.url(300_000, "stall=100000&fail=404").url, path: "data:a",
            ifExists: end == "kept" ? .keep : .fail)
        try await attempts.stop(parameters, at: 100_000)
        #expect(try await !attempts.root.names().isEmpty)
        let exists = ["file.exists", "kept"].contains(end)
        if exists { try await attempts.root.write("theirs", to: "a") }
        if end == "credential.unknown" { parameters.credentials = ["missing"] }
        if end == "kept" {
            #expect(try await attempts.run(parameters).status == "kept")
        } else {
            #expect(await attempts.failure(parameters)?.code == end)
        }
        #expect(try await attempts.root.names() == (exists ? ["a"] : []))
    }

    @Test("A range that does not say how large the file is does not end the download")
    func openEnded() async throws {
        let url = server.url(300_000, "cut=100000&nolength=chunked&range=open").url
        let output = try await Attempts(.directory).run(DownloadParameters(url: url, path: "data:a"))
        #expect((output.bytes, output.sha256) == (300_000, try await digest(of: 300_000)))
    }

    @Test("A download sends the cookies of its redirects, and uses the cache of names for each hop")
    func cookiesAndNames() async throws {
        let (metrics, id) = (TestMetrics(), UUID().uuidString)
        let resolver = Resolver(lifetime: .seconds(3_600), metrics: metrics) { _ in
            [IPAddress("127.0.0.1")].compactMap(\.self)
        }
        let url = server.url(0, "redirect=/f/10%3Fid=\(id)&cookie=ticket=7", id: id).url.replacing(
            "127.0.0.1", with: "files.test")
        let attempts = try Attempts(.directory)
        for _ in 0..<2 { _ = try await attempts.run(DownloadParameters(url: url, path: "data:a"), resolver: resolver) }
        #expect(try await server.asked(id).map(\.cookie) == [nil, "ticket=7", nil, "ticket=7"])
        #expect(try metrics.expectCounter("gaia_network_name_questions_total", [("source", "hit")]).totalValue == 3)
    }
}

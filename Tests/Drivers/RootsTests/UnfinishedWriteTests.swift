import Digests
import Foundation
import LabTestKit
import RootedFiles
import Roots
import Testing

@Suite("Unfinished writes")
struct UnfinishedWriteTests {
    let resumable = WriteOptions(resumable: "version 1")

    /// Writes the start of a file, and neither finishes nor suspends it, like an attempt that is killed or stalls.
    private func begin(_ files: JobFiles, _ content: ArraySlice<UInt8>, of total: Int) async throws -> FileSink {
        let sink = try await files.create(path("d/file"), resumable)
        try await sink.reserve(Int64(total))
        try await sink.write(inPieces: content)
        return sink
    }

    @Test("Each attempt goes on at the byte where the last one was suspended", arguments: TestRoot.Kind.available)
    func suspended(_ kind: TestRoot.Kind) async throws {
        let (root, content) = (try TestRoot(kind), pattern(12 << 20))
        var offset = 1_000
        try await begin(root.attempt(1), content[..<offset], of: content.count).suspend()
        // Tokens can jump, as after a failover.
        for (token, end) in [(2, 7 << 20), (3, 7 << 20), (900, 10 << 20), (901, 11 << 20)] {
            let (sink, note) = try #require(try await root.attempt(Int64(token)).resume(path("d/file")))
            #expect(await sink.bytes == Int64(offset))
            #expect(note == "version 1")
            try await sink.write(inPieces: content[offset..<end])
            try await sink.suspend()
            offset = end
        }
        let sink = try #require(try await root.attempt(902).resume(path("d/file"))).sink
        try await sink.write(inPieces: content[offset...])
        #expect(try await sink.finish().sha256 == Digest.sha256(content))
        #expect(try await root.files.open(path("d/file")).digest(.sha256) == Digest.sha256(content))
        #expect(try await root.names() == ["d/file"])
    }

    @Test(
        "An attempt that was overtaken can neither change the file nor commit or remove it",
        arguments: TestRoot.Kind.available)
    func overtaken(_ kind: TestRoot.Kind) async throws {
        let (root, content) = (try TestRoot(kind), pattern(16 << 20))
        let stale = try await begin(root.attempt(1), content[..<(7 << 20)], of: content.count)
        let sink = try #require(try await root.attempt(2).resume(path("d/file"))).sink
        let offset = Int(await sink.bytes)
        #expect((5 << 20...7 << 20).contains(offset))
        try await sink.write(inPieces: content[offset..<(14 << 20)])

        // Even if its claim were still confirmed.
        #expect(
            await reason {
                try await stale.write(inPieces: pattern(9 << 20, seed: 1))
                try await stale.commit()
            } == .busy)
        await stale.abandon()
        #expect(try await root.files.status(path("d/file")) == nil)

        try await sink.write(inPieces: content[(14 << 20)...])
        #expect(try await sink.finish().sha256 == Digest.sha256(content))
        #expect(try await root.files.open(path("d/file")).digest(.sha256) == Digest.sha256(content))
        #expect(try await root.names() == ["d/file"])
    }

    @Test(
        "An attempt that stalls after it has confirmed its claim does not overwrite the file of the next one",
        arguments: TestRoot.Kind.available, [3, 9 << 20])
    func stalled(_ kind: TestRoot.Kind, _ count: Int) async throws {
        struct Lost: Error {}
        let root = try TestRoot(kind)
        let confirmations = StepState(0)
        let stale = try await root.attempt(1) {
            confirmations.use { $0 += 1 }
            guard confirmations.use({ $0 }) == 1 else { throw Lost() }
            let sink = try await root.attempt(2).create(path("file"))
            try await sink.write(Array("new".utf8))
            try await sink.commit()
        }.create(path("file"))
        try await stale.write(inPieces: pattern(count))
        await #expect(throws: (any Error).self) { try await stale.commit() }
        #expect(try await root.text("file") == "new")
        #expect(try await root.names() == ["file"])
    }

    @Test("Only the same job resumes a write, and it can also discard it", arguments: TestRoot.Kind.available)
    func others(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        try await begin(root.attempt(1), [1, 2, 3], of: 9).suspend()
        #expect(try await root.attempt(2, of: Writer.Job(subsystem: "api", key: "job")).resume(path("d/file")) == nil)
        #expect(try await root.attempt(2).resume(path("d/other")) == nil)
        #expect(try await root.names().count == 2)
        try await root.attempt(2).discardEarlierWrites(to: path("d/file"))
        #expect(try await root.names() == [])

        try await begin(root.attempt(3), [1, 2, 3], of: 9).suspend()
        let sink = try await begin(root.attempt(4), [4], of: 1)
        try await sink.commit()
        #expect(try await root.bytes("d/file") == [4])
        #expect(try await root.names() == ["d/file"])
    }

    @Test("If the parts of a write are gone, the next attempt starts again", arguments: TestRoot.Kind.available)
    func damaged(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        try await begin(root.attempt(1), [1, 2, 3], of: 9).suspend()
        let part = try #require(try await root.names().first { $0.hasPrefix("d/") || $0.contains("tail") })
        if kind == .bucket {
            try await TestRoot.bucket?.delete(root.prefix + part)
        } else {
            try FileManager.default.removeItem(atPath: "\(root.place)/\(part)")
        }
        #expect(try await root.attempt(2).resume(path("d/file")) == nil)
        #expect(try await root.names() == [])
    }

    @Test(
        "The sweep removes the writes of jobs that have ended, and those of unknown jobs when they are old",
        arguments: TestRoot.Kind.available)
    func sweep(_ kind: TestRoot.Kind) async throws {
        let root = try TestRoot(kind)
        let jobs = ["ended", "waiting", "unknown"].map { Writer.Job(subsystem: "network", key: $0) }
        #expect(try await root.roots.sweep("data") { _ in throw CancellationError() } == 0)
        for job in jobs { try await begin(root.attempt(1, of: job), [1, 2, 3], of: 9).suspend() }
        let states = [jobs[0]: true, jobs[1]: false]
        let first = try await root.roots.sweep("data") { asked in
            #expect(Set(asked) == Set(jobs))
            return states
        }
        #expect(first == 1)
        #expect(try await root.names().count == 4)
        #expect(try await root.roots.sweep("data", unknownAfter: .zero) { _ in states } == 1)
        #expect(try await root.names().count == 2)

        // The job is retried after the ledger has said that it has ended.
        var sink: FileSink?
        let removed = try await root.roots.sweep("data") { _ in
            sink = try await root.attempt(2, of: jobs[1]).resume(path("d/file"))?.sink
            return [jobs[1]: true]
        }
        #expect(removed == 0)
        try await sink?.commit()
        #expect(try await root.bytes("d/file") == [1, 2, 3])
        #expect(try await root.names() == ["d/file"])
    }

    @Test("A forged record does not make the sweep delete a file")
    func forged() async throws {
        let root = try TestRoot(.directory)
        try await root.write("x", to: "file")
        try #"{"directory": "", "temporary": "file", "bytes": 0}"#.write(
            toFile: "\(root.place)/.gaia-unfinished/forged-1", atomically: false, encoding: .utf8)
        #expect(try await root.roots.sweep("data", unknownAfter: .zero) { _ in [:] } == 1)
        #expect(try await root.names() == ["file"])
    }
}

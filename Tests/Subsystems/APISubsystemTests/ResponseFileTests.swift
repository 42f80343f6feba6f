import APISubsystem
import FleetModel
import Foundation
import Glibc
import RootedFiles
import Testing

extension ServerTests {
    @Suite("Responses in files", .timeLimit(.minutes(30)))
    struct ResponseFileTests {
        private let url: String

        init() async throws { url = try await WebService.shared.value.url }

        private func with<R>(
            fileBytesMax: Int = 1 << 30, _ body: (APISubsystem, ResultRoot) async throws -> R
        ) async throws -> R {
            try await ResultRoot.with { root async throws in
                try await withAPI(try localSettings { $0.fileBytesMax = fileBytesMax }, results: root.results) {
                    try await body($0, root)
                }
            }
        }

        @Test("A body that is too large for a result goes to a file, and the output has its path, size and digest")
        func automatic() async throws {
            try await with { api, root async throws in
                let small = try await api.call(RequestParameters(url: "\(url)/bytes/1000"))
                #expect((small.bytes, small.file == nil, small.body?.count) == (1_000, true, 1_000))
                let large = try await api.call(RequestParameters(url: "\(url)/bytes/1001"))
                let file = try #require(large.file)
                #expect((large.body, large.bodyBase64, large.bytes, file.bytes) == (nil, nil, 1_001, 1_001))
                #expect(file.path.hasPrefix("data:results/api.request.v1/"))
                #expect(try root.content(file) == Data(repeating: 120, count: 1_001))
                #expect(try root.files.count == 1)
            }
        }

        @Test("A body of any size goes to the file in the parameters", arguments: [0, 5, 3_000_000])
        func named(_ bytes: Int) async throws {
            try await with { api, root async throws in
                let output = try await api.call(
                    RequestParameters(url: "\(url)/bytes/\(bytes)", file: "data:a/b.bin"))
                let file = try #require(output.file)
                #expect((file.path, file.bytes, output.bytes) == ("data:a/b.bin", Int64(bytes), bytes))
                #expect(try root.content(file) == Data(repeating: 120, count: bytes))
                #expect(try root.files == ["a/b.bin"])
            }
        }

        @Test("An expected 304 leaves the file as it is")
        func notModified() async throws {
            try await with { api, root async throws in
                let first = try await api.call(RequestParameters(url: "\(url)/bytes/5", file: "data:a"))
                let again = RequestParameters(url: "\(url)/bytes/0?status=304", expectedStatus: [304], file: "data:a")
                #expect(try await api.call(again, context(token: 2)).file == nil)
                #expect(try root.content(try #require(first.file)).count == 5)
                #expect(try root.files == ["a"])
            }
        }

        @Test("With 'response' inline, no file is written")
        func inline() async throws {
            try await with { api, root async throws in
                let end = try await api.failure(RequestParameters(url: "\(url)/bytes/1001", response: .inline))
                #expect((end.kind, end.code) == (.permanent, "api.response-too-large"))
                #expect(try root.files.isEmpty)
            }
        }

        @Test("A worker without a writable root fails before the call", arguments: [nil, "data:a"])
        func nowhere(_ file: String?) async throws {
            try await WebService.with { service async throws in
                let end = try await failure(RequestParameters(url: "\(service.url)/echo", response: .file, file: file))
                #expect((end.kind, end.code) == (.permanent, "api.no-file-root"))
                #expect(try await service.counts().requests == 0)
            }
        }

        @Test(
            "A body that is too large for a file fails permanently and leaves no file, whether announced or compressed",
            arguments: ["bytes/100001", "endless", "bomb/64"])
        func tooLarge(_ path: String) async throws {
            try await with(fileBytesMax: 100_000) { api, root async throws in
                let end = try await api.failure(RequestParameters(url: "\(url)/\(path)", response: .file))
                #expect((end.kind, end.code) == (.permanent, "api.response-too-large"))
                #expect(end.message.contains("larger than 100000 bytes, the limit for files"))
                #expect(try root.files.isEmpty)
            }
        }

        @Test("A compressed body that is larger than the limit is refused without a writable root")
        func bomb() async throws {
            // In a separate process, where nothing else uses memory.
            await #expect(processExitsWith: .success) { [url = url as String] in
                let before = residentBytes()
                let end = try await failure(RequestParameters(url: "\(url)/bomb/200", timeoutMilliseconds: 240_000))
                #expect((end.kind, end.code) == (.permanent, "api.response-too-large"))
                // Less than the 200 MiB of the decompressed body.
                #expect(residentBytes() - before < 100 << 20)
            }
            let fits = try await call(RequestParameters(url: "\(url)/bomb/1"), responseBytesMax: 1 << 20)
            #expect(fits.bytes == 1 << 20)
        }

        @Test("If the claim is lost before the rename, no file is left and no attempt is used")
        func claimLost() async throws {
            try await with { api, root async throws in
                let end = try await api.failure(
                    RequestParameters(url: "\(url)/bytes/5000"), context(confirm: { throw ClaimLost("another has it") })
                )
                #expect(end.code == "claim.lost")
                #expect(try root.files.isEmpty)
            }
        }

        @Test("Failed and cancelled calls leave no file")
        func abandoned() async throws {
            try await with { api, root async throws in
                _ = try await api.failure(RequestParameters(url: "\(url)/bytes/5000?status=500", response: .file))
                let task = Task { [url] in
                    try await api.failure(
                        RequestParameters(url: "\(url)/silence", timeoutMilliseconds: 240_000, response: .file))
                }
                while try root.files.isEmpty { await Task.yield() }
                task.cancel()
                #expect(try await task.value.code == "cancelled")
                #expect(try root.files.isEmpty)
            }
        }

        @Test("A repeat of the job replaces its own file")
        func repeated() async throws {
            try await with { api, root async throws in
                let first = try await api.call(RequestParameters(url: "\(url)/bytes/2000"), context(token: 1))
                let second = try await api.call(RequestParameters(url: "\(url)/bytes/3000"), context(token: 2))
                #expect(first.file?.path == second.file?.path)
                #expect(try root.content(try #require(second.file)).count == 3_000)
                #expect(try root.files.count == 1)
            }
        }
    }
}

/// The current resident memory of this process.
func residentBytes() -> Int {
    // If /proc is missing, the test fails because its limit is exceeded.
    let text = (try? String(contentsOfFile: "/proc/self/statm", encoding: .utf8)) ?? ""
    let pages = text.split(separator: " ").dropFirst().first.flatMap { Int($0) } ?? Int.max >> 12
    return pages * Int(sysconf(Int32(_SC_PAGESIZE)))
}

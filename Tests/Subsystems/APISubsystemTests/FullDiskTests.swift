import APISubsystem
import FleetModel
import Foundation
import RootedFiles
import Roots
import TestSupport
import Testing

extension ServerTests {
    @Suite("Responses that go to a file on a full disk", .enabled(if: SmallDisk.isAvailable), .timeLimit(.minutes(30)))
    struct FullDiskTests {
        private func with(
            megabytes: Int = 4, _ body: (SmallDisk, APISubsystem, WebService) async throws -> Void
        ) async throws {
            try await SmallDisk.with(megabytes: megabytes) { disk async throws in
                let threads = FileThreads(named: "results", count: 1)
                let roots = try Roots([FileRoot(name: "data", directory: disk.path)], threads: threads)
                let results = try ResultFiles(roots: roots, bytesMax: 1 << 30)
                let result: Result<Void, any Error>
                do {
                    try await WebService.with { service async throws in
                        try await withAPI(results: results) { try await body(disk, $0, service) }
                    }
                    result = .success(())
                } catch {
                    result = .failure(error)
                }
                await threads.close()
                try result.get()
            }
        }

        @Test("If the disk is full no call is made, and the job succeeds once there is space")
        func noCall() async throws {
            try await with { disk, api, service async throws in
                try disk.fill()
                var call = RequestParameters(url: "\(service.url)/bytes/5", method: "POST", body: "x", response: .file)
                for _ in 0..<10 {
                    let end = try await api.failure(call)
                    #expect((end.kind, end.code) == (.transient, "file.no-space"))
                }
                #expect(try await service.counts().requests == 0)
                // A path where no file can be created fails equally early.
                disk.makeRoom()
                try FileManager.default.createDirectory(
                    atPath: "\(disk.path)/directory", withIntermediateDirectories: true)
                call.file = "data:directory"
                #expect(try await api.failure(call).code == "file.is-directory")
                #expect(try await service.counts().requests == 0)
                call.file = nil
                #expect(try await api.call(call).file?.bytes == 5)
            }
        }

        @Test("If the disk fills up after the response, only harmless calls are repeated")
        func answered() async throws {
            try await with { disk, api, service async throws in
                try disk.fill(leaving: 2 << 20)
                for (method, kind) in [("POST", JobFailure.Kind.unsafe), ("PATCH", .unsafe), ("GET", .transient)] {
                    for response in [RequestParameters.Destination.file, .automatic] {
                        let end = try await api.failure(
                            RequestParameters(url: "\(service.url)/bytes/3000000", method: method, response: response))
                        #expect((end.kind, end.code) == (kind, "file.no-space"), "\(method) \(response)")
                    }
                }
                let files = try FileManager.default.subpathsOfDirectory(atPath: disk.path)
                #expect(!files.contains { $0.contains(".gaia-") && $0 != ".gaia-unfinished" }, "\(files)")
            }
        }
    }
}

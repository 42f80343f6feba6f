import FleetModel
import Foundation
import LoadGenerators
import TestSupport
import Testing

@testable import BrowserSubsystem

@Suite("Browser load", .long, .timeLimit(.minutes(30)))
struct LoadTests {
    @Test("Hundreds of jobs, also failed ones, leak no resources and leave no files")
    func holdings() async throws {
        let url = try await PageServer.shared.value.url("small")
        // In a separate process, where nothing else opens files.
        await #expect(processExitsWith: .success) { [url = url as String] in
            let profiles = try Profiles()
            try await BrowserFixture.with({ $0.pool.profileParent = profiles.path }) { fixture in
                let load = BrowserJobLoad(fixture.subsystem, url: url)
                // First let browsers, threads and caches start.
                try await load.visits(50, concurrency: 6)
                try await eventually("the jobs' tabs are closed") { fixture.subsystem.status.leased == 0 }
                let first = try load.resourceUsage()
                try await load.visits(200, concurrency: 6)
                for _ in 0..<10 {
                    _ = try await fixture.failure(VisitParameters(url: url, evaluate: "nothing.at.all"))
                }
                try await eventually("the jobs' tabs are closed") { fixture.subsystem.status.leased == 0 }
                try await eventually("their resources are released") {
                    let now = try load.resourceUsage()
                    return now.descriptors <= first.descriptors + 4 && now.threads <= first.threads + 4
                }
                let last = try load.resourceUsage()
                #expect(last.memoryBytes < first.memoryBytes + (32 << 20))
                #expect(last.browsers <= first.browsers)
            }
            #expect(try profiles.removeIsEmpty(), "a profile was not deleted")
        }
    }
}

/// A temporary directory for browser profiles.
private struct Profiles {
    let path: String

    init() throws {
        path = FileManager.default.temporaryDirectory.appending(path: "gaia-profiles-\(UUID().uuidString)").path
        // The browsers' user must be able to enter it.
        try FileManager.default.createDirectory(
            atPath: path, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o1777])
    }

    /// Deletes the directory.
    ///
    /// - Returns: whether it was empty.
    func removeIsEmpty() throws -> Bool {
        let isEmpty = try FileManager.default.contentsOfDirectory(atPath: path).isEmpty
        try FileManager.default.removeItem(atPath: path)
        return isEmpty
    }
}

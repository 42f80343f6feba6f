import FleetModel
import FoundationEssentials

@testable import BrowserSubsystem

/// Runs many browser jobs as a worker does, and reports the resources in use. The caller provides the pages.
package struct BrowserJobLoad: Sendable {
    /// The resources that a worker and its browsers use.
    package struct ResourceUsage: Sendable, Hashable {
        /// Resident memory of this process, in bytes.
        package var memoryBytes: Int
        package var browserMemoryBytes: Int
        package var descriptors: Int
        package var threads: Int
        /// Running browsers and open tabs.
        package var browsers: Int
        package var tabs: Int
    }

    private let subsystem: BrowserSubsystem
    private let url: String

    /// - Parameter url: the URL of a small real page.
    package init(_ subsystem: BrowserSubsystem, url: String) {
        self.subsystem = subsystem
        self.url = url
    }

    /// Runs visits that wait for `load`, evaluate an expression, and return title and text.
    ///
    /// - Parameter concurrency: the number of concurrent jobs, such as a worker's slots.
    package func visits(_ count: Int, concurrency: Int) async throws {
        guard let definition = subsystem.definitions.first(where: { $0.type == VisitParameters.type }) else {
            preconditionFailure("a browser subsystem has visits")
        }
        let parameters = VisitParameters(url: url, want: [.text], evaluate: "document.links.length")
        let payload = Array(try JSONEncoder().encode(parameters))
        try await withThrowingTaskGroup(of: Void.self) { group in
            for lane in 0..<concurrency {
                group.addTask {
                    for number in stride(from: lane, to: count, by: concurrency) {
                        let context = JobContext(
                            type: VisitParameters.type, key: "load-\(number)", attempt: 1, token: 1, subject: nil,
                            traceparent: nil)
                        _ = try await definition.prepare(payload)(context)
                    }
                }
            }
            try await group.waitForAll()
        }
    }

    package func resourceUsage() throws -> ResourceUsage {
        let status = subsystem.status
        return ResourceUsage(
            memoryBytes: try Self.status("VmRSS") * 1_024, browserMemoryBytes: status.memoryBytes,
            descriptors: try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").count,
            threads: try Self.status("Threads"), browsers: status.instances, tabs: status.tabs)
    }

    /// Reads a number from `/proc/self/status`.
    private static func status(_ name: String) throws -> Int {
        let text = String(
            decoding: try Data(contentsOf: URL(fileURLWithPath: "/proc/self/status")), as: UTF8.self)
        for line in text.split(separator: "\n") where line.hasPrefix("\(name):") {
            return Int(line.dropFirst(name.count + 1).filter(\.isNumber)) ?? 0
        }
        return 0
    }
}

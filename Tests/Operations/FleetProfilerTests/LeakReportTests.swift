import Foundation
import Testing

@testable import FleetProfiler

@Suite("Reports on leaks")
struct LeakReportTests {
    @Test(
        "Only a lowest value that still rises at the end is a leak",
        arguments: [
            ([10, 10, 10, 10, 10, 10], LeakReport.Trend.level), ([10, 90, 10, 200, 11, 300], .level),
            ([10, 30, 50, 50, 50, 51], .settled), ([10, 10, 10, 10, 50, 50], .settled),
            ([10, 14, 18, 22, 26, 30], .grows),
            ([10, 90, 20, 100, 30, 110], .grows), ([50, 40, 30, 20, 10, 5], .level),
        ])
    func trend(counts: [Int], expected: LeakReport.Trend) throws {
        let report = LeakReport(
            counts.map {
                var usage = ProcessUsage()
                usage.descriptors = ["pipes": $0, "files in /data": 3]
                return usage
            })
        let descriptors = try #require(report.resources.first { $0.name == "descriptors" })
        #expect(descriptors.trend == expected && report.hasGrowth == (expected == .grows))
        #expect(descriptors.places.map(\.name) == (expected == .level ? [] : ["pipes"]))
    }

    @Test("A process describes its own descriptors by place")
    func descriptors() throws {
        let files = (0..<20).map { _ in open("/dev/zero", O_RDONLY | O_CLOEXEC) }
        defer { for file in files { close(file) } }
        #expect(try ProcessUsage.descriptorsByKind()["files in /dev"] ?? 0 >= 20)
    }
}

import FleetStack
import Foundation
import LabTestKit
import LoadGenerators
import TestSupport
import Testing

@testable import NetworkSubsystem

@Suite("Network load", .serialized, .timeLimit(.minutes(30)))
struct NetworkLoadTests {
    @Test("With realistic lookups, the cache answers more than 80 %")
    func cache() async throws {
        try await NetworkFixture.with { fixture in
            let rows = try await NetworkLoad(fixture.subsystem).cache(questions: 20_000, names: 2_000)
            report(rows)
            #expect(rows[0].measured > 0.8)
        }
    }

    @Test("Bandwidth limits are as exact as curl's", .long)
    func transfers() async throws {
        try await PrivateWebServer.with { nginx in
            try await NetworkFixture.with { fixture in
                let load = NetworkLoad(fixture.subsystem)
                let rows = try await load.throttle(
                    rates: [1_000_000, 10_000_000, 100_000_000], seconds: 3, url: { try nginx.url($0) }, root: "data"
                ) { url, rate in
                    let curl = try ChildProcess.start(
                        executable: "curl",
                        arguments: [
                            "-sS", "--limit-rate", "\(rate)", "-o", "/dev/null", "-w", "%{size_download}", url,
                        ],
                        output: .capture)
                    guard await curl.exitStatus().isSuccess, let bytes = Int64(curl.standardOutput) else {
                        throw Failure("curl: \(curl.capturedOutput)")
                    }
                    return bytes
                }
                report(rows)
                for row in rows {
                    guard let setting = row.setting else { continue }
                    #expect(row.measured < setting * 1.05, "\(row)")
                }
            }
        }
    }

    private func report(_ rows: [NetworkLoad.Row]) {
        for row in rows {
            let floor = row.floor.map { ", floor \(Int($0))" } ?? ""
            let setting = row.setting.map { ", set to \(Int($0))" } ?? ""
            print(
                "\(row.title): \(row.measured < 10 ? "\(row.measured)" : "\(Int(row.measured))") \(row.unit)\(setting)\(floor)"
            )
        }
    }
}

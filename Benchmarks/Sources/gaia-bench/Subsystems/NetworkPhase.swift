import AddressPolicy
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import LabTestKit
import LoadGenerators
import NetworkSubsystem
import RootedFiles
import Roots

extension SubsystemsBench {
    func network(_ report: Report, _ directory: String) async throws {
        let (connections, seconds, workers) = (count ?? 1_000, seconds ?? 10, workers ?? 4)
        let settings = [
            "GAIA_FILE_ROOTS": "bench=\(directory)", "GAIA_NETWORK_ALLOW": "127.0.0.1",
            "GAIA_WORKER_SLOTS_NETWORK": "\(connections)",
        ]
        try await PrivateWebServer.with { web in
            for row in try await networkAlone(web, directory, seconds: seconds) {
                let (unit, scale) = row.unit == "B/s" ? ("MB/s", 1e6) : (row.unit, 1)
                let name = row.title + (row.setting.map { " of \(Terminal.megabytes(Int($0)))/s" } ?? "")
                if let floor = row.floor { report.add("reference: \(name)", floor / scale, unit) }
                report.add("alone: \(name)", row.measured / scale, unit, target: row.setting.map { $0 / scale })
            }
            try await Lab.run(report, settings: settings) { lab in
                let names = try await lab.start(workers: workers)
                for rate in rates { try await share(rate, downloads: 2 * workers, seconds: seconds, web, lab) }
                try await withSlowServer(milliseconds: 1_000) { url in
                    try await lab.bursts(
                        connections, "downloads of one second", rounds: rounds ?? 3, workers: names,
                        kinds: {
                            Self.downloads(url, "open-\($0)")
                        })
                }
            }
        }
        report.note("reference: curl --limit-rate for downloads; a lookup by the system for each name.")
    }

    /// Measures the total rate of downloads that share one limit.
    private func share(_ rate: Int, downloads: Int, seconds: Int, _ web: PrivateWebServer, _ lab: Lab) async throws {
        let (bytes, name) = (rate * seconds / downloads, "shared-\(rate)")
        try await lab.store.setLimit("network.bytes", rate: Double(rate))
        let outcome = try await lab.run(
            Load(count: downloads, keys: "\(name)-", kinds: Self.downloads(web.url(bytes), name)))
        _ = try await lab.store.removeLimit("network.bytes")
        if let first = outcome.failures.first { throw failure(first) }
        lab.report.add(
            "as jobs: \(downloads) downloads that share \(Terminal.megabytes(rate))/s",
            Double(bytes * downloads) / outcome.seconds / 1e6, "MB/s", target: Double(rate) / 1e6)
    }

    private static func downloads(_ url: String, _ name: String) -> [JobKind] {
        [JobKind("network.download.v1") { #"{"url":"\#(url)","path":"bench:\#(name)-\#($0)","timeout_ms":120000}"# }]
    }

    /// The measurements in this process, without a queue.
    private func networkAlone(
        _ web: PrivateWebServer, _ directory: String, seconds: Int
    ) async throws -> [NetworkLoad.Row] {
        var settings = NetworkSettings()
        settings.addresses = try AddressPolicy(allowing: ["127.0.0.1"])
        let threads = FileThreads(named: "bench-files", count: 4)
        let roots = try Roots([try FileRoot(name: "bench", directory: directory)], threads: threads)
        let subsystem = try NetworkSubsystem(settings, roots: roots)
        return try await withCleanup {
            let load = NetworkLoad(subsystem)
            showProgress("downloads with a limit each …")
            let throttled = try await load.throttle(
                rates: rates, seconds: Double(seconds) / 3, url: { try web.url($0) }, root: "bench",
                floor: Self.curl)
            showProgress("names …")
            return throttled + (try await load.cache(questions: 50_000, names: 5_000))
        } cleanup: {
            await subsystem.close()
            await threads.close()
        }
    }

    private static func curl(_ url: String, _ bytesPerSecond: Int) async throws -> Int64 {
        let curl = try ChildProcess.start(
            executable: "curl",
            arguments: [
                "-sS", "--limit-rate", "\(bytesPerSecond)", "-o", "/dev/null", "-w", "%{size_download}", url,
            ], output: .capture)
        guard await curl.exitStatus().isSuccess, let bytes = Int64(curl.standardOutput) else {
            throw failure("curl: \(curl.capturedOutput)")
        }
        return bytes
    }

}

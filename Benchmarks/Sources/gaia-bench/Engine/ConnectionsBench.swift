import ArgumentParser
import FleetHost
import FleetLab
import FleetStore
import PostgresClient

struct ConnectionsBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "connections", abstract: "Database connections of many workers, idle and under load.",
        discussion: "Runs workers, a dispatcher and gaia web on a server with max_connections = 500.")

    @Option(help: "The number of worker processes.")
    var workers = 200
    @Option(help: "The number of no-op jobs.")
    var jobs = 20_000
    @OptionGroup var output: OutputOptions

    func validate() throws { try checkCounts(workers, jobs) }

    func measure(_ report: Report) async throws {
        let (settings, server) = (["GAIA_WORKER_SUBSYSTEMS": "gaia"], ["max_connections": "500"])
        try await Lab.run(report, settings: settings, databaseSettings: server) { lab in
            try lab.launch("dispatcher")
            for number in 1...workers {
                try await lab.fleet.awaitOutput(of: try lab.launch("worker"), containing: " serves ")
                showProgress(number, of: workers, "workers")
            }
            _ = try await lab.fleet.startWeb()
            try await Task.sleep(for: .seconds(15))
            try await sample(lab, "connections, idle", seconds: 10)
            do {
                async let _ = sample(lab, "connections, under load", seconds: .max)
                report.add("results", try await lab.run(Load(count: jobs, keys: "load")).jobsPerSecond, "jobs/s")
            }
            try await Task.sleep(for: .seconds(15))
            try await sample(lab, "connections, idle again", seconds: 10)
            report.add("lost leases", count: try await count(lab, "gaia.worker where epoch > 1"))
            try lab.checkProcesses()
        }
    }

    private func sample(_ lab: Lab, _ name: String, seconds: Int) async throws {
        let others = "pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()"
        for _ in 0..<seconds {
            lab.report.add(name, count: try await count(lab, others))
            try await Task.sleep(for: .seconds(1))
        }
    }

    private func count(_ lab: Lab, _ rows: String) async throws -> Int {
        try await lab.store.pool.execute(PostgresStatement(name: "bench-rows", sql: "select from \(rows)")).count
    }
}

import ArgumentParser
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import Foundation
import PostgresClient

struct SoakBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "soak", abstract: "Whether the ledger stops growing, also after a long transaction.",
        discussion: """
            Runs jobs through the backlog for eight phases. Half are messages with a subject, 0.5 KB of payload, a step and two log \
            lines. The others come from SQL, in groups. Keys are random. Details are kept for a minute, and keys for two. A \
            transaction stays open during the fourth phase. Exit status 1 if a table or an index grows by more than a tenth and \
            128 KB in the third phase, or in the last three.
            """)

    @Option(help: "The seconds of each phase. Below 300, growth is not judged.")
    var seconds = 300
    @Option(help: "The jobs per second.")
    var rate = 200
    @OptionGroup var output: OutputOptions

    private static let sizes = PostgresStatement(
        name: "soak-sizes",
        sql: """
            select relname::text, relkind = 'i', pg_table_size(oid) from pg_class
            where relnamespace = 'gaia'::regnamespace and relkind in ('r', 'i')
            """)

    func validate() throws { try checkCounts(seconds, rate) }

    func measure(_ report: Report) async throws {
        let settings = ["GAIA_WORKER_SUBSYSTEMS": "gaia", "GAIA_RETENTION_TYPES": "gaia details=1m succeeded=2m"]
        try await Lab.run(report, settings: settings) { lab in
            // As in configs/postgresql/postgresql.conf.
            try await lab.store.pool.script("alter system set autovacuum_naptime = '15s'")
            try await lab.store.pool.script("select pg_reload_conf()")
            try await lab.store.remember(subsystems: ["gaia"])
            _ = try await lab.store.setMode(.fair, of: "gaia")
            try await lab.start(workers: 1)
            var peaks: [[String: Int]] = []
            for phase in 1...3 { peaks.append(try await run(phase, lab)) }
            let held: [String: Int] = try await lab.configuration.withStore("long transaction") { store in
                try await store.pool.withTransaction(isolation: .repeatableRead) { session in
                    try await session.script("set local idle_in_transaction_session_timeout = 0")
                    _ = try await session.execute(Self.sizes)
                    return try await run(4, lab)
                }
            }
            peaks.append(held)
            for phase in 5...8 { peaks.append(try await run(phase, lab)) }
            for (early, late) in [(2, 3), (5, 8)] where seconds >= 300 {
                for (name, bytes) in peaks[late - 1] {
                    // A vacuum can cut off the end of a table, so sizes go up and down.
                    let before = peaks[..<early].compactMap { $0[name] }.max() ?? 0
                    if bytes - before > max(before / 10, 128 << 10) {
                        report.fail(
                            "\(name) has grown from \(before) to \(bytes) bytes between the phases \(early) and \(late)"
                        )
                    }
                }
            }
        }
    }

    /// - Returns: the largest size of each table and index during this phase.
    private func run(_ phase: Int, _ lab: Lab) async throws -> [String: Int] {
        let payload = #"{"steps":1,"lines":2,"note":"\#(String(repeating: "x", count: 500))"}"#
        var kind = JobKind(NoopParameters.type, payload)
        kind.subjects = 1_000
        var peaks: [String: Int] = [:]
        let begin = ContinuousClock.now
        for second in 1...seconds {
            showProgress(second, of: seconds, "s of phase \(phase)")
            try await lab.publish((rate / 2..<rate).map { _ in kind.job(UUID().uuidString, .random(in: 0..<1_000)) })
            try await lab.store.pool.script(
                """
                select gaia.enqueue('\(NoopParameters.type)', '{}', gen_random_uuid()::text, group_name => '\(phase)-\(second)-' || n / 2)
                from generate_series(1, \(rate / 2)) n
                """)
            try await Task.sleep(until: begin + .seconds(second))
            if second % 10 == 0 || second == seconds { peaks.merge(try await sample(lab)) { max($0, $1) } }
        }
        return peaks
    }

    private func sample(_ lab: Lab) async throws -> [String: Int] {
        try lab.checkProcesses()
        // The ledger keeps these hashes for 30 days, whatever the retention is. We let those days pass after a minute.
        try await lab.store.pool.script(
            """
            update gaia.noted_key set noted_at = noted_at - interval '30 days'
            where reason = 'used' and noted_at between now() - interval '1 day' and now() - interval '1 minute'
            """)
        var sizes: [String: Int] = [:]
        var (tables, indexes, backlog) = (0, 0, 0)
        for row in try await lab.store.pool.execute(Self.sizes) {
            let (name, bytes) = (try row.get(0, as: String.self), try row.get(2, as: Int.self))
            sizes[name] = bytes
            if try row.get(1, as: Bool.self) { indexes += bytes } else { tables += bytes }
            if name.hasPrefix("backlog") || name.hasPrefix("lane") { backlog += bytes }
        }
        lab.report.add("all tables", bytes: tables)
        lab.report.add("all indexes", bytes: indexes)
        lab.report.add("backlog with indexes", bytes: backlog)
        lab.report.add("jobs in the ledger", count: try await lab.store.ledgerSize().jobs)
        return sizes
    }
}

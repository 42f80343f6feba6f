import ArgumentParser
import FleetLab
import FleetModel

struct LedgerBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "ledger", abstract: "PostgreSQL's processor time to claim, complete and delete a job.",
        discussion: """
            Claims and completes new no-op jobs with the same calls as a worker. In turns with that, it inserts and updates rows \
            of a table with only a key, a state and a token. Each kind of job has its own database. For plain jobs, it then \
            measures retention and the vacuum after it, with ten times as many jobs. The time is that of the server process of \
            one connection. Commits do not wait for the disk, and autovacuum is off.
            """)

    @Option(help: "The number of jobs in each measurement.")
    var jobs = 1_000
    @Option(parsing: .upToNextOption, help: "The numbers of jobs in a statement.")
    var batches = [1, 10, 250]
    @Option(parsing: .upToNextOption, help: "The kinds of jobs.")
    var kinds = LedgerDriver.Kind.allCases
    @Option(help: "The number of rounds.")
    var rounds = 7
    @OptionGroup var output: OutputOptions

    private enum Table: String, CaseIterable {
        case ledger
        case bare = "bare table"

        var retentionRow: String { "retention, \(rawValue)" }

        func row(_ kind: LedgerDriver.Kind, batch: Int) -> String {
            "\(kind == .plain ? "" : "\(kind), ")batches of \(batch), \(rawValue)"
        }
    }

    func validate() throws {
        try checkCounts(jobs, rounds)
        try check("batches", batches, in: 1...jobs)
    }

    func measure(_ report: Report) async throws {
        report.note(
            "Rows with batches are the time to claim and complete a job. Rows without a kind are for plain jobs.")
        // Autovacuum would do a part of the work in a process that is not measured.
        try await Lab.run(report, databaseSettings: ["autovacuum": "off"]) { lab in
            for kind in LedgerDriver.Kind.allCases where kinds.contains(kind) {
                try await lab.withDatabase("ledger_\(kind)") { lab in
                    let driver = try await LedgerDriver(lab, kind: kind)
                    try await measureClaims(driver, report)
                    guard kind == .plain else { return }
                    try await measureRetention(driver, report)
                    addSums(to: report)
                }
            }
        }
    }

    private func measureClaims(_ driver: LedgerDriver, _ report: Report) async throws {
        let cases = batches.flatMap { batch in Table.allCases.map { (table: $0, batch: batch) } }
        try await inTurns(cases, rounds: rounds) { one, keys in
            // The first batch is not measured, because the server may have to plan its statements.
            try await finish(0..<one.batch, batch: one.batch, in: one.table, keys: "\(keys)warm-", driver)
            let count = jobs / one.batch * one.batch
            let time = try await driver.microseconds {
                try await finish(0..<count, batch: one.batch, in: one.table, keys: keys, driver)
            }
            report.add(one.table.row(driver.kind, batch: one.batch), time / Double(count), "µs/job")
        }
        for batch in batches {
            report.addRatio(Table.ledger.row(driver.kind, batch: batch), to: Table.bare.row(driver.kind, batch: batch))
        }
    }

    private func measureRetention(_ driver: LedgerDriver, _ report: Report) async throws {
        // Each round must find only its own jobs.
        _ = try await driver.deleteJobs()
        try await driver.emptyBareTable()
        // A vacuum takes some time even for an empty table. With many jobs, that counts for little.
        let count = jobs * 10
        try await inTurns(Table.allCases, rounds: rounds) { table, turn in
            let keys = "old-\(turn)"
            switch table {
            case .ledger: try await finish(0..<count, batch: 250, in: table, keys: keys, driver)
            case .bare: try await driver.addOldRows(0..<count, keys: keys)
            }
            var deleted = 0
            let time = try await driver.microseconds {
                deleted = try await table == .bare ? driver.deleteRows(0..<count, keys: keys) : driver.deleteJobs()
            }
            guard deleted == count else { throw failure("\(deleted) of \(count) jobs were deleted") }
            report.add(table.retentionRow, time / Double(count), "µs/job")
        }
        report.addRatio(Table.ledger.retentionRow, to: Table.bare.retentionRow)
    }

    private func addSums(to report: Report) {
        func values(_ name: String) -> [Double] { report.contents.rows.first { $0.name == name }?.values ?? [] }
        for batch in batches {
            func sumRow(_ table: Table) -> String { "\(table.row(.plain, batch: batch)), with retention" }
            for table in Table.allCases {
                let sums = zip(values(table.row(.plain, batch: batch)), values(table.retentionRow)).map { $0 + $1 }
                report.add(sumRow(table), sums, "µs/job")
            }
            report.addRatio(sumRow(.ledger), to: sumRow(.bare))
        }
    }

    private func finish(
        _ numbers: Range<Int>, batch: Int, in table: Table, keys: String, _ driver: LedgerDriver
    ) async throws {
        for part in numbers.parts(of: batch) {
            switch table {
            case .ledger: try await driver.finishJobs(part, keys: keys)
            case .bare: try await driver.finishRows(part, keys: keys)
            }
        }
    }
}

import ArgumentParser
import FleetHost
import FleetLab
import FleetModel
import FleetOperator
import FleetStore

struct WorkflowBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "workflow",
        abstract: "How long a job that waits for many others takes to start, and what waiting jobs cost the others.",
        discussion: """
            For each number of upstream jobs, it enqueues a final job, runs the no-op jobs that it waits for, and measures from \
            their last result until the final job has succeeded. Then it enqueues a second final job. The leader must now find \
            all dependencies met at once, which is its worst case. At last two workers run plain jobs in turns: while no job \
            waits, and while one waits for jobs that never come. Each turn also times a chain of ten jobs, from the enqueue until \
            the last has succeeded.
            """)

    @Option(parsing: .upToNextOption, help: "The numbers of upstream jobs.")
    var upstreams = [1_000, 10_000, 25_000, 50_000, 100_000]
    @Option(help: "The number of plain jobs in each turn.")
    var jobs = 50_000
    @Option(help: "The number of rounds of plain jobs.")
    var rounds = 3
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(jobs, rounds)
        try check("upstreams", upstreams, in: 1...Upstream.countMax)
    }

    func measure(_ report: Report) async throws {
        try await Lab.run(report, settings: Lab.manySlots) { lab in
            try await lab.start(workers: 2)
            for (index, count) in upstreams.enumerated() { try await release(count, keys: "upstream-\(index)-", lab) }
            let open = upstreams.max() ?? 1
            try await inTurns([false, true], rounds: rounds) { isWaiting, keys in
                if isWaiting { try await enqueue("idle-\(keys)", after: "never-", open, lab) }
                let rate = try await lab.run(Load(count: jobs, keys: keys)).jobsPerSecond
                report.add("plain jobs, \(Terminal.grouped(isWaiting ? open : 0)) open dependencies", rate, "jobs/s")
                report.add(
                    "a chain of ten jobs, \(Terminal.grouped(isWaiting ? open : 0)) open dependencies",
                    try await chain(keys, lab), "ms")
                guard isWaiting else { return }
                _ = try await lab.store.cancel(JobIdentity(subsystem: "gaia", key: "idle-\(keys)"), reason: "done")
                try await lab.wait(for: "the dependencies to be closed") { try await !lab.store.hasOpenDependencies() }
            }
        }
    }

    private func release(_ count: Int, keys: String, _ lab: Lab) async throws {
        func seconds(untilSuccessOf key: String) async throws -> Double {
            try await lab.wait(forJob: key, every: .milliseconds(10)) { $0.state == "succeeded" }.inSeconds
        }
        let (report, name) = (lab.report, "\(Terminal.grouped(count)) upstream jobs")
        let enqueueing = try await ContinuousClock().measure {
            try await enqueue("first-\(keys)", after: keys, count, lab)
        }
        report.add("\(name): enqueue", enqueueing.inSeconds, "s")
        try await lab.run(Load(count: count, keys: keys))
        report.add("\(name): after the last", try await seconds(untilSuccessOf: "first-\(keys)"), "s")
        try await enqueue("second-\(keys)", after: keys, count, lab)
        let release = try await seconds(untilSuccessOf: "second-\(keys)")
        report.add("\(name): all at once", release, "s")
        report.add("\(name): for each", release * 1e6 / Double(count), "µs")
    }

    /// - Returns: the median of nine chains, in milliseconds.
    private func chain(_ keys: String, _ lab: Lab) async throws -> Double {
        var times: [Double] = []
        for round in 0..<9 {
            let prefix = "chain-\(keys)\(round)-"
            let requests = (0..<10).map { link in
                JobDocument(
                    job: Job(type: NoopParameters.type, key: "\(prefix)\(link)", payload: Array("{}".utf8)),
                    payload: "{}", delay: .zero,
                    after: link == 0 ? [] : [Upstream("gaia/\(prefix)\(link - 1)")])
            }
            let time = try await ContinuousClock().measure {
                _ = try await lab.store.schedule(requests)
                _ = try await lab.wait(forJob: "\(prefix)9") { $0.state == "succeeded" }
            }
            times.append(time.inSeconds * 1_000)
        }
        return times.sorted()[4]
    }

    /// Enqueues a job that waits for jobs with numbered keys.
    private func enqueue(_ key: String, after keys: String, _ count: Int, _ lab: Lab) async throws {
        let request = JobDocument(
            job: Job(type: NoopParameters.type, key: key, payload: Array("{}".utf8)), payload: "{}", delay: .zero,
            after: (0..<count).map { Upstream("gaia/\(keys)\($0)") })
        _ = try await lab.store.schedule([request])
    }
}

import AMQPClient
import ArgumentParser
import CurlClient
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStore
import GAIAFleetClient

struct EnqueueBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "enqueue", abstract: "Jobs enqueued per second, by each way to enqueue them.",
        discussion: """
            A dispatcher and gaia web run, but no worker. The time ends with the last confirm or answer. For SQL it ends when \
            the dispatcher has published all jobs.
            """)

    private enum Way: String, CaseIterable {
        case client = "client library, confirmed"
        case request = "requests to the dispatcher, AMQP"
        case http = "requests to gaia web, HTTP"
        case sql = "gaia.enqueue() in SQL, relayed"
    }

    @Option(help: "The number of jobs for each way.")
    var jobs = 200_000
    @Option(help: "The number of jobs in one call, request or transaction.")
    var batch = 250
    @Option(help: "The number of calls, requests or transactions at once.")
    var lanes = 4
    @Option(help: "The number of rounds.")
    var rounds = 3
    @OptionGroup var output: OutputOptions

    func validate() throws {
        try checkCounts(jobs, lanes, rounds)
        // The limit of an HTTP request.
        try check("batch", [batch], in: 1...1_000)
    }

    func measure(_ report: Report) async throws {
        // No worker runs the jobs.
        try await Lab.run(report, settings: ["GAIA_HTTP_UNFINISHED_JOBS": "100000000"]) { lab in
            try await lab.start(workers: 0)
            try await lab.withWeb(connections: lanes) { web in
                try await inTurns(Way.allCases, rounds: rounds) { way, keys in
                    try await AMQPSession.withConnection(lab.amqp) { try await $0.purge(Lab.noopQueue) }
                    report.add(way.rawValue, Double(jobs) / (try await seconds(way, keys, lab, web)), "jobs/s")
                }
            }
        }
    }

    private func seconds(_ way: Way, _ keys: String, _ lab: Lab, _ web: WebClient) async throws -> Double {
        switch way {
        case .client: return try await lab.publish(Load(count: jobs, keys: keys), batch: batch, lanes: lanes)
        case .request:
            let logger = lab.configuration.logger.quiet(below: .error)
            let transport = BrokerTransport(lab.amqp, timeout: .seconds(60), logger: logger)
            return try await transport.use {
                try await inLanes(jobs, batch: batch, lanes: lanes) { numbers in
                    let reports = try await transport.request(
                        numbers.map { JobDocument(job: JobKind.noop.job(keys, $0), payload: "{}", delay: nil) },
                        within: .seconds(60))
                    if let open = reports.first(where: { !$0.isSafe }) {
                        throw failure("a job was not enqueued: \(open.message ?? open.status.rawValue)")
                    }
                }
            }
        case .http:
            return try await inLanes(jobs, batch: batch, lanes: lanes) { numbers in
                let jobs = numbers.map { #"{"type":"\#(NoopParameters.type)","key":"\#(keys)\#($0)","payload":{}}"# }
                let body = #"{"jobs":[\#(jobs.joined(separator: ","))]}"#
                try await web.send("POST", "/v1/jobs", Array(body.utf8), expecting: [202])
            }
        case .sql:
            return try await lab.configuration.withStore("gaia bench", connections: lanes) { store in
                let begin = ContinuousClock.now
                _ = try await inLanes(jobs, batch: batch, lanes: lanes) { try await store.enqueueNoops(keys: keys, $0) }
                try await AMQPSession.withConnection(lab.amqp) { session in
                    try await lab.wait(for: jobs, "jobs published", every: .milliseconds(20)) {
                        try await session.waitingNoops()
                    }
                }
                return begin.secondsAgo
            }
        }
    }
}

import AMQPClient
import ArgumentParser
import CurlClient
import FleetBroker
import GAIAFleetClient
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import Foundation

extension BenchCommand {
    /// `./gaia bench enqueue`
    struct Enqueue: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Jobs enqueued per second, by each way to enqueue them.",
            discussion: """
                Starts private servers, a dispatcher and gaia web, but no worker. Enqueues jobs in four ways: with the client \
                library and confirms, with AMQP requests to the dispatcher, with HTTP requests to gaia web, and with \
                gaia.enqueue() in SQL. The time ends with the last confirm or answer. For SQL it ends when the dispatcher has \
                published all jobs.
                """)

        @Option(name: .long, help: "The number of jobs for each way.")
        var jobs = 200_000
        @Option(name: .long, help: "The number of jobs in one call, request or transaction.")
        var batch = 250
        @Option(name: .long, help: "The number of calls, requests or transactions at once.")
        var lanes = 4
        @Option(name: .long, help: "The number of rounds.")
        var rounds = 3
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(jobs, batch, lanes, rounds)
            if batch > 1_000 { throw ValidationError("--batch must be at most 1000, the limit of an HTTP request") }
        }

        func run() async throws {
            try await output.run(title: "jobs enqueued per second") {
                let token = (0..<4).map { _ in String(UInt64.random(in: 0 ... .max), radix: 36) }.joined()
                let settings = ["GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": token]
                return try await withBenchStack(settings: settings) { loaded, fleet, stack in
                    let rates = try await loaded.withStore("gaia bench") { store in
                        try await store.migrate()
                        try fleet.start("dispatcher", name: "dispatcher")
                        try await fleet.awaitReady(store, workers: 0, within: .seconds(60))
                        let http = HTTPEnqueuer(address: try await fleet.startWeb(), token: token, lanes: lanes)
                        var rates: [String: [Double]] = [:]
                        for round in 1...rounds {
                            for way in Way.allCases {
                                Progress.shared.show("round \(round) of \(rounds): \(way.rawValue) …")
                                try await purge(loaded)
                                let keys = "\(way)-\(round)-"
                                let rate = try await measure(way, keys, loaded, http)
                                rates[way.rawValue, default: []].append(rate)
                            }
                        }
                        await http.curl.close()
                        try await fleet.stop()
                        return rates
                    }
                    return (
                        try await Machine.here(stack, loaded),
                        EnqueueFigures(jobs: jobs, batch: batch, lanes: lanes, rates: rates)
                    )
                }
            }
        }

        /// Empties the queue before each measurement.
        private func purge(_ loaded: FleetConfiguration) async throws {
            try await AMQPSession.withConnection(try loaded.amqp("gaia bench")) {
                try await $0.purge(FleetBroker.jobsQueue(NoopParameters.type.subsystem))
            }
        }

        /// - Returns: jobs per second.
        private func measure(
            _ way: Way, _ keys: String, _ loaded: FleetConfiguration, _ http: HTTPEnqueuer
        ) async throws -> Double {
            switch way {
            case .client:
                let run = BenchRun(loaded, jobs: jobs, keyPrefix: keys)
                return Double(jobs) / (try await run.publishAll(batch: batch, lanes: lanes))
            case .request:
                return try await EnqueueSession.open(loaded, timeout: .seconds(60)).use { session in
                    try await rate { range in
                        let reports = try await session.withFreshDeadline.request(
                            range.map { JobDocument(noop: "\(keys)\($0)") })
                        if let open = reports.first(where: { !$0.isSafe }) {
                            throw ProcessFailure(.workFailed, "a job was not enqueued: \(open.message ?? open.status)")
                        }
                    }
                }
            case .http: return try await rate { try await http.enqueue(keys: keys, $0) }
            case .sql:
                return try await loaded.withStore("gaia bench", connections: lanes) { store in
                    let begin = ContinuousClock.now
                    try await batches { range in try await store.enqueueNoops(keys: keys, range) }
                    let queue = FleetBroker.jobsQueue(NoopParameters.type.subsystem)
                    try await AMQPSession.withConnection(try loaded.amqp("gaia bench")) { session in
                        // Nothing announces when the dispatcher has published all jobs, so poll the queue.
                        while try await session.queueStatus(queue)?.messages ?? 0 < jobs {
                            guard ContinuousClock.now - begin < .seconds(600) else {
                                throw ProcessFailure(
                                    .workFailed, "the dispatcher did not publish all jobs within 10 minutes")
                            }
                            try await Task.sleep(for: .milliseconds(20))
                        }
                    }
                    return Double(jobs) / (ContinuousClock.now - begin).inSeconds
                }
            }
        }

        private func rate(_ body: @escaping @Sendable (Range<Int>) async throws -> Void) async throws -> Double {
            let begin = ContinuousClock.now
            try await batches(body)
            return Double(jobs) / (ContinuousClock.now - begin).inSeconds
        }

        private func batches(_ body: @escaping @Sendable (Range<Int>) async throws -> Void) async throws {
            try await withThrowingTaskGroup(of: Void.self) { [jobs, batch, lanes] group in
                for lane in 0..<lanes {
                    group.addTask {
                        for start in stride(from: lane * batch, to: jobs, by: lanes * batch) {
                            try await body(start..<min(start + batch, jobs))
                        }
                    }
                }
                for try await _ in group {}
            }
        }
    }
}

private enum Way: String, CaseIterable {
    case client = "client library, confirmed"
    case request = "requests to the dispatcher, AMQP"
    case http = "requests to gaia web, HTTP"
    case sql = "gaia.enqueue() in SQL, relayed"
}

/// Enqueues jobs over HTTP, many in one request.
private struct HTTPEnqueuer: Sendable {
    let address, token: String
    let curl: CurlMulti

    init(address: String, token: String, lanes: Int) {
        self.address = address
        self.token = token
        curl = CurlMulti(maxConnections: lanes, maxConnectionsPerHost: lanes, maxInFlight: lanes)
    }

    func enqueue(keys: String, _ range: Range<Int>) async throws {
        let jobs = range.map { #"{"type":"\#(NoopParameters.type)","key":"\#(keys)\#($0)","payload":{}}"# }
        let answer = try await curl.perform(
            CurlRequest(
                method: "POST", url: "http://\(address)/v1/jobs",
                headers: [("authorization", "Bearer \(token)"), ("content-type", "application/json")],
                body: Array(#"{"jobs":[\#(jobs.joined(separator: ","))]}"#.utf8)))
        guard answer.status == 202 else {
            throw ProcessFailure(.workFailed, "jobs were not enqueued: \(String(decoding: answer.body, as: UTF8.self))")
        }
    }
}

extension JobDocument {
    fileprivate init(noop key: String) {
        self.init(job: Job(type: NoopParameters.type, key: key, payload: Array("{}".utf8)), payload: "{}", delay: nil)
    }
}

/// The results of `./gaia bench enqueue`.
private struct EnqueueFigures: BenchFigures {
    let jobs, batch, lanes: Int
    /// Jobs per second of each round.
    let rates: [String: [Double]]

    private func rates(_ way: Way) -> [Double] { rates[way.rawValue] ?? [] }

    var text: PrintableText {
        Terminal.table(
            ["way", "slowest", "median jobs/s", "fastest"],
            Way.allCases.map { way in
                [way.rawValue] + spanCells(rates(way))
            })
            + "\n\(Terminal.grouped(jobs)) jobs in each measurement, \(batch) in a call, \(lanes) calls at once. Quorum queue, "
            + "persistent messages, synchronous commits."
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        [
            Plot.Panel(
                title: "jobs enqueued per second",
                curves: Way.allCases.map { way in
                    Plot.Curve(name: way.rawValue, rounds: rates(way))
                })
        ]
    }
}

import ArgumentParser
import CurlClient
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import Synchronization

extension BenchCommand {
    /// `./gaia bench gateway`
    struct Gateway: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Latency, throughput, memory and failures of the gateway.",
            discussion: """
                Starts private servers, gaia web, and gaia gateway with an HAProxy beside it. Three nginx are registered over \
                HTTP. wrk sends requests without TLS, with an API key that has a rate and a quota. The phases are:

                latency: a steady rate, in turns directly and through the gateway.
                throughput: in turns through the gateway and two hand-written configurations of HAProxy.
                connections: each sends a request every 6 s.
                kill: an instance is frozen until it has open requests, and then killed.
                restart: each instance is drained and restarted. The controller is restarted after SIGTERM and after SIGKILL.

                Exits with status 1 if a request failed.
                """)

        @Option(name: .long, help: "Requests per second for latency, kill and restart.")
        var rate = 1_000
        @Option(name: .long, help: "The number of rounds for latency and throughput.")
        var rounds = 12
        @Option(name: .long, help: "The length of a turn in a round.")
        var seconds = 1
        @Option(name: .long, help: "The number of connections to hold.")
        var connections = 9_000
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(rate, rounds, seconds, connections)
            // One address has about 28,000 ports for outgoing connections.
            if connections > 25_000 { throw ValidationError("--connections must be at most 25000") }
        }

        func run() async throws {
            raiseDescriptorLimit()
            let failed = Mutex(0)
            try await output.run(title: "the gateway") {
                try await withBenchStack { loaded, _, stack in
                    let figures = try await GatewayRun(self, stack).measure(loaded)
                    failed.withLock { $0 = figures.phases.values.reduce(0) { $0 + $1.failed } }
                    return (try await Machine.here(stack, loaded), figures)
                }
            }
            if failed.withLock({ $0 > 0 }) { throw ExitCode.failure }
        }
    }
}

private final class GatewayRun {
    private let options: BenchCommand.Gateway
    private let directory: String
    private let fleet: Fleet
    private let curl = CurlMulti()
    private let token = AccessSecret.random(), key = AccessSecret.random(prefix: APIKey.prefix)
    private let ports: [String: UInt16]
    /// HAProxy and nginx.
    private var servers: [String: ChildProcess] = [:]
    private var web = ""
    private var figures = GatewayFigures()

    private static let instances = ["a", "b", "c"]
    static let proxies = ["bare", "keyed", "gateway"]

    init(_ options: BenchCommand.Gateway, _ stack: Stack) throws {
        (self.options, directory) = (options, "\(stack.directory)/logs")
        let names = ["gateway", "stats", "bare", "keyed"] + Self.instances
        var free = try Ports(count: names.count)
        let numbers = free.numbers
        free.release()
        ports = Dictionary(uniqueKeysWithValues: zip(names, numbers))
        let settings = [
            "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": token, "GAIA_REGISTRY_ALLOW": "127.0.0.1",
            "GAIA_GATEWAY_LISTEN": "127.0.0.1:\(numbers[0])", "GAIA_GATEWAY_STATS_LISTEN": "127.0.0.1:\(numbers[1])",
            "GAIA_GATEWAY_DIRECTORY": "\(directory)/gateway", "GAIA_GATEWAY_SOCKET": "\(directory)/master.sock",
            "GAIA_GATEWAY_CONNECTIONS": "\(options.connections + 500)",
        ]
        fleet = try Fleet(environment: stack.environment.merging(settings) { $1 }, logs: directory)
    }

    func measure(_ loaded: FleetConfiguration) async throws -> GatewayFigures {
        let result: Result<Void, any Error>
        do { result = .success(try await runPhases(loaded)) } catch { result = .failure(error) }
        await curl.close()
        try await fleet.stop()
        for server in servers.values { try await server.stop() }
        try result.get()
        return figures
    }

    private func runPhases(_ loaded: FleetConfiguration) async throws {
        try await loaded.withStore("gaia bench") { [key] store in
            try await store.migrate()
            try await store.putKey(
                hash: AccessSecret.hash(key), principal: "bench", ratePerSecond: 1_000_000, quotaPerDay: 1_000_000_000)
            try await store.putRoute(GatewayRoute(prefix: "/api/chat", target: .service("chat")))
        }
        web = try await fleet.startWeb()
        for name in Self.instances { try await startInstance(name) }
        try await startGateway()
        try await latency()
        try await throughput()
        try await hold()
        try await kill()
        try await restart()
    }

    // MARK: Phases

    private func latency() async throws {
        var times: [String: [Duration]] = [:]
        var (requests, seconds) = (0, 0.0)
        for round in 1...options.rounds {
            Progress.shared.show("latency, round \(round) of \(options.rounds)")
            for name in ["a", "gateway"] {
                let outcome = try await load(name, rate: options.rate).run(seconds: options.seconds)
                count(outcome, as: "latency")
                times[name, default: []] += outcome.microseconds.map { Duration.microseconds($0) }
                requests += outcome.requests
                seconds += outcome.seconds
            }
        }
        (figures.direct, figures.proxied) = (Spread(times["a"] ?? []), Spread(times["gateway"] ?? []))
        figures.rate = Double(requests) / seconds
    }

    private func throughput() async throws {
        try await startPlain("bare", rules: "")
        try await startPlain("keyed", rules: keyRules())
        for round in 1...options.rounds {
            Progress.shared.show("throughput, round \(round) of \(options.rounds)")
            for turn in Self.proxies.indices {
                let name = Self.proxies[(round + turn) % Self.proxies.count]
                let processes = try await processIDs(of: name)
                let before = processes.compactMap(Fleet.processorSeconds(ofProcess:)).reduce(0, +)
                let outcome = try await load(name, rate: 0).run(seconds: options.seconds)
                let used = processes.compactMap(Fleet.processorSeconds(ofProcess:)).reduce(0, +) - before
                count(outcome, as: "throughput")
                figures.rates[name, default: []].append(Double(outcome.requests) / outcome.seconds)
                figures.processorMicroseconds[name, default: []].append(used * 1e6 / Double(outcome.requests))
            }
        }
    }

    private func hold() async throws {
        var load = load("gateway", rate: max(options.connections / 6, 1))
        load.connections = options.connections
        let processes = try await processIDs(of: "gateway")
        let goal = try await statistic("req_tot") + options.connections
        let outcome = try await load.run {
            try await until("\(options.connections) connections with requests") {
                let (open, requests) = try await (statistic("scur"), statistic("req_tot"))
                figures.connections = open
                figures.proxyBytes = max(
                    figures.proxyBytes, processes.compactMap(Fleet.residentBytes(ofProcess:)).reduce(0, +))
                figures.controllerBytes = max(figures.controllerBytes, fleet.residentBytes(of: "controller") ?? 0)
                return open >= options.connections && requests >= goal
            }
        }
        count(outcome, as: "connections")
    }

    private func kill() async throws {
        let outcome = try await load("gateway", rate: options.rate).run {
            try await awaitRequests(options.rate)
            // nginx responds at once, so otherwise it would rarely have a request when it dies.
            try await servers["a"]?.pause()
            try await until("open requests") {
                figures.interrupted = try await statistic("scur", of: "a")
                return figures.interrupted >= 5
            }
            try servers["a"]?.signal(SIGKILL)
            figures.ejectionSeconds = try await until("the ejection") {
                try await statistics(of: "a")["status"]?.hasPrefix("DOWN") == true
            }
            try await awaitRequests(options.rate)
        }
        count(outcome, as: "kill, GET")
        try await startInstance("a")
    }

    private func restart() async throws {
        let gets = load("gateway", rate: max(options.rate / 2, 1))
        var posts = gets
        posts.method = "POST"
        let outcome = try await gets.run { count(try await posts.run(during: restartAll), as: "restart, POST") }
        count(outcome, as: "restart, GET")
    }

    private func restartAll() async throws {
        try await awaitRequests(5, at: "a")
        for name in Self.instances {
            try await register(name, state: "draining")
            let seconds = try await until("\(name) to drain") {
                let row = try await statistics(of: name)
                return row["uweight"] == "0" && row["scur"] == "0"
            }
            figures.drainSeconds = max(figures.drainSeconds, seconds)
            try await servers[name]?.stop()
            try await startInstance(name)
            try await awaitRequests(5, at: name)
            // After each new controller, the next instance shows that it works.
            if name == Self.instances.last { break }
            if name == "a" { try await fleet.stop(["controller"]) } else { try await fleet.killAndWait("controller") }
            try await awaitRequests(options.rate / 2)
            try FileManager.default.removeItem(atPath: fleet.logFile(of: "controller"))
            try fleet.start("gateway", name: "controller")
            try await fleet.awaitOutput(of: ["controller"], containing: "controller serves")
        }
    }

    // MARK: Servers

    private func address(_ name: String) -> String { "127.0.0.1:\(ports[name] ?? 0)" }

    private func write(_ name: String, _ text: String) throws -> String {
        try (text + "\n").write(toFile: "\(directory)/\(name)", atomically: false, encoding: .utf8)
        return "\(directory)/\(name)"
    }

    private func start(_ name: String, _ program: String, _ arguments: [String]) async throws {
        let log = fleet.logFile(of: name)
        let server = try ChildProcess.start(
            executable: "/usr/sbin/\(program)", arguments: arguments, output: .file(log))
        servers[name] = server
        try await until("\(program) to listen") {
            guard server.isRunning else {
                throw ProcessFailure(
                    .workFailed, "\(program) ended: \(try String(contentsOfFile: log, encoding: .utf8))")
            }
            let probe = CurlRequest(url: "http://\(address(name))/", headers: [("Connection", "close")])
            return (try? await curl.perform(probe)) != nil
        }
    }

    private func startGateway() async throws {
        try fleet.start("gateway", name: "controller")
        let file = "\(directory)/gateway/haproxy.cfg"
        try await until("gaia gateway to write its files") { FileManager.default.fileExists(atPath: file) }
        try await start("gateway", "haproxy", ["-W", "-S", "\(directory)/master.sock", "-f", file])
        try await fleet.awaitOutput(of: ["controller"], containing: "controller serves")
    }

    private func startInstance(_ name: String) async throws {
        let text = """
            daemon off; master_process off; pid \(name).pid; error_log stderr;
            events { worker_connections 10000; }
            http {
                access_log off; keepalive_requests 1000000000;
                client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
                server { listen \(address(name)) backlog=4096; return 200 "hello"; }
            }
            """
        try await start(name, "nginx", ["-p", directory, "-c", write("\(name).conf", text)])
        try await register(name, state: "up")
    }

    /// No dispatcher runs, so the lease needs no heartbeats.
    private func register(_ name: String, state: String) async throws {
        let body = #"{"address":"127.0.0.1","port":\#(ports[name] ?? 0),"state":"\#(state)","ttl_ms":300000}"#
        let response = try await curl.perform(
            CurlRequest(
                method: "PUT", url: "http://\(web)/v1/services/chat/\(name)",
                headers: [("Authorization", "Bearer \(token)"), ("Content-Type", "application/json")],
                body: Array(body.utf8)))
        guard response.status == 200 else {
            throw ProcessFailure(
                .workFailed, "cannot register \(name): \(String(decoding: response.body, as: UTF8.self))")
        }
    }

    private func startPlain(_ name: String, rules: String) async throws {
        let text = """
            global
                maxconn 1000
            listen plain
                bind \(address(name))
                mode http
                timeout connect 1s
                timeout client 60s
                timeout server 60s
                balance random(2)
                http-reuse always
            \(Self.instances.map { "server \($0) \(address($0)) check" }.joined(separator: "\n"))
            \(rules)
            """
        try await start(name, "haproxy", ["-W", "-f", write("\(name).cfg", text)])
    }

    /// What you would write by hand for one route with keys, limits and a log.
    private func keyRules() throws -> String {
        let keys = try write("keys.map", "\(AccessSecret.hash(key).uppercased()) bench")
        return """
            log stdout format raw local0
            option httplog
            option forwardfor
            stick-table type string size 1k expire 1d store http_req_rate(1s),http_req_cnt
            http-request deny deny_status 404 unless { path_beg /api/chat }
            http-request set-var(txn.principal) http_auth_bearer,sha2(256),hex,map_str(\(keys))
            http-request deny deny_status 401 unless { var(txn.principal) -m found }
            http-request track-sc0 var(txn.principal)
            http-request deny deny_status 429 if { sc0_http_req_rate gt 1000000 } || { sc0_http_req_cnt gt 1000000000 }
            http-request del-header authorization
            http-request set-header x-principal %[var(txn.principal)]
            """
    }

    // MARK: Measuring

    private func load(_ name: String, rate: Int) -> HTTPLoad {
        HTTPLoad(url: "http://\(address(name))/api/chat", key: key, directory: directory, rate: rate)
    }

    private func count(_ outcome: HTTPLoad.Outcome, as phase: String) {
        figures.phases[phase, default: .init()].requests += outcome.requests
        figures.phases[phase, default: .init()].failed += outcome.failed
    }

    /// HAProxy's master and its workers.
    private func processIDs(of name: String) async throws -> [pid_t] {
        guard let master = servers[name]?.processID else { return [] }
        let search = try ChildProcess.start(executable: "pgrep", arguments: ["-P", "\(master)"], output: .capture)
        guard await search.exitStatus().isSuccess else { throw ProcessFailure(.workFailed, "HAProxy has no worker") }
        return [master] + search.standardOutput.split(separator: "\n").compactMap { pid_t($0) }
    }

    /// The row of an instance on HAProxy's statistics page, or that of the frontend.
    private func statistics(of instance: String?) async throws -> [Substring: Substring] {
        let page = try await curl.perform(CurlRequest(url: "http://\(address("stats"))/;csv"))
        let lines = String(decoding: page.body, as: UTF8.self).split(separator: "\n")
        let start = instance.map { "chat,\($0):" } ?? "gateway,FRONTEND,"
        guard let row = lines.first(where: { $0.hasPrefix(start) }) else {
            throw ProcessFailure(.workFailed, "HAProxy's statistics have no row \(start)")
        }
        let cells = [lines[0], row].map { $0.split(separator: ",", omittingEmptySubsequences: false) }
        return Dictionary(zip(cells[0], cells[1])) { first, _ in first }
    }

    private func statistic(_ column: Substring, of instance: String? = nil) async throws -> Int {
        try await statistics(of: instance)[column].flatMap { Int($0) } ?? 0
    }

    private func awaitRequests(_ count: Int, at instance: String? = nil) async throws {
        let goal = try await statistic("hrsp_2xx", of: instance) + count
        try await until("requests at \(instance ?? "the gateway")") {
            try await statistic("hrsp_2xx", of: instance) >= goal
        }
    }

    /// Returns the seconds that it waited.
    @discardableResult
    private func until(_ what: String, _ isDone: () async throws -> Bool) async throws -> Double {
        Progress.shared.show("waiting for \(what)")
        let start = ContinuousClock.now
        while try await !isDone() {
            guard .now < start + benchStall else {
                throw ProcessFailure(.workFailed, "waited \(benchStall) for \(what)")
            }
            try await Task.sleep(for: .milliseconds(25))
        }
        return (ContinuousClock.now - start).inSeconds
    }
}

private struct GatewayFigures: BenchFigures {
    struct Phase: Encodable { var requests = 0, failed = 0 }

    var phases: [String: Phase] = [:]
    var direct = Spread([]), proxied = Spread([])
    /// The requests per second that the phase latency reached.
    var rate = 0.0
    /// By proxy, for each round: requests per second, and HAProxy's processor time for one.
    var rates: [String: [Double]] = [:], processorMicroseconds: [String: [Double]] = [:]
    var connections = 0, proxyBytes = 0, controllerBytes = 0
    /// The open requests of the instance that was killed.
    var interrupted = 0
    var ejectionSeconds = 0.0, drainSeconds = 0.0

    var text: PrintableText {
        func times(_ name: String, _ values: Double...) -> [String] {
            [name] + values.map { String(format: "%.2f ms", $0) }
        }
        let latency = [
            times("direct", direct.p50, direct.p99), times("gateway", proxied.p50, proxied.p99),
            times("added", proxied.p50 - direct.p50, proxied.p99 - direct.p99),
        ]
        let throughput = GatewayRun.proxies.map { name -> [String] in
            let own = rates[name] ?? []
            let share = median(zip(rates["gateway"] ?? [], own).map { $0 / $1 })
            let cost = String(format: "%.0f µs", median(processorMicroseconds[name] ?? []))
            return [name] + spanCells(own) + [cost, String(format: "%.0f %%", share * 100)]
        }
        let rest: [[String]] = [
            ["connections held", Terminal.grouped(connections)], ["memory of HAProxy", Terminal.megabytes(proxyBytes)],
            ["memory with the controller", Terminal.megabytes(proxyBytes + controllerBytes)],
            ["open requests of the killed instance", "\(interrupted)"],
            ["from SIGKILL until out of balancing", String(format: "%.2f s", ejectionSeconds)],
            ["longest drain", String(format: "%.2f s", drainSeconds)],
        ]
        let counts = phases.sorted { $0.key < $1.key }.map {
            [$0, Terminal.grouped($1.requests), Terminal.grouped($1.failed)]
        }
        return """
            \(Terminal.table(["at \(Terminal.grouped(Int(rate))) requests/s", "p50", "p99"], latency))

            \(Terminal.table(["requests/s", "slowest", "median", "fastest", "cpu/request", "gateway reaches"], throughput))
            bare: HAProxy only balances. keyed: it also checks a hashed key, a rate and a quota, and logs.
            cpu/request: of HAProxy. gateway reaches: the median of the rounds' ratios.

            \(Terminal.table(["what", "measured"], rest))

            \(Terminal.table(["phase", "requests", "failed"], counts))
            """
    }

    var axis: String { "round" }
    var panels: [Plot.Panel] {
        let curves = GatewayRun.proxies.map { Plot.Curve(name: $0, rounds: rates[$0] ?? []) }
        return [Plot.Panel(title: "requests per second", curves: curves)]
    }
}

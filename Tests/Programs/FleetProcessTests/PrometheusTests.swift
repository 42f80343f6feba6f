import FeatureTestKit
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import GatewayFeature
import TestSupport
import Testing

@Suite("Prometheus", .wholeProduct, .timeLimit(.minutes(30)))
struct PrometheusTests {
    private static let root = URL(filePath: packageRoot)
    private static let rules = root.appendingPathComponent("configs/prometheus/alerts.yml")

    private static let ruleTests = "\(packageRoot)/configs/prometheus/alerts-test.yml"

    @Test("The configuration and the alert rules are valid, and each alert fires when it should and not before")
    func rules() async throws {
        for arguments in [
            ["check", "config", "\(packageRoot)/configs/prometheus.yml"],
            ["check", "rules", Self.rules.path],
            ["test", "rules", "\(packageRoot)/configs/prometheus/autoscaling-test.yml", Self.ruleTests],
        ] {
            let run = try await Program.run("promtool", arguments, within: testTimeout * 2)
            #expect(run.status == .exited(0), "\(run.output)")
        }
    }

    @Test("Each alert has a test, a duration, a severity, a description, and a section in the docs")
    func documented() throws {
        let rules = try String(contentsOf: Self.rules, encoding: .utf8).split(separator: "      - alert: ").dropFirst()
        let docs = try String(
            contentsOf: Self.root.appendingPathComponent("docs/how-to/monitoring.md"), encoding: .utf8)
        let tests = try String(contentsOfFile: Self.ruleTests, encoding: .utf8)
        #expect(rules.count >= 40)
        #expect(docs.components(separatedBy: "\n### Gaia").count == rules.count + 1)
        // These counters start at zero, and rise for as long as their fault lasts. An alert on a single event needs a gauge.
        let counters = try Self.asked().counters.filter { !$0.hasPrefix("haproxy_") }.sorted()
        let expected = [
            "gaia_broker_blocked_seconds_total", "gaia_database_failures_total",
            #"gaia_jobs_total{outcome="succeeded"}"#, #"gaia_usability_events_total{outcome="rejected"}"#,
            "gaia_web_errors_total",
        ]
        #expect(counters == expected)
        for rule in rules {
            let name = String(rule.prefix { !$0.isNewline })
            for word in ["\n        for: ", "{severity: ", " summary: ", " description: "] {
                #expect(rule.contains(word), "\(name) has no \(word)")
            }
            #expect(tests.contains("/how-to/monitoring.md#\(name.lowercased())\"\n"), "\(name)")
            #expect(rule.contains("runbook_url: '{{ or $externalLabels.gaia_docs "), "\(name)")
            #expect(docs.contains("\n### \(name)\n"), "\(name)")
            #expect(tests.components(separatedBy: "alertname: \(name)\n").count >= 3, "\(name)")
        }
    }

    /// A query of a dashboard.
    private struct Query: Sendable {
        let place: String
        let expression: String
        let isStat: Bool

        /// The query as Grafana sends it, for all processes.
        func filled(_ subsystem: String = "api") -> String {
            expression.replacing("$instance", with: ".*").replacing("$__rate_interval", with: "30s")
                .replacing("$subsystem", with: subsystem)
        }
    }

    private static func dashboards() throws -> [(name: String, document: JSONValue)] {
        let directory = root.appendingPathComponent("configs/grafana/dashboards")
        return try FileManager.default.contentsOfDirectory(atPath: directory.path).sorted().map {
            ($0, try JSONValue(Array(try Data(contentsOf: directory.appendingPathComponent($0)))))
        }
    }

    private static func panels(_ document: JSONValue) -> [JSONValue] {
        (document["panels"]?.array ?? []).filter { $0["type"] != .string("row") }
    }

    private static func queries() throws -> [Query] {
        try dashboards().flatMap { name, document in
            panels(document).flatMap { panel in
                (panel["targets"]?.array ?? []).compactMap { target in
                    target["expr"]?.string.map {
                        Query(
                            place: "\(name): \(panel["title"]?.string ?? "")", expression: $0,
                            isStat: panel["type"] == .string("stat"))
                    }
                }
            }
        }
    }

    @Test("The dashboards match their tables, and each panel has a position, a unit and its own queries")
    func dashboards() async throws {
        let check = try await Program.run(
            Self.root.appendingPathComponent("configs/grafana/make-dashboards").path, ["--check"])
        #expect(check.status == .exited(0), "\(check.output)")
        let dashboards = try Self.dashboards()
        #expect(dashboards.count == 7)
        #expect(Set(dashboards.compactMap { $0.document["uid"]?.string }).count == 7)
        #expect(dashboards.map { Self.panels($0.document).count }.reduce(0, +) >= 95)
        for (name, document) in dashboards {
            let variables = document["templating"]?["list"]?.array?.compactMap { $0["name"]?.string }
            #expect(
                variables == ["datasource", "instance"] + (name == "subsystem.json" ? ["subsystem"] : []), "\(name)")
            // All the others.
            #expect(document["links"]?.array?.count == 6, "\(name)")
            let all = document["panels"]?.array ?? []
            #expect(Set(all.compactMap { $0["id"]?.int }).count == all.count, "\(name)")
            var taken: Set<[Int]> = []
            for panel in all {
                let words = "\(name): \(panel["title"]?.string ?? "without a title")"
                let place = panel["gridPos"]
                let (x, y) = (try #require(place?["x"]?.int), try #require(place?["y"]?.int))
                let (width, height) = (try #require(place?["w"]?.int), try #require(place?["h"]?.int))
                #expect(x >= 0 && x + width <= 24, "\(words)")
                for column in x..<x + width {
                    for line in y..<y + height { #expect(taken.insert([column, line]).inserted, "\(words)") }
                }
                if panel["type"] == .string("row") { continue }
                #expect(panel["title"]?.string?.isEmpty == false, "\(words)")
                #expect(panel["fieldConfig"]?["defaults"]?["unit"]?.string?.isEmpty == false, "\(words)")
                let targets = panel["targets"]?.array ?? []
                #expect(!targets.isEmpty && targets.allSatisfy { $0["expr"]?.string?.isEmpty == false }, "\(words)")
                #expect(targets.allSatisfy { $0["datasource"]?["uid"] == .string("${datasource}") }, "\(words)")
                // Over a range, a stat panel would show the last value of a process that is gone.
                let isStat = panel["type"] == .string("stat")
                #expect(
                    targets.allSatisfy { $0["instant"] == .bool(isStat) && $0["range"] == .bool(!isStat) }, "\(words)")
            }
        }
    }

    @Test("The dashboards are valid by Grafana's published schema")
    func schema() async throws {
        let python = try #require(
            ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"],
            "no Python with grafana-foundation-sdk. Run ./gaia test, or set GAIA_TEST_PYTHON")
        let script = URL(fileURLWithPath: #filePath).deletingLastPathComponent()
            .appendingPathComponent("Resources/grafana-schema.py").path
        let directory = Self.root.appendingPathComponent("configs/grafana/dashboards").path
        let files = try FileManager.default.contentsOfDirectory(atPath: directory).sorted().map { "\(directory)/\($0)" }
        #expect(files.count == 7)
        let run = try await Program.run(python, [script] + files)
        #expect(run.status == .exited(0), "\(run.output)")
        // The check detects errors: an unknown field, an invalid enum value, a string instead of a number.
        let wrong = "/tmp/gaia-dashboard-\(UUID().uuidString).json"
        defer { try? FileManager.default.removeItem(atPath: wrong) }
        let text = try String(contentsOfFile: files[0], encoding: .utf8)
        for (right, other, word) in [
            ("\"graphTooltip\"", "\"tooltipGraph\"", "tooltipGraph"),
            ("\"dashed\"", "\"dotted\"", "thresholdsStyle.mode"),
            ("\"w\": 4", "\"w\": \"4\"", "gridPos.w"),
        ] {
            #expect(text.contains(right))
            try text.replacing(right, with: other).write(toFile: wrong, atomically: true, encoding: .utf8)
            let run = try await Program.run(python, [script, wrong])
            #expect(run.status == .exited(1) && run.output.contains(word), "\(run.output)")
        }
    }

    /// A job for each subsystem.
    private static func jobs(_ address: String) throws -> [Job] {
        try [
            ("file.write.v1", #"{"path":"data:a","content":"words"}"#),
            ("file.read.v1", #"{"path":"data:a"}"#),
            ("api.request.v1", #"{"url":"http://\#(address)/livez"}"#),
            ("network.resolve.v1", #"{"name":"localhost"}"#),
            ("process.run.v1", #"{"command":"nothing"}"#),
            ("browser.visit.v1", #"{"url":"http://\#(address)/livez"}"#),
            ("usability.rate.v1", #"{"app":"a","learner":"ada","class":"7b","lesson":"fractions","rating":4}"#),
        ].enumerated().map { number, job in
            Job(type: try JobType(validating: job.0), key: "job-\(number)", payload: Array(job.1.utf8))
        }
    }

    /// The metrics that the alerts use: their names, and the counters with labels whose increase they check.
    private static func asked() throws -> (names: Set<String>, counters: Set<String>) {
        let text = try String(contentsOf: rules, encoding: .utf8).split(separator: "\n")
            .filter { !$0.contains(/description:|summary:|gaia_docs/) }.joined(separator: "\n")
        // The names of recorded series have colons. They come from the rules, and not from the fleet.
        let scraped = text.replacing(/[a-z]+:gaia_[a-z_]+:/, with: "")
        let names = scraped.matches(of: /\b(gaia|process|rabbitmq)_[a-z_]+/).map { String($0.output.0) }
        let counters = text.matches(of: /(rate|increase)\(([a-z_]+(\{[^}]*\})?)\[/).map { String($0.output.2) }
        // Only schedules and types with a problem have series. Histograms, and the requests of a route, appear with their first
        // event. Their alerts need several events, so they can miss that one.
        return (
            Set(names.filter { !$0.hasPrefix("gaia_schedule_") && !$0.hasPrefix("gaia_type_") }),
            Set(counters.filter { $0.contains("_total") && !$0.hasPrefix("gaia_web_requests_total") })
        )
    }

    @Test(
        "With data from a real fleet, Prometheus has every metric for the alerts and answers every dashboard query. When the fleet is killed, the stat panels show it",
        .long
    )
    func live() async throws {
        let directory = "/tmp/gaia-monitored-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        let settings = [
            "GAIA_FILE_ROOTS": "data=\(directory)", "GAIA_API_ALLOW": "127.0.0.1", "GAIA_NETWORK_ALLOW": "127.0.0.1",
            "GAIA_PROCESS_COMMANDS": "{nothing: {run: [/usr/bin/true]}}", "GAIA_BROWSER_ALLOW": "127.0.0.1",
            "GAIA_BROWSER_INSTANCES": "1", "GAIA_BROWSER_WARM_TABS": "1",
        ].merging(AdminClient.listening) { $1 }
        let asked = try Self.asked()
        #expect(asked.names.count > 20)
        try await TestFleet.use(workers: 0) { fleet in
            // The leader reads the queues' policies from the management API.
            let environment = fleet.place.environment.merging(["GAIA_MANAGEMENT_URL": fleet.place.stack.managementURL])
            { $1 }
            try await ProgramGroup.use(environment: environment) { programs in
                var children: [ChildProcess] = []
                for command in ["dispatcher", "worker"] {
                    children.append(try await programs.serve(command, command, settings))
                }
                let web = try programs.start("web", "web", settings.merging(["GAIA_HTTP_LISTEN": "127.0.0.1:0"]) { $1 })
                children.append(web)
                let address = try await eventually("gaia web to listen") { () -> String? in
                    web.capturedOutput.firstMatch(of: /http listens on (\S+)\n/).map { String($0.1) }
                }
                for path in ["/openapi.json", "/v1/schedules"] {
                    _ = try await AdminClient(address: "http://\(address)").get(path)
                }
                var targets: [String] = []
                for child in children {
                    targets.append(String(try await AdminClient(of: child).address.dropFirst("http://".count)))
                }
                let broker = fleet.place.stack.brokerMetricsURL
                try await Self.withPrometheus(targets, broker: broker, programs) { prometheus in
                    func result(_ query: String) async throws -> [JSONValue] {
                        let escaped = query.addingPercentEncoding(withAllowedCharacters: .alphanumerics) ?? ""
                        let answer = try await prometheus("query?query=\(escaped)")
                        #expect(answer["status"] == .string("success"), "\(query): \(answer)")
                        return answer["data"]?["result"]?.array ?? []
                    }
                    try await eventually("all targets to be scraped") {
                        let list = try await prometheus("targets")["data"]?["activeTargets"]?.array ?? []
                        return list.count == 5 && list.allSatisfy { $0["health"] == .string("up") }
                    }
                    try await eventually("a leader") { try await !result("gaia_dispatcher_leads == 1").isEmpty }
                    // If a counter appeared only with its first event, Prometheus would not see this increase.
                    for counter in asked.counters {
                        // It is absent while scrapes time out.
                        try await eventually("\(counter) before its first event") { try await !result(counter).isEmpty }
                    }
                    let jobs = try Self.jobs(targets[1]) + (0..<20).map { try Job(NoopParameters(), key: "k\($0)") }
                    try await fleet.enqueue(jobs)
                    try await fleet.mailbox.wait(for: "all results") { $0.results.count >= jobs.count }
                    try await eventually("all rules to be evaluated") {
                        let groups = try await prometheus("rules")["data"]?["groups"]?.array ?? []
                        let rules = groups.flatMap { $0["rules"]?.array ?? [] }
                        #expect(rules.allSatisfy { $0["health"] != .string("err") }, "\(rules)")
                        return rules.count >= 40 && rules.allSatisfy { $0["health"] == .string("ok") }
                    }
                    // A running browser is not a problem.
                    try await eventually("the browser's health check to pass") { () -> Bool in
                        let health = try await AdminClient(address: "http://\(targets[1])").health("browser").document
                        return health["status"] == .string("pass")
                    }
                    // Rates need two samples of each metric.
                    try await eventually("enough samples of the jobs' metrics") {
                        try await result("count_over_time(gaia_browser_job_seconds_count[30s]) > 3").count > 0
                    }
                    // The leader measures some of them in duties of their own.
                    for name in asked.names {
                        try await eventually("Prometheus to know \(name)") { () -> Bool in
                            let known = try await prometheus("label/__name__/values")["data"]?.array ?? []
                            return known.contains(JSONValue.string(name))
                        }
                    }
                    // No subsystem has both a worker of its own and a backlog.
                    let subsystems =
                        try await prometheus("label/subsystem/values")["data"]?.array?.compactMap(\.string) ?? []
                    // On a busy machine, the range of a rate can lack two samples for a while.
                    for query in try Self.queries() {
                        try await eventually("an answer to \(query.place): \(query.expression)") { () -> Bool in
                            var series = 0
                            for text in Set(subsystems.map(query.filled)) { series += try await result(text).count }
                            return series > 0
                        }
                    }

                    func values(_ query: Query) async throws -> [String] {
                        try await result(query.filled()).compactMap { $0["value"]?.array?.last?.string }
                    }
                    func isCount(_ query: Query) -> Bool { query.expression.hasSuffix("or vector(0)") }
                    // The gateway keeps running.
                    let stats = try Self.queries().filter { $0.isStat && !$0.place.hasPrefix("gateway") }
                    #expect(stats.count(where: isCount) == 6)
                    for stat in stats.filter(isCount) {
                        try await eventually("\(stat.place) to be above 0") { try await values(stat) != ["0"] }
                    }
                    for child in children { try child.signal(SIGKILL) }
                    for child in children { _ = await child.exitStatus() }
                    // An earlier scrape may have timed out, and the one after it succeeded.
                    let killedAt = Date.now.timeIntervalSince1970
                    let failed = #"up{job="gaia"} == 0 and timestamp(up{job="gaia"}) > \#(killedAt)"#
                    try await eventually("a failed scrape of each process") {
                        try await result(failed).count == children.count
                    }
                    for stat in stats {
                        #expect(try await values(stat) == (isCount(stat) ? ["0"] : []), "\(stat.place)")
                    }
                }
            }
        }
    }

    /// Runs a private Prometheus that scrapes every second, and a gateway as one more target.
    private static func withPrometheus(
        _ targets: [String], broker: String, _ programs: ProgramGroup,
        _ body: (_ ask: (String) async throws -> JSONValue) async throws -> Void
    ) async throws {
        let metrics = try #require(URLComponents(string: broker))
        let directory = "/tmp/gaia-prometheus-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let (listen, statistics) = try await (HAProxyProcess.freeAddress(), HAProxyProcess.freeAddress())
        let gateway = try await programs.serve(
            "gateway", "gateway",
            [
                "GAIA_GATEWAY_LISTEN": listen, "GAIA_GATEWAY_STATS_LISTEN": statistics,
            ])
        let result: Result<Void, any Error>
        do {
            try Data(
                """
                global: {scrape_interval: 1s, evaluation_interval: 1s}
                rule_files: ["\(rules.path)"]
                scrape_configs:
                  - job_name: gaia
                    static_configs: [{targets: [\(targets.map { "\"\($0)\"" }.joined(separator: ", "))]}]
                  - job_name: haproxy
                    static_configs: [{targets: ["\(statistics)"]}]
                  - job_name: rabbitmq
                    metrics_path: \(metrics.path)/detailed
                    params: {family: [queue_coarse_metrics, queue_consumer_count]}
                    static_configs: [{targets: ["127.0.0.1:\(metrics.port ?? 0)"]}]

                """.utf8
            ).write(to: URL(fileURLWithPath: "\(directory)/prometheus.yaml"))
            var ports = try Ports(count: 1)
            let port = ports.numbers[0]
            ports.release()
            let server = try Program.start(
                "prometheus",
                [
                    "--config.file=\(directory)/prometheus.yaml", "--storage.tsdb.path=\(directory)/data",
                    "--web.listen-address=127.0.0.1:\(port)", "--log.level=warn",
                ])
            let page = AdminClient(address: "http://127.0.0.1:\(port)")
            do {
                try await eventually("Prometheus to be ready") {
                    #expect(server.isRunning, "\(server.capturedOutput)")
                    return (try? await page.get("/-/ready").status) == 200
                }
                result = .success(
                    try await body { try JSONValue(Array(try await page.get("/api/v1/\($0)").text.utf8)) })
            } catch { result = .failure(error) }
            _ = try await server.stop()
        }
        // The group would kill it, and HAProxy survives that.
        try await gateway.stop(grace: testTimeout)
        try FileManager.default.removeItem(atPath: directory)
        try result.get()
    }
}

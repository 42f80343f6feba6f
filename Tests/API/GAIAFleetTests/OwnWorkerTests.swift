import FeatureTestKit
import FleetConfiguration
import FleetModel
import FleetObservability
import FleetStore
import FleetTestKit
import Foundation
import GAIAFleetSubsystems
import TestSupport
import Testing

private struct Report: JobParameters {
    static let type: JobType = "test.report.v1"
    var title = "sales"

    static func definition(_ schedules: JobSchedule<Report>...) -> JobDefinition {
        JobDefinition(Report.self, schedules: schedules) { _, _ in }
    }
}

private struct Order: JobParameters {
    static let type: JobType = "shop.order.v1"

    static var definition: JobDefinition { JobDefinition(Order.self) { _, _ in } }
}

/// A dependency of handlers that is a service.
private struct Pool: Service {
    let events: ObservedValue<[String]>

    func run() async throws {
        try await gracefulShutdown()
        events.update { $0.append("pool closed") }
    }
}

private struct Shop {
    let pool: Pool
    let client: FleetClient
    let gate: Gate

    func place(_: Order, _ context: JobContext) async throws {
        pool.events.update { $0.append("job began") }
        try await gate.pass()
        try await client.send(Report(), key: "\(context.key)/report")
        pool.events.update { $0.append("job ended") }
    }
}

@Suite("The settings of a user's worker", .wholeProduct)
struct OwnWorkerSettingsTests {
    private static let servers = [
        "GAIA_AMQP_URL": "amqp://user:password@127.0.0.1:1/", "GAIA_DATABASE_URL": "postgres://user@127.0.0.1:1/gaia",
    ]

    private func own(_ given: [String: String], isMonitored: Bool = false, subsystems: [any Subsystem] = []) throws
        -> (configuration: WorkerConfiguration, logger: Logger)
    {
        var environment = Self.servers
        for (key, text) in given { environment[SettingDescription.variable(of: key)] = text }
        return try FleetConfiguration(environment: environment).ownWorker(
            definitions: [Order.definition, Report.definition()], subsystems: subsystems, logger: Logger(label: "own"),
            isMonitored: isMonitored)
    }

    private func refusal(_ body: () throws -> Void) -> String {
        do { try body() } catch { return "\(error)" }
        return "no error"
    }

    private func warnings(_ given: [String: String], file: String = "", isMonitored: Bool = false) throws -> [String] {
        var environment = Self.servers
        for (key, text) in given { environment[SettingDescription.variable(of: key)] = text }
        let lines = ObservedValue<[String]>([])
        let logger = Logger(label: "own") { FleetLogHandler($0, .text) { line in lines.update { $0.append(line) } } }
        _ = try FleetConfiguration(file: (name: "gaia.yaml", text: file), environment: environment).ownWorker(
            definitions: [Order.definition, Report.definition()], subsystems: [], logger: logger,
            isMonitored: isMonitored)
        return lines.value
    }

    /// What a setting can change, as text.
    private func effects(_ given: [String: String]) throws -> [String] {
        let (configuration, logger) = try own(given)
        let settings = configuration.settings
        return [
            "\(settings)", "\(configuration.shared)", "\(configuration.unserved)", configuration.name,
            "\(configuration.database.poolSize)", "\(logger.logLevel)",
        ]
    }

    @Test("Each setting has an effect, or an error or a warning names it")
    func all() throws {
        let special = [
            "worker.subsystems": "shop",
            "worker.credentials": "{a: {kind: password, env: GAIA_SECRET_A, hosts: [a.org]}}",
        ]
        // The worker reads these, so it refuses a value that cannot work.
        let read = ["amqp.url", "amqp.password_file", "database.url", "database.direct_url", "database.password_file"]
        // Only commands use this address. `gaia up` exports it together with those of the servers.
        let foreign = ["management.url"]
        for setting in FleetConfiguration.descriptions() where !foreign.contains(setting.key) {
            let text: String =
                switch setting.kind {
                case .number(let range): "\(range.lowerBound + 1)"
                case .ratio: "0.5"
                case .choice(let words): words.first { $0 != setting.fallback } ?? ""
                case .text, .list, .entries:
                    special[setting.key] ?? (read.contains(setting.key) ? "bad://%zz" : "other")
                }
            do {
                let changed = try effects([setting.key: text])
                let plain = try effects([:])
                let isNamed = try warnings([setting.key: text]).contains { $0.contains(setting.key) }
                #expect(changed != plain || isNamed, "\(setting.key) is ignored")
            } catch {
                #expect("\(error)".contains(setting.key), "\(error)")
            }
        }
    }

    @Test("A name that the program does not have is refused")
    func names() {
        #expect(refusal { _ = try own(["worker.subsystems": "shopp"]) }.contains("only has shop, test"))
        #expect(refusal { _ = try own(["worker.slots.shopp": "5"]) }.contains("no subsystem 'shopp', only shop, test"))
        #expect(refusal { _ = try own(["worker.subsystems": "shop", "worker.slots.test": "5"]) } == "no error")
    }

    @Test("With Monitoring, the settings of the admin address and of traces need that address")
    func monitoring() throws {
        #expect(try warnings(["admin.listen": "9464", "admin.token": "t"], isMonitored: true).isEmpty)
        #expect(try warnings(["admin.token": "t"], isMonitored: true).joined().contains("admin.listen is not set"))
        #expect(try warnings(["trace.ratio": "0.5"], isMonitored: true).joined().contains("trace.url is not set"))
        #expect(try warnings(["trace.ratio": "1"]).isEmpty)
    }

    @Test("The settings of other workers are warnings, but a variable that asks for monitoring is refused")
    func shared() throws {
        let file = """
            worker:
              slots: {api: 5, ship: 2, shop: 3}
              credentials: {a: {kind: password, env: GAIA_SECRET_A, hosts: [a.org]}}
            admin: {listen: 9464}
            trace: {url: "http://collector:4318/v1/traces"}
            """
        let lines = try warnings(["admin.token_file": "/etc/gaia/token", "worker.slots.browser": "2"], file: file)
        let keys = [
            "worker.slots.api", "worker.slots.browser", "worker.slots.ship", "worker.credentials", "admin.listen",
            "admin.token_file", "trace.url",
        ]
        #expect(lines.count == keys.count)
        for key in keys { #expect(lines.joined().contains("the setting \(key) has no effect")) }
        for key in ["admin.listen", "trace.url"] {
            #expect(refusal { _ = try own([key: "9464"]) }.contains("Monitoring.services"))
        }
    }

    @Test("A built-in subsystem that worker.subsystems leaves out is not created, but can keep its settings")
    func builtIn() async throws {
        let given = ["worker.subsystems": "shop", "worker.slots.file": "5"]
        let settings = try FleetConfiguration(
            environment: Self.servers.merging(["GAIA_WORKER_SUBSYSTEMS": "shop"]) { $1 })
        let subsystems = try await settings.subsystems([.file])
        #expect(try own(given, subsystems: subsystems).configuration.unserved.keys.sorted() == ["file", "test"])
    }

    @Test("Two handlers for one type, and a schedule that is not valid, are errors of the configuration")
    func definitions() throws {
        let settings = try FleetConfiguration(environment: Self.servers)
        let twice = refusal {
            _ = try Worker(settings, definitions: [Order.definition, Order.definition], logger: testLogger)
        }
        #expect(twice == "this worker has two handlers for shop.order.v1; remove one")
        let report = Report.definition(JobSchedule("nightly", cron: "0 3 * *", Report()))
        let invalid = refusal { _ = try Worker(settings, definitions: [report], logger: testLogger) }
        #expect(invalid.hasPrefix("the schedule 'nightly' is not valid: '0 3 * *' is not a valid cron expression"))
    }
}

@Suite("Schedules and dependencies of a user's worker", .wholeProduct, .timeLimit(.minutes(30)))
struct OwnWorkerTests {
    private func settings(_ fleet: TestFleet, _ more: [String: String] = [:]) throws -> FleetConfiguration {
        var environment = fleet.place.environment.merging(more) { $1 }
        for name in ["GAIA_START_WAIT_MS", "GAIA_WORKER_DRAIN_MS"] { environment[name] = "240000" }
        return try FleetConfiguration(environment: environment)
    }

    /// Runs a worker with these handlers until it is ready, and then while `body` runs.
    private func serve(
        _ definitions: [JobDefinition], _ settings: FleetConfiguration, before others: [any Service] = [],
        _ body: (ServiceGroup) async throws -> Void = { _ in }
    ) async throws {
        let ready = Gate()
        let own = try settings.ownWorker(
            definitions: definitions, subsystems: [], logger: testLogger, isMonitored: false)
        let worker = Worker(own.configuration, definitions: definitions, logger: own.logger, onReady: { ready.open() })
        let group = ServiceGroup(services: others + [worker], logger: testLogger)
        async let running: Void = group.run()
        try await ready.pass()
        try await body(group)
        await group.triggerGracefulShutdown()
        try await running
    }

    @Test("worker.subsystems chooses the handlers and the schedules, and the ledger has the reason for the others")
    func chosen() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let definitions = [Order.definition, Report.definition(JobSchedule("yearly", cron: "@yearly", Report()))]
            try await serve(definitions, settings(fleet, ["GAIA_WORKER_SUBSYSTEMS": "shop"])) { _ in
                let worker = try #require(try await fleet.store.workers().first)
                #expect(worker.subsystems == ["shop"])
                #expect(worker.unserved == ["test": "worker.subsystems does not contain test"])
                #expect(try await fleet.store.schedules().isEmpty)
            }
        }
    }

    @Test(
        "A worker stores its schedules without a dispatcher. A deploy changes them, and keeps a pause and a removed one"
    )
    func deploy() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 0) { fleet in
            let old = JobSchedule("old", cron: "@yearly", Report())
            let first = JobSchedule("yearly", cron: "@yearly", Report(), options: JobOptions(attemptsMax: 3))
            try await serve([Report.definition(old, first)], settings(fleet))
            #expect(try await fleet.store.schedules().map(\.jobOptions.attemptsMax) == [nil, 3])
            #expect(try await fleet.store.pauseSchedule("yearly", true))

            let second = JobSchedule("yearly", cron: "0 3 1 1 *", Report(title: "costs"), zone: "Europe/Berlin")
            try await serve([Report.definition(second)], settings(fleet))
            let stored = try #require(try await fleet.store.schedule(named: "yearly"))
            #expect(stored.paused && stored.zone == "Europe/Berlin" && stored.jobOptions.attemptsMax == nil)
            #expect(stored.payload == #"{"title":"costs"}"#)
            #expect(try await fleet.store.declaredSchedules(of: [Report.type], except: ["yearly"]) == ["old"])
        }
    }

    @Test(
        "A schedule that the database refuses stops the start as an error of the configuration, and no other is stored",
        arguments: [("Europe/Berlim", 0, "did you mean Europe/Berlin?"), ("UTC", 1, "--mode fair")])
    func refused(zone: String, priority: Int, advice: String) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let bad = JobSchedule("bad", cron: "@yearly", Report(), zone: zone, options: JobOptions(priority: priority))
            let definition = Report.definition(JobSchedule("good", cron: "@yearly", Report()), bad)
            let worker = try Worker(settings(fleet), definitions: [definition], logger: testLogger)
            let error = await #expect(throws: ScheduleRefusal.self) { try await worker.run() }
            let failure = ProcessFailure(try #require(error))
            #expect(failure.status == .configuration)
            #expect(failure.description.hasPrefix("the schedule 'bad'") && failure.description.contains(advice))
            #expect(try await fleet.store.schedules().isEmpty)
        }
    }

    @Test("A worker does not replace the schedule of another service that has the same name")
    func sameName() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 0) { fleet in
            try await serve([Report.definition(JobSchedule("yearly", cron: "@yearly", Report()))], settings(fleet))
            let schedule = JobSchedule("yearly", cron: "@yearly", Order())
            let other = JobDefinition(Order.self, schedules: [schedule]) { _, _ in }
            let worker = try Worker(settings(fleet), definitions: [other], logger: testLogger)
            let error = await #expect(throws: ScheduleRefusal.self) { try await worker.run() }
            #expect(error?.description.contains("a schedule for test.report.v1 has this name") == true)
            #expect(try await fleet.store.schedules().map(\.type) == ["test.report.v1"])
        }
    }

    @Test("A handler is a method of a struct with a pool and a client, which run until it has ended")
    func dependencies() async throws {
        try await TestFleet.use(definitions: [Report.definition()]) { fleet in
            let (settings, events) = (try self.settings(fleet), ObservedValue<[String]>([]))
            let client = try FleetClient(settings, name: "shop", timeout: testTimeout, logger: testLogger)
            let shop = Shop(pool: Pool(events: events), client: client, gate: Gate())
            try await serve([JobDefinition(Order.self, run: shop.place)], settings, before: [shop.pool, client]) {
                group in
                try await client.send(Order(), key: "17")
                try await events.wait(for: "the job to begin", within: testTimeout) { !$0.isEmpty }
                await group.triggerGracefulShutdown()
                shop.gate.open()
            }
            #expect(events.value == ["job began", "job ended", "pool closed"])
            #expect(try await fleet.mailbox.result(of: "17/report").outcome == "succeeded")
        }
    }
}

import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetPages
import FleetStack
import FleetTestKit
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@Suite("Turning features off", .wholeProduct)
struct FeatureTests {
    private struct Named: Feature {
        let name: String
        var requires: [String] = []
    }

    private static let all = Features.standard.all

    @Test("An unknown name is refused, and so is a feature that another one requires")
    func refusals() throws {
        let features = Features([Named(name: "mail"), Named(name: "news", requires: ["mail"])])
        func off(_ names: String) -> String {
            do { return try features.load(["GAIA_FEATURES_OFF": names]).features.on.map(\.name).joined() } catch {
                return "\(error)"
            }
        }
        #expect(off("") == "mailnews" && off("news") == "mail" && off("news, mail") == "")
        #expect(off("male").hasSuffix("there is no feature 'male'; choose from mail, news"))
        #expect(off("mail").hasSuffix("news requires mail; turn both off, or neither"))
    }

    @Test("Each feature comes after those that it requires, and has a name of its own")
    func order() {
        for (index, feature) in Self.all.enumerated() {
            let before = Self.all[..<index].map(\.name)
            #expect(feature.requires.allSatisfy(before.contains) && !before.contains(feature.name), "\(feature.name)")
        }
    }

    /// The feature, and all that need it.
    private static func withDependents(_ name: String) -> [String] {
        all.reduce(into: [name]) { names, feature in
            if feature.requires.contains(where: names.contains) { names.append(feature.name) }
        }
    }

    @Test("Each feature can be missing from the database, while the others work", .long, arguments: all.map(\.name))
    func one(_ name: String) async throws {
        try await Isolated.use(migrated: false) { place in
            let fleet = Commands(place, off: Self.withDependents(name))
            try await fleet.run("migrate")
            try await fleet.serving { _, _ in try await fleet.run("status") }
        }
    }

    @Test("A fleet without features runs jobs, has none of their parts, and gets them when they are turned on")
    func none() async throws {
        try await Isolated.use(migrated: false) { place in
            let (bare, whole) = (Commands(place, off: Self.all.map(\.name)), Commands(place, off: []))
            try await bare.run("migrate")
            try await bare.run("topology", "apply")
            try await bare.run("subsystem", "add", "shop")
            try await bare.refuse("subsystem", "set", "shop", "--pull", saying: "features.off")
            #expect(try await bare.run("subsystem", "list", "--json").contains(#""shop""#))
            try await bare.run("subsystem", "remove", "shop")
            var unknownPaths: [String] = []
            try await bare.serving { programs, url in
                _ = try await programs.serve("worker", "worker", ["GAIA_WORKER_SUBSYSTEMS": "gaia"])
                #expect(
                    try await bare.run("enqueue", "--type", "gaia.noop.v1", "--key", "a", "--wait").contains(
                        "succeeded"))
                try await bare.run("job", "explain", "gaia/a")
                try await bare.run("status")
                let top = try await Program.topOnce(environment: bare.environment)
                #expect(top.status == .exited(0), "\(top.output)")
                try await HTTPClient.use { http in
                    for path in ["/", "/v1/schedules", "/v1/services", "/v1/sessions"]
                    where try await http.send("GET", url + path).status == 404 {
                        unknownPaths.append(path)
                    }
                }
            }
            #expect(unknownPaths.count == 4, "\(unknownPaths)")
            let (tables, queues) = try await (bare.tables(), bare.queues())
            let engine = Features([], subsystems: Features.standard.factories.filter { !Self.isOfFeature($0.name) })
            #expect(queues == Set(FleetBroker.topology(subsystems: engine.subsystems).queues.map(\.name)))

            for command in Self.all.flatMap(\.commands)
            where command.configuration.subcommands.contains(where: { $0._commandName == "list" }) {
                let run = try await Program.run(
                    try Program.gaia, [command._commandName, "list"], environment: bare.environment)
                // Some need more arguments, and fail before they read the settings.
                #expect(
                    run.status == .exited(64) || run.output.contains("this command needs the feature"), "\(run.output)")
            }

            let applied = try await whole.run("migrate")
            for schema in Self.all.compactMap(\.schema) { #expect(applied.contains("applied \(schema.name)")) }
            #expect(try await whole.tables().isStrictSuperset(of: tables))
            try await whole.run("job", "show", "gaia/a")
        }
    }

    @Test("Commands refuse what needs a feature that is off, and name the setting")
    func needs() async throws {
        try await Isolated.use(migrated: false) { place in
            let (bare, whole) = (Commands(place, off: Self.all.map(\.name)), Commands(place, off: []))
            try await bare.run("migrate")
            if let schema = Self.all.compactMap(\.schema).first {
                let output = try await whole.refuse("status", saying: "features.off")
                #expect(output.contains("no current schema for \(schema.name)"), "\(output)")
                try await whole.refuse("lock", "list", saying: "no current schema for \(schema.name)")
            }

            try await whole.run("migrate")
            try await whole.run("topology", "apply")
            let subsystems =
                Self.all.flatMap(\.subsystems).map(\.name) + Self.all.flatMap(\.jobTypes).map(\.type.subsystem)
            if let subsystem = subsystems.first {
                try await bare.refuse("subsystem", "remove", subsystem, saying: "cannot be removed")
                try await bare.refuse("enqueue", "--type", "\(subsystem).any.v1", saying: "features.off")
            }
            for kind in Self.all.flatMap(\.grants) {
                try await bare.refuse("token", "add", "a", "--grant", "\(kind.whole)", saying: "features.off")
            }
        }
    }

    @Test(
        "If a feature was on and is now off, the dispatcher warns about its tables, and HTTP and AMQP refuse its jobs",
        .long)
    func wasOn() async throws {
        guard let feature = Self.all.first(where: { $0.schema != nil && !$0.jobTypes.isEmpty }) else { return }
        let job = #"{"type": "\#(feature.jobTypes[0].type.name)", "key": "a", "payload": {}}"#
        let reason = "needs the feature \(feature.name)"
        try await Isolated.use { place in
            let fleet = Commands(place, off: Self.withDependents(feature.name))
            try await fleet.serving(logging: "whose tables are in the database: \(feature.name)") { _, url in
                try await HTTPClient.use { http in
                    let one = try await http.send("POST", url + "/v1/jobs", body: job)
                    #expect(one.isProblem(422, reason), "\(one)")
                    let many = try await http.send("POST", url + "/v1/jobs", body: #"{"jobs": [\#(job)]}"#)
                    #expect(many.status == 207 && many.text.contains(reason), "\(many)")
                }
                let publisher = AMQPPublisher(
                    configuration: place.amqp, publishTimeout: testTimeout, logger: testLogger)
                async let running: Void = publisher.run()
                let body = Array(#"{"jobs": [\#(job)]}"#.utf8)
                let request = AMQPMessage(
                    exchange: FleetBroker.enqueueExchange, routingKey: "", properties: AMQPProperties(), body: body)
                #expect(await publisher.publish([request]) == [.confirmed])
                await publisher.close()
                try await running
                let refused = DeadLetter(try await place.take(1, from: FleetBroker.deadQueue)[0])
                #expect(refused.explanation.contains(reason), "\(refused.explanation)")
            }
        }
    }

    private static func isOfFeature(_ subsystem: String) -> Bool {
        all.flatMap(\.subsystems).contains { $0.name == subsystem }
    }
}

/// Runs `gaia` with some features off.
private struct Commands {
    let place: Isolated
    let environment: [String: String]

    init(_ place: Isolated, off: [String]) {
        self.place = place
        environment = place.environment.merging(["GAIA_FEATURES_OFF": off.joined(separator: ",")]) { $1 }
    }

    @discardableResult
    func run(_ arguments: String..., sourceLocation: SourceLocation = #_sourceLocation) async throws -> String {
        let run = try await Program.run(try Program.gaia, arguments, environment: environment)
        #expect(run.status == .exited(0), "\(arguments): \(run.output)", sourceLocation: sourceLocation)
        return run.output
    }

    @discardableResult
    func refuse(_ arguments: String..., saying text: String, sourceLocation: SourceLocation = #_sourceLocation)
        async throws -> String
    {
        let run = try await Program.run(try Program.gaia, arguments, environment: environment)
        #expect(
            run.status != .exited(0) && run.output.contains(text), "\(arguments): \(run.output)",
            sourceLocation: sourceLocation)
        return run.output
    }

    /// Runs `body` with the address of `gaia web`, while a dispatcher leads. Neither must miss a table.
    ///
    /// - Parameter text: what the dispatcher must log.
    func serving(logging text: String? = nil, _ body: (ProgramGroup, String) async throws -> Void) async throws {
        try await ProgramGroup.use(environment: environment) { programs in
            let dispatcher = try await programs.serve("dispatcher", "dispatcher")
            let web = try await HTTPFleet.serve(programs, "web")
            #expect(try await dispatcher.awaitOutput(containing: " leads", within: testTimeout))
            if let text { #expect(try await dispatcher.awaitOutput(containing: text, within: testTimeout)) }
            try await body(programs, web.url)
            for process in [dispatcher, web.process] {
                #expect(!process.capturedOutput.contains("does not exist"), "\(process.capturedOutput)")
            }
        }
    }

    func tables() async throws -> Set<String> {
        let statement = PostgresStatement(
            name: "test-tables", sql: "select schemaname || '.' || tablename from pg_tables")
        return try await place.withPool { Set(try await $0.execute(statement).map { try $0.get(0, as: String.self) }) }
    }

    /// Without the queues that exist only while their process runs.
    func queues() async throws -> Set<String> {
        let answer = try await place.stack.ask("GET", "/api/queues/\(place.name)?columns=name,durable")
        let queues = try JSONValue(Array(answer.utf8)).array ?? []
        return Set(queues.filter { $0["durable"] == .bool(true) }.compactMap { $0["name"]?.string })
    }
}

import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetTestKit
import Foundation
import Glibc
import LabTestKit
import TestSupport
import Testing
import WebTestKit

import struct FleetHost.Features

@testable import FleetStack

/// The users of `configs/rabbitmq`, with other names and in a separate virtual host.
@Suite("RabbitMQ users with least privilege", .wholeProduct, .timeLimit(.minutes(30)))
struct RightsTests {
    private typealias Role = BrokerDefinitions.Role

    private func use(_ body: (RestrictedUsers) async throws -> Void) async throws {
        try await Isolated.use { place in
            try await RestrictedUsers.use(place, subsystems: Features.standard.subsystems, body)
        }
    }

    @Test("A worker, a dispatcher and a producer can work, and an operator can read dead letters")
    func work() async throws {
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            let settings = try Dictionary(
                uniqueKeysWithValues: Role.allCases.map { ($0, ["GAIA_AMQP_URL": try guarded.url($0)]) })
            try await ProgramGroup.use(environment: guarded.place.environment) { programs in
                let children = [
                    try await programs.serve("dispatcher", "dispatcher", settings[.dispatcher] ?? [:]),
                    try await programs.serve("worker", "worker", settings[.worker] ?? [:]),
                ]
                for arguments in [["--key", "now"], ["--key", "later", "--delay", "100ms"]] {
                    let run = try await Program.run(
                        try Program.gaia, ["enqueue", "--type", "gaia.noop.v1", "--wait"] + arguments,
                        environment: settings[.producer] ?? [:])
                    #expect(run.status == .exited(0), "\(run.output)")
                }
                try await publish(
                    AMQPMessage(
                        exchange: FleetBroker.jobsExchange, routingKey: "gaia.noop.v1",
                        properties: AMQPProperties(messageID: "bad"), body: Array("{".utf8)),
                    as: guarded.amqp(.producer))
                try await AMQPSession.withConnection(try guarded.amqp(.operator)) { session in
                    let dead = try await eventually("the dead-lettered message") {
                        try await session.get(FleetBroker.deadQueue)
                    }
                    #expect(dead.properties.messageID == "bad")
                    #expect(dead.properties.headers[JobHeader.reason] == .string("invalid-json"))
                    try await session.acknowledge(dead.tag)
                }
                for child in children { #expect(try await child.stop(grace: testTimeout) == .exited(0)) }
            }
        }
    }

    @Test(
        "gaia web can enqueue a job and receive its result, erase a person from dead letters, and add a subsystem",
        .long)
    func http() async throws {
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            try await ProgramGroup.use(environment: guarded.place.environment) { programs in
                _ = try await programs.serve("worker", "worker", ["GAIA_AMQP_URL": try guarded.url(.worker)])
                let web = try await HTTPFleet.serve(programs, "web", ["GAIA_AMQP_URL": try guarded.url(.web)])
                try await HTTPClient.use { http in
                    let answer = try await http.send(
                        "POST", web.url + "/v1/jobs?wait=60",
                        body: #"{"type": "gaia.noop.v1", "key": "k", "payload": {}}"#)
                    #expect((answer.status, answer.json["state"]) == (200, .string("succeeded")), "\(answer)")

                    var letter = Job(type: "gaia.noop.v1", key: "hers", payload: Array("{}".utf8), subject: "zoe")
                        .message()
                    letter.exchange = FleetBroker.deadExchange
                    #expect(try await outcome(of: letter, as: guarded.amqp(.web)) == .confirmed)
                    try await eventually("the letter") { try await guarded.place.ready(in: "gaia.dead") == 1 }
                    let erasure = try await http.send("POST", web.url + "/v1/forget", body: #"{"person": "zoe"}"#)
                    let dead = erasure.json["stores"]?.array?.first { $0["store"] == .string("gaia.dead") }
                    #expect(erasure.status == 200 && dead?["count"]?.int == 1, "\(erasure)")

                    func subsystem(_ verb: String, _ environment: [String: String]) async throws
                        -> ChildProcess.ExitStatus
                    {
                        try await Program.run(try Program.gaia, ["subsystem", verb, "shop"], environment: environment)
                            .status
                    }
                    func direct(_ role: Role) throws -> [String: String] {
                        guarded.place.environment.merging(["GAIA_AMQP_URL": try guarded.url(role)]) { $1 }
                    }
                    // Without its queue, the fleet must not know the subsystem.
                    #expect(try await subsystem("add", direct(.operator)) == .exited(78))
                    #expect(try await subsystem("remove", direct(.web)) == .exited(66))
                    for environment in [["GAIA_URL": web.url, "GAIA_TOKEN": HTTPFleet.token], try direct(.web)] {
                        #expect(try await subsystem("add", environment) == .exited(0))
                        let job = Job(type: "shop.do.v1", key: "k", payload: Array("{}".utf8)).message()
                        #expect(try await outcome(of: job, as: guarded.amqp(.web)) == .confirmed)
                        try await eventually("the job") { try await guarded.place.ready(in: "gaia.jobs.shop") == 1 }
                        let consumer = AMQPConsumer(
                            configuration: guarded.place.amqp,
                            subscriptions: [AMQPSubscription(queue: "gaia.jobs.shop", prefetch: 1)],
                            topology: AMQPTopology(), logger: testLogger)
                        let consuming = Task { try await consumer.run() }
                        try await eventually("the consumer to hold the job") {
                            try await guarded.place.withBroker { try await $0.queueStatus("gaia.jobs.shop") }
                                == AMQPQueueStatus(messages: 0, consumers: 1)
                        }
                        #expect(try await subsystem("remove", environment) == .exited(65))
                        consuming.cancel()
                        _ = await consuming.result
                        try await eventually("the job to return") {
                            try await guarded.place.withBroker { try await $0.queueStatus("gaia.jobs.shop") }
                                == AMQPQueueStatus(messages: 1, consumers: 0)
                        }
                        try await guarded.place.withBroker { try await $0.purge("gaia.jobs.shop") }
                        #expect(try await subsystem("remove", environment) == .exited(0))
                        #expect(try await guarded.place.ready(in: "gaia.jobs.shop") == nil)
                    }
                }
            }
        }
    }

    /// An operation at the broker.
    struct Attempt: Sendable, CustomTestStringConvertible {
        let testDescription: String
        let run: @Sendable (AMQPSession) async throws -> Void

        init(_ description: String, _ run: @escaping @Sendable (AMQPSession) async throws -> Void) {
            (testDescription, self.run) = (description, run)
        }

        static func get(_ queue: String) -> Attempt { Attempt("get from \(queue)") { _ = try await $0.get(queue) } }
        static func purge(_ queue: String) -> Attempt { Attempt("purge \(queue)") { try await $0.purge(queue) } }
        static func delete(_ queue: String) -> Attempt {
            Attempt("delete \(queue)") { try await $0.deleteQueue(queue) }
        }
        static func deleteExchange(_ name: String) -> Attempt {
            Attempt("delete the exchange \(name)") { try await $0.deleteExchange(name) }
        }
        static func declare(_ queue: String) -> Attempt {
            Attempt("declare \(queue)") { try await $0.declare(AMQPTopology(queues: [AMQPQueue(name: queue)])) }
        }
        static func bind(_ queue: String, _ exchange: String) -> Attempt {
            Attempt("bind \(queue) to \(exchange)") {
                try await $0.declare(
                    AMQPTopology(bindings: [AMQPBinding(queue: queue, exchange: exchange, routingKey: "#")]))
            }
        }
    }

    /// For each role, the operations and the exchanges that must be forbidden.
    private static let forbidden: [Role: (attempts: [Attempt], exchanges: [String])] = [
        .worker: (
            [
                .declare("gaia.jobs.more"), .declare("other"), .delete("gaia.jobs.gaia"), .deleteExchange("gaia.jobs"),
                .bind("gaia.jobs.gaia", "gaia.results"), .get("gaia.dead"), .get("gaia.enqueue"), .purge("gaia.dead"),
                .purge("gaia.enqueue"), .get("gaia.ordered"),
            ], ["gaia.enqueue", "gaia.unroutable"]
        ),
        .dispatcher: (
            [
                .declare("gaia.jobs.more"), .declare("gaia.reply.other"), .delete("gaia.enqueue"),
                .declare("gaia.wait.other"), .deleteExchange("gaia.jobs"),
                .bind("gaia.enqueue", "gaia.jobs"), .delete("gaia.jobs.gaia"), .get("gaia.dead"),
                .purge("gaia.dead"),
            ], ["gaia.unroutable"]
        ),
        .web: (
            [
                .declare("gaia.more"), .declare("gaia.reply.other"), .delete("gaia.enqueue"), .delete("gaia.ordered"),
                .bind("gaia.enqueue", "gaia.jobs"), .bind("gaia.jobs.gaia", "gaia.results"),
                .deleteExchange("gaia.jobs"), .delete("gaia.dead"), .get("gaia.enqueue"),
            ], ["gaia.enqueue", "gaia.unroutable"]
        ),
        .producer: (
            [
                .get("gaia.jobs.gaia"), .get("gaia.dead"), .get("gaia.enqueue"), .purge("gaia.jobs.gaia"),
                .delete("gaia.jobs.gaia"), .deleteExchange("gaia.jobs"), .declare("gaia.jobs.more"),
                .declare("other"), .declare("gaia.wait.other"), .bind("gaia.jobs.gaia", "gaia.results"),
            ], ["", "gaia.results", "gaia.events", "gaia.dead", "gaia.unroutable"]
        ),
        .operator: (
            [
                .get("gaia.jobs.gaia"), .get("gaia.enqueue"), .purge("gaia.jobs.gaia"), .delete("gaia.dead"),
                .declare("gaia.jobs.more"), .bind("gaia.dead", "gaia.jobs"),
            ], ["", "gaia.results", "gaia.events"]
        ),
        .monitor: (
            [
                .get("gaia.jobs.gaia"), .get("gaia.dead"), .purge("gaia.dead"), .delete("gaia.dead"),
                .declare("gaia.jobs.more"), .bind("gaia.dead", "gaia.jobs"),
            ], ["", "gaia.jobs", "gaia.dead", "gaia.results"]
        ),
        .admin: ([.declare("other"), .deleteExchange("amq.topic")], [""]),
    ]

    @Test("Each user is refused what its role does not need", arguments: BrokerDefinitions.Role.allCases)
    func refused(role: BrokerDefinitions.Role) async throws {
        let (attempts, exchanges) = try #require(Self.forbidden[role])
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            let amqp = try guarded.amqp(role)
            try await AMQPSession.withConnection(amqp) { session in
                for attempt in attempts {
                    let error = await #expect(throws: AMQPError.self, "\(attempt.testDescription)") {
                        try await attempt.run(session)
                    }
                    #expect(error.map(isRefusal) == true, "\(attempt.testDescription): \(String(describing: error))")
                }
            }
            for exchange in exchanges {
                // Publish to an existing queue through the default exchange.
                let message = AMQPMessage(exchange: exchange, routingKey: "gaia.dead", body: [])
                let outcome = try await outcome(of: message, as: amqp)
                guard case .returned(code: 403, let reason) = outcome else {
                    Issue.record("publishing to '\(exchange)' ended as \(outcome)")
                    continue
                }
                #expect(reason.contains("ACCESS_REFUSED"))
            }
        }
    }

    @Test("Only those who run the doctor or judge the policies can use the management plugin")
    func management() async throws {
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            let port = try #require(
                URL(string: guarded.place.stack.managementURL)?.port.flatMap { UInt16(exactly: $0) })
            for role in Role.allCases {
                let api = ManagementAPI(
                    port: port, user: guarded.definitions.user(role), password: guarded.passwords[role] ?? "")
                if [.operator, .monitor, .web, .admin, .dispatcher].contains(role) {
                    #expect(try await api.send("GET", "/api/queues/\(guarded.place.name)").contains("gaia.dead"))
                } else {
                    await #expect(throws: StackError.self) { try await api.send("GET", "/api/overview") }
                }
            }
        }
    }

    @Test("The imported definitions match the fleet's topology, and only an admin can declare it")
    func apply() async throws {
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            // The broker would reject a queue with different arguments here.
            let admin = try await Program.run(
                try Program.gaia, ["topology", "apply"], environment: ["GAIA_AMQP_URL": try guarded.url(.admin)])
            #expect(admin.status == .exited(0), "\(admin.output)")
            let worker = try await Program.run(
                try Program.gaia, ["topology", "apply"], environment: ["GAIA_AMQP_URL": try guarded.url(.worker)])
            #expect(worker.status == .exited(69))
            #expect(worker.output.contains("configure"))
        }
    }

    @Test("If the topology is missing, a worker says what to create, and starts when it exists", .long)
    func missing() async throws {
        try await use { guarded in
            let settings = ["GAIA_AMQP_URL": try guarded.url(.worker)]
            let run = try await Program.run(
                try Program.gaia, ["worker"],
                environment: guarded.place.environment.merging(settings.merging(["GAIA_START_WAIT_MS": "300"]) { $1 }) {
                    $1
                })
            #expect(run.status == .exited(69))
            #expect(run.output.contains("gaia.jobs is missing"))
            #expect(run.output.contains("gaia topology apply"))

            try await ProgramGroup.use(environment: guarded.place.environment) { programs in
                let worker = try programs.start("worker", "worker", settings)
                #expect(try await worker.awaitOutput(containing: "gaia.jobs is missing", within: testTimeout))
                try await guarded.importing(guarded.definitions.topology)
                #expect(try await worker.awaitOutput(containing: "worker serves", within: testTimeout))
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }

    @Test("The limits of queues are policies that reject new messages and never drop old ones", .long)
    func limits() async throws {
        try await use { guarded in
            try await guarded.importing(guarded.definitions.topology)
            let wanted = [
                "gaia.jobs.gaia": "gaia-intake", "gaia.jobs.api": "gaia-intake", "gaia.enqueue": "gaia-intake",
                "gaia.dead": "gaia-dead-letters",
                "gaia.unroutable": "gaia-dead-letters", "gaia.ordered": "gaia-intake",
            ]
            for (name, policy) in wanted {
                try await eventually("\(name) to have its policy") {
                    let answer = try await guarded.place.stack.ask("GET", "/api/queues/\(guarded.place.name)/\(name)")
                    let queue = try JSONValue(Array(answer.utf8))
                    guard queue["policy"] == .string(policy) else { return false }
                    return queue["effective_policy_definition"]?["overflow"] == .string("reject-publish")
                }
            }
        }
    }

    private func isRefusal(_ error: AMQPError) -> Bool {
        if case .channelClosed(code: 403, _) = error.kind { return true }
        return error.kind == .accessRefused
    }

    private func outcome(
        of message: AMQPMessage, as amqp: AMQPConfiguration
    ) async throws -> AMQPPublishOutcome {
        let publisher = AMQPPublisher(configuration: amqp, logger: testLogger)
        let running = Task { try await publisher.run() }
        let outcome = await publisher.publish([message])[0]
        await publisher.close()
        try await running.value
        return outcome
    }

    private func publish(_ message: AMQPMessage, as amqp: AMQPConfiguration) async throws {
        #expect(try await outcome(of: message, as: amqp) == .confirmed)
    }
}

/// The unchanged files of `configs/rabbitmq`.
@Suite("Definitions shipped as files", .wholeProduct, .timeLimit(.minutes(30)))
struct DefinitionsTests {
    private static let files = ["definitions", "users"]

    private func path(_ name: String) -> String { "\(Program.root)/configs/rabbitmq/\(name).json" }

    @Test("They match the program's output", arguments: files)
    func upToDate(name: String) async throws {
        let shipped = try String(contentsOfFile: path(name), encoding: .utf8)
        let documented = try DocumentedFeatures()
        let added = Features.standard.all.map(\.name).filter { !documented.names.contains($0) }
        let deleted = documented.deleted.filter { shipped.contains("\"gaia.jobs.\($0)\"") }
        let printed = try await Program.run(
            try Program.gaia, ["topology", name] + deleted.flatMap { ["--subsystem", $0] },
            environment: added.isEmpty ? [:] : ["GAIA_FEATURES_OFF": added.joined(separator: ",")])
        #expect(printed.status == .exited(0))
        #expect(
            shipped == printed.output,
            "write it again: gaia topology \(name) > configs/rabbitmq/\(name).json")
    }

    @Test("Your own subsystem can be added by name")
    func ownSubsystem() async throws {
        let run = try await Program.run(
            try Program.gaia, ["topology", "definitions", "--subsystem", "hello", "--virtual-host", "other"])
        let document = try JSONValue(Array(run.output.utf8))
        #expect(document["vhosts"] == .array([.object(["name": .string("other")])]))
        let queues = try #require(document["queues"]?.array)
        #expect(queues.contains { $0["name"] == .string("gaia.jobs.hello") && $0["vhost"] == .string("other") })
        let wrong = try await Program.run(try Program.gaia, ["topology", "definitions", "--subsystem", "Not One"])
        #expect(wrong.status == .exited(64))
    }

    @Test("rabbitmqctl can import them, users without a password cannot log in, and a second import works", .long)
    func imported() async throws {
        let directory = temporaryDirectory("definitions")
        let broker = try await PrivateBroker.start(PrivateBroker.Options(directory: directory, management: false))
        let result: Result<Void, any Error>
        do { result = .success(try await useFiles(broker, directory)) } catch { result = .failure(error) }
        try await broker.stop()
        try FileManager.default.removeItem(atPath: directory)
        try result.get()
    }

    private func useFiles(_ broker: PrivateBroker, _ directory: String) async throws {
        // In a directory that the broker's user can read.
        var copies: [String: String] = [:]
        for name in Self.files {
            let copy = "\(directory)/\(name).json"
            try FileManager.default.copyItem(atPath: path(name), toPath: copy)
            try FileManager.default.setAttributes([.posixPermissions: 0o644], ofItemAtPath: copy)
            copies[name] = copy
        }
        let definitions = try #require(copies["definitions"])
        // The same order as in the documentation.
        _ = try await broker.control(["import_definitions", definitions])
        _ = try await broker.control(["import_definitions", try #require(copies["users"])])
        let users = BrokerDefinitions.Role.allCases.map { "gaia-\($0.rawValue)" }
        let listed = try await broker.control(["list_users"])
        for user in users { #expect(listed.contains(user)) }
        for password in ["", "gaia", "guest"] {
            await #expect(throws: StackError.self) {
                try await broker.control(["authenticate_user", "gaia-admin", password])
            }
        }
        _ = try await broker.control(["change_password", "gaia-admin", "open-sesame"])
        _ = try await broker.control(["import_definitions", definitions])
        let port = try #require(URL(string: broker.amqpURL)?.port)
        let run = try await Program.run(
            try Program.gaia, ["topology", "apply"],
            environment: ["GAIA_AMQP_URL": "amqp://gaia-admin:open-sesame@127.0.0.1:\(port)/gaia"])
        #expect(run.status == .exited(0), "\(run.output)")
    }
}

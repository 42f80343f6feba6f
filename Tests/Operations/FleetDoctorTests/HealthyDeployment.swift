import AMQPClient
import AllFeatures
import FleetBroker
import FleetHost
import FleetModel
import FleetStack
import FleetStatus
import FleetTestKit
import FleetWorker
import Foundation
import TestSupport
import Testing

@testable import FleetDoctor

/// A deployment without faults: users, roles, topology and limits from the shipped files, a dispatcher that is the leader, and a
/// worker that serves ``Work``. The broker also has queues of a second subsystem without workers.
struct HealthyDeployment: Sendable {
    let roles: LedgerRoles
    let guarded: RestrictedUsers
    let fleet: TestFleet
    let dispatcher: FleetMember
    let worker: FleetMember

    static let served = Work.type.subsystem
    static let unserved = "other"

    var place: Isolated { roles.place }

    static func use<Value: Sendable>(
        on stack: TestStack? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: (HealthyDeployment) async throws -> Value
    ) async throws -> Value {
        try await LedgerRoles.use(on: stack) { roles in
            try await RestrictedUsers.use(roles.place, subsystems: [served, unserved]) { guarded in
                try await guarded.importing(guarded.definitions.topology)
                return try await TestFleet.use(roles.place, workers: 0) { fleet in
                    let deployment = HealthyDeployment(
                        roles: roles, guarded: guarded, fleet: fleet,
                        dispatcher: try await addDispatcher(fleet, guarded, roles),
                        worker: try await addWorker(fleet, guarded, roles))
                    try await deployment.awaitConsumers()
                    return try await body(deployment)
                }
            }
        }
    }

    private static func addWorker(
        _ fleet: TestFleet, _ guarded: RestrictedUsers, _ roles: LedgerRoles
    ) async throws -> FleetMember {
        let (amqp, database) = (try guarded.amqp(.worker), try roles.database(.worker))
        // The job timeout must be less than half of the shortest consumer timeout that a test sets.
        return try await fleet.addWorker([Work.definition(Recorder(), timeout: .seconds(20))]) {
            ($0.amqp, $0.database) = (amqp, database)
        }
    }

    /// - Parameters:
    ///   - user: the role of its broker user.
    ///   - part: its database role.
    private static func addDispatcher(
        _ fleet: TestFleet, _ guarded: RestrictedUsers, _ roles: LedgerRoles,
        as user: RestrictedUsers.Role = .dispatcher,
        _ part: LedgerRoles.Part = .dispatcher
    ) async throws -> FleetMember {
        let (amqp, database) = (try guarded.amqp(user), try roles.database(part))
        return try await fleet.addDispatcher(subsystems: [served, unserved]) {
            ($0.amqp, $0.database) = (amqp, database)
        }
    }

    /// Adds a dispatcher with another broker user or database role.
    func addDispatcher(as user: RestrictedUsers.Role, _ part: LedgerRoles.Part) async throws {
        _ = try await Self.addDispatcher(fleet, guarded, roles, as: user, part)
    }

    /// Waits for the management plugin, which lists consumers with a delay of some seconds.
    private func awaitConsumers() async throws {
        let wanted = [FleetBroker.enqueueQueue, FleetBroker.jobsQueue(Self.served)]
        try await eventually("the management plugin to list the consumers") {
            let listed = try await place.stack.ask("GET", "/api/consumers/\(place.name)")
            return wanted.allSatisfy { listed.contains("\"name\":\"\($0)\"") }
        }
        try await eventually("a dispatcher to lead") { try await fleet.store.leader()?.leads == true }
    }

    // MARK: Running the doctor

    /// The doctor's configuration, with an administrator of the broker and the database role of a monitor.
    func configuration(_ change: (inout DoctorConfiguration) -> Void = { _ in }) throws -> DoctorConfiguration {
        var amqp = try guarded.amqp(.monitor)
        amqp.connectTimeout = testTimeout
        var configuration = DoctorConfiguration(
            amqp: amqp, database: try roles.database(.monitor),
            management: try ManagementAddress(url: place.stack.managementURL, fallback: place.amqp),
            subsystems: [Self.served, Self.unserved], parts: try Features.standard.load([:]).statusParts())
        change(&configuration)
        return configuration
    }

    func examine(_ change: (inout DoctorConfiguration) -> Void = { _ in }) async throws -> DoctorReport {
        await FleetDoctor(try configuration(change), logger: testLogger).examine()
    }

    /// Expects exactly these faults. Waits, because the management plugin updates its data with a delay.
    func expect(
        _ faults: Set<Fault>, sourceLocation: SourceLocation = #_sourceLocation,
        _ change: (inout DoctorConfiguration) -> Void = { _ in }
    ) async throws {
        var last: DoctorReport?
        do {
            try await eventually("just the faults \(faults.map(\.code).sorted())") {
                let report = try await examine(change)
                last = report
                return report.unreachable.isEmpty && Set(report.findings.map(\.fault)) == faults
            }
        } catch let error as WaitTimeout {
            Issue.record("\(error); found \(String(describing: last))", sourceLocation: sourceLocation)
        }
        for finding in last?.findings ?? [] {
            #expect(!finding.remedy.isEmpty && finding.message.hasSuffix("."), sourceLocation: sourceLocation)
        }
    }

    // MARK: Causing faults

    /// Sends a request to the management plugin. Names in the path must be escaped.
    func ask(_ method: String, _ path: String, _ body: String = "") async throws {
        _ = try await place.stack.ask(method, path, body: body)
    }

    /// Replaces an exchange.
    func replace(exchange name: String, kind: String, arguments: [String: AMQPValue] = [:]) async throws {
        let bindings = FleetBroker.topology(subsystems: [Self.served, Self.unserved]).bindings.filter {
            $0.exchange == name
        }
        try await place.withBroker { session in
            try await session.deleteExchange(name)
            try await session.declare(
                AMQPTopology(
                    exchanges: [AMQPExchange(name: name, kind: kind, arguments: arguments)], bindings: bindings))
        }
    }

    /// Replaces the queue of the subsystem without workers.
    ///
    /// - Parameter change: changes the queue's arguments.
    func replaceQueue(_ change: (inout [String: AMQPValue]) -> Void) async throws {
        let topology = FleetBroker.topology(subsystems: [Self.unserved])
        let name = FleetBroker.jobsQueue(Self.unserved)
        var queue = try #require(topology.queues.first { $0.name == name })
        change(&queue.arguments)
        try await place.withBroker { [queue] session in
            try await session.deleteQueue(name)
            try await session.declare(
                AMQPTopology(queues: [queue], bindings: topology.bindings.filter { $0.queue == name }))
        }
    }

    func setPolicy(_ name: String, pattern: String, _ definition: String, priority: Int = 0) async throws {
        try await ask(
            "PUT", "/api/policies/\(place.name)/\(name)",
            #"{"pattern": "\#(pattern)", "definition": \#(definition), "apply-to": "queues", "priority": \#(priority)}"#
        )
    }

    /// What the provider of a shared broker can set. It applies in addition to the policies of the virtual host's users.
    func setOperatorPolicy(pattern: String, _ definition: String) async throws {
        try await ask(
            "PUT", "/api/operator-policies/\(place.name)/provider",
            #"{"pattern": "\#(pattern)", "definition": \#(definition), "apply-to": "queues"}"#)
    }

    /// Publishes a message like an external producer.
    func publish(to exchange: String, _ routingKey: String, key: String) async throws {
        try await fleet.publish([
            AMQPMessage(
                exchange: exchange, routingKey: routingKey, properties: AMQPProperties(messageID: key),
                body: Array("{}".utf8))
        ])
    }
}

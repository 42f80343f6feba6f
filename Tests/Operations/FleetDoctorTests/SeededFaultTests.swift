import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStatus
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

@testable import FleetDoctor

/// A fault that the test causes in a real deployment.
struct SeededFault: Sendable, CustomTestStringConvertible {
    let fault: Fault
    /// Causes the fault, and calls `look` while it lasts.
    let seed: @Sendable (HealthyDeployment, _ look: () async throws -> Void) async throws -> Void
    var change: @Sendable (inout DoctorConfiguration) -> Void = { _ in }

    var testDescription: String { fault.code }

    /// A fault that lasts until the end of the test.
    init(
        _ fault: Fault, _ change: @escaping @Sendable (inout DoctorConfiguration) -> Void = { _ in },
        _ seed: @escaping @Sendable (HealthyDeployment) async throws -> Void
    ) {
        self.fault = fault
        self.change = change
        self.seed = { deployment, look in
            try await seed(deployment)
            try await look()
        }
    }

    init(
        _ fault: Fault, _ change: @escaping @Sendable (inout DoctorConfiguration) -> Void = { _ in },
        while seed: @escaping @Sendable (HealthyDeployment, _ look: () async throws -> Void) async throws -> Void
    ) {
        self.fault = fault
        self.change = change
        self.seed = seed
    }

    static let ofTopology: [SeededFault] = [
        SeededFault(.exchangeMissing) { deployment in
            try await deployment.place.withBroker { try await $0.deleteExchange(FleetBroker.eventsExchange) }
        },
        SeededFault(.exchangeKind) { try await $0.replace(exchange: FleetBroker.eventsExchange, kind: "fanout") },
        SeededFault(.alternateExchangeMissing) {
            try await $0.replace(exchange: FleetBroker.jobsExchange, kind: "topic")
        },
        SeededFault(.queueMissing) { deployment in
            try await deployment.place.withBroker {
                try await $0.deleteQueue(FleetBroker.jobsQueue(HealthyDeployment.unserved))
            }
        },
        SeededFault(.queueKind) { try await $0.replaceQueue { $0 = ["x-queue-type": .string("classic")] } },
        SeededFault(.moveUnfinished) { deployment in
            let gate = QueueMove(of: FleetBroker.jobsQueue(HealthyDeployment.unserved)).gate
            let exchanges = [QueueMove.mark, gate].map { AMQPExchange(name: $0, kind: "fanout") }
            try await deployment.place.withBroker { try await $0.declare(AMQPTopology(exchanges: exchanges)) }
        },
        SeededFault(.bindingMissing) { deployment in
            let queue = FleetBroker.jobsQueue(HealthyDeployment.unserved)
            try await deployment.ask(
                "DELETE",
                "/api/bindings/\(deployment.place.name)/e/gaia.jobs/q/\(queue)/\(HealthyDeployment.unserved).%23")
        },
        SeededFault(.deliveryLimitMissing) { try await $0.replaceQueue { $0["x-delivery-limit"] = nil } },
        SeededFault(.deliveryLimitLow) { deployment in
            try await deployment.setPolicy(
                "low", pattern: "^gaia[.]jobs[.]other$",
                #"{"delivery-limit": 5, "max-length": 1000, "overflow": "reject-publish"}"#, priority: 1)
        },
        SeededFault(.deadLetterExchange) { try await $0.replaceQueue { $0["x-dead-letter-exchange"] = nil } },
        SeededFault(.deadLetterStrategy) { try await $0.replaceQueue { $0["x-dead-letter-strategy"] = nil } },
        SeededFault(.overflowDrops) { deployment in
            try await deployment.setPolicy(
                "gaia-intake", pattern: "^gaia[.](jobs[.].+|enqueue|ordered)$", #"{"max-length": 1000}"#)
            try await deployment.replaceQueue { $0["x-overflow"] = nil }
        },
        SeededFault(.queueExpires) { try await $0.setOperatorPolicy(pattern: ".*", #"{"expires": 86400000}"#) },
        SeededFault(.messagesExpire) {
            try await $0.setOperatorPolicy(pattern: "^gaia[.]dead$", #"{"message-ttl": 86400000}"#)
        },
        SeededFault(.jobsExpire) {
            try await $0.setOperatorPolicy(pattern: "^gaia[.]jobs[.]", #"{"message-ttl": 86400000}"#)
        },
        SeededFault(.queueUnlimited) { try await $0.ask("DELETE", "/api/policies/\($0.place.name)/gaia-dead-letters") },
    ]

    static let ofRights: [SeededFault] = [
        SeededFault(.userShared) { deployment in
            try await deployment.guarded.permit(
                .worker, configure: RestrictedUsers.Role.dispatcher.configure,
                write: "^(amq[.]default|gaia[.](jobs|results|events|dead))$",
                read: "^gaia[.](jobs[.].+|enqueue|ordered|unroutable)$")
            try await deployment.addDispatcher(as: .worker, .dispatcher)
        },
        SeededFault(.permissionMissing) { deployment in
            try await deployment.guarded.permit(.worker, write: "^(amq[.]default|gaia[.](results|events))$")
        },
        SeededFault(.permissionWide) { try await $0.guarded.permit(.worker, configure: ".*") },
        SeededFault(.tagWide) { try await $0.guarded.tag(.worker, ["administrator"]) },
    ]

    static let ofTheFleet: [SeededFault] = [
        SeededFault(.workerAbsent) { try await $0.worker.stop() },
        SeededFault(.leaderAbsent) { try await $0.dispatcher.stop() },
        SeededFault(
            .consumerMissing,
            while: { deployment, look in
                // A worker that is live according to the ledger but consumes nothing.
                try await withPool(try deployment.roles.database(.worker)) { pool in
                    try await pool.withConnection { session in
                        try await session.script(
                            """
                            insert into gaia.worker (name, host, process_id, version, subsystems, slots, lease_until)
                            values ('deaf', 'test', 1, '0', '{\(HealthyDeployment.unserved)}', 1, now() + interval '5 minutes');
                            """)
                        try await look()
                    }
                }
            }),
        SeededFault(.queueUnserved) { deployment in
            try await deployment.publish(to: FleetBroker.jobsExchange, "\(HealthyDeployment.unserved).x.v1", key: "k")
        },
        SeededFault(.deadMany, { $0.thresholds.deadLettersMax = 0 }) { deployment in
            try await deployment.publish(to: FleetBroker.deadExchange, "", key: "k")
        },
    ]

    static let ofTheDatabase: [SeededFault] = [
        SeededFault(.schemaBehind) { deployment in
            try await deployment.roles.administer(
                "update gaia.migration set functions_hash = 0")
        },
        SeededFault(.schemaAhead) { deployment in
            try await deployment.roles.administer(
                """
                insert into gaia.migration (id, name, namespace, version, release, oldest_release, functions_hash, signatures)
                select id + 1000, name, namespace, version, '999.0.0', oldest_release, 0, signatures from gaia.migration
                """)
        },
        SeededFault(.synchronousCommitOff) { deployment in
            try await deployment.roles.administer(
                "alter database \(deployment.place.name) set synchronous_commit = off")
        },
        // The limit leaves room for pools that grow and for the doctor. The threshold is low, because connections can also close.
        SeededFault(.connectionsNearLimit, { $0.thresholds.connectionShareMax = 0.3 }) { deployment in
            try await deployment.roles.administer(
                """
                do $$ begin
                    execute (
                        select format('alter database %I connection limit %s', datname, numbackends * 2)
                        from pg_stat_database where datname = current_database());
                end $$
                """)
        },
        SeededFault(
            .transactionOld, { $0.thresholds.transactionAgeMax = .milliseconds(500) },
            while: { deployment, look in
                try await deployment.place.withPool { pool in
                    try await pool.withTransaction { session in
                        try await session.script("select 1")
                        try await look()
                    }
                }
            }),
        SeededFault(.databaseRoleShared) { deployment in
            try await deployment.dispatcher.stop()
            try await deployment.addDispatcher(as: .dispatcher, .worker)
            try await eventually("it to lead") { try await deployment.fleet.store.leader()?.leads == true }
        },
        SeededFault(.databaseRoleWide) { deployment in
            try await deployment.roles.administer("grant create on schema gaia to \(deployment.roles[.worker])")
        },
        SeededFault(.grantMissing) { deployment in
            try await deployment.roles.administer(
                "revoke delete on gaia.limit_closed from \(deployment.roles[.runtime])")
        },
    ]
}

@Suite("Faults in a real deployment", .wholeProduct, .timeLimit(.minutes(30)))
struct SeededFaultTests {
    private func find(_ seeded: SeededFault) async throws {
        try await HealthyDeployment.use { deployment in
            try await deployment.expect([], seeded.change)
            try await seeded.seed(deployment) { try await deployment.expect([seeded.fault], seeded.change) }
        }
    }

    @Test(
        "The doctor finds each fault of exchanges and queues, and no other",
        arguments: SeededFault.ofTopology.firstUnlessLong)
    func topology(_ seeded: SeededFault) async throws { try await find(seeded) }

    @Test(
        "The doctor finds each fault of users and permissions, and no other",
        arguments: SeededFault.ofRights.firstUnlessLong)
    func rights(_ seeded: SeededFault) async throws { try await find(seeded) }

    @Test(
        "The doctor finds each fault of workers and dispatchers, and no other",
        arguments: SeededFault.ofTheFleet.firstUnlessLong)
    func fleet(_ seeded: SeededFault) async throws { try await find(seeded) }

    @Test(
        "The doctor finds each fault of the database, and no other",
        arguments: SeededFault.ofTheDatabase.firstUnlessLong)
    func database(_ seeded: SeededFault) async throws { try await find(seeded) }
}

import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import Hummingbird
import RetentionCapability

/// Erases a person everywhere: see docs/how-to/erasing.md. The id is in the body, because proxies log paths.
package struct ForgetPerson: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let complete: Bool
        package let stores: [Erasure]

        package init(_ stores: [Erasure]) {
            (self.stores, complete) = (stores, stores.allSatisfy { $0.status != .stays })
        }
    }

    package static let grant = GrantKind("forget", help: "Erase a person's data.", roles: [.operator], isForUsers: true)
    package static let endpoint = Endpoint(
        .post, "/v1/forget", needs: .grant(grant.whole), .people,
        "Erase a person's data, and cancel their jobs from now on.", id: "forget",
        members: ["person": .text("At most 255 bytes.", length: 1...255)],
        returns: .of(Answer.self, ["stores.count": "How many were removed."]).named("Erasure"),
        statuses: [
            200: "Everything that the fleet can remove is removed.",
            409: "`incomplete`: something stays. The member `stores` says what, as in the response 200.",
        ])
    package static let incomplete = "the erasure is incomplete; see what stays, then repeat it"
    /// How long it waits for another transaction.
    private static let patience: Duration = .seconds(10)

    let person: String

    package init(_ person: String) { self.person = person }

    package var change: Change {
        Change("forget", on: "a person") { ($0.scope, $0.isAtomic) = ("person \(person)", false) }
    }

    package func check(in context: OperationContext) throws { try context.require(person: person) }

    package func run(in context: OperationContext) async throws -> Answer {
        let store = context.store
        // If this fails, nothing else would last.
        let writers = try await store.beginErasure(of: person, patience: Self.patience)
        var stores: [Erasure] = []
        if writers > 0 {
            let detail = "what transactions have written that began earlier and are still open (\(writers))"
            stores.append(Erasure("ledger", .stays, detail))
        }
        // One store that fails must not keep the person in the others.
        func erase(_ name: String, _ body: () async throws -> [Erasure]) async throws {
            do { stores += try await body() } catch {
                try Task.checkCancellation()
                stores.append(Erasure(name, .stays, "what it may have: \(ProcessFailure(error))"))
            }
        }
        try await erase("ledger") { try await eraseLedger(store) }
        let features = context.settings.features
        for feature in features.all {
            try await erase(feature.name) {
                if !features.isOn(feature.name), let schema = feature.schema,
                    try await store.schemaStatus([schema]).needsMigration
                {
                    let detail = "tables that an older release has left, if any; the feature is off"
                    return [Erasure(feature.name, .unreachable, detail)]
                }
                return try await feature.forget(person, in: store)
            }
        }
        for queue in DeadLetters.queues {
            try await erase(queue) {
                let amqp = try context.amqp()
                let eraser = DeadLetterEraser(
                    amqp: amqp, management: try context.settings.management(fallback: amqp), store: store,
                    logger: context.settings.logger)
                return try await eraser.erase(in: queue)
            }
        }
        return Answer(stores + Self.leftovers)
    }

    private func eraseLedger(_ store: FleetStore) async throws -> [Erasure] {
        let records = try await store.eraseRecords(of: person)
        let schedules = try await store.eraseSchedules()
        let jobs = try await store.eraseJobs(of: person, patience: Self.patience)
        let locked = Erasure("ledger", .stays, "jobs that another transaction keeps locked (\(jobs.locked))")
        return [
            Erasure("ledger", .removed, "contents of jobs, or the person's entries in them", count: jobs.erased),
            Erasure("ledger", .removed, "schedules, or the person's entries in them", count: schedules),
            Erasure(
                "ledger", .removed, "the id in lines of Activity and in stored answers", count: records),
        ] + (jobs.locked > 0 ? [locked] : [])
    }

    private static let leftovers = [
        Erasure(
            "queues", .expires,
            "jobs that still wait in the broker, when a worker gets them, so not while their subsystem is paused or has no worker"
        ),
        Erasure(
            "queues", .unreachable,
            "dead letters that a command was reading meanwhile, or that the broker adds by itself later; then repeat this"
        ),
        Erasure(
            "ledger", .expires,
            "the keys, reply queues and correlation ids of erased jobs, when retention deletes those jobs"),
        Erasure("ledger", .unreachable, "the SHA-256 of the id, by which new jobs of the person are cancelled"),
        Erasure(
            "ledger", .unreachable,
            "jobs that do not declare the person or are unreadable, and ids in names and reasons that you chose"),
        Erasure("queues", .unreachable, "dead-lettered signals, which declare nobody; see 'gaia dead list'"),
        Erasure("logs", .unreachable, "keys and paths that you chose, and why messages were rejected; also in traces"),
        Erasure(
            "servers", .unreachable,
            "PostgreSQL's WAL and dead rows, RabbitMQ's files, and backups; repeat this after a restore"),
        Erasure("outside", .unreachable, "results that were published, and what handlers have sent or written"),
    ]

    package func outcome(of answer: Answer) -> String? { answer.complete ? "Done." : "Some data stays." }

    /// A client that looks only at the status must not take an incomplete erasure for a success.
    package func response(_ answer: Answer) throws -> Response {
        if answer.complete { return .json(.ok, try Self.json(answer)) }
        var problem = Problem(.conflict, code: "incomplete", Self.incomplete)
        problem.documents.append(("stores", try PayloadCoding.encode(answer.stores)))
        return problem.response
    }
}

/// Accepts data about an erased person again.
package struct LiftErasure: ChangingOperation {
    package struct Answer: Codable, Sendable {
        /// False if the person was not erased.
        package let lifted: Bool
    }

    package static let endpoint = Endpoint(
        .post, "/v1/forget/lift", needs: .grant(ForgetPerson.grant.whole), .people,
        "Accept data about an erased person again.", members: ["person": .text("At most 255 bytes.", length: 1...255)],
        statuses: [200: "`lifted` is false if the person was not erased."])

    let person: String

    package init(_ person: String) { self.person = person }

    package var change: Change { Change("lift erasure", on: "a person") { $0.scope = "person \(person)" } }

    package func check(in context: OperationContext) throws { try context.require(person: person) }

    package func run(in context: OperationContext) async throws -> Answer {
        Answer(lifted: try await context.store.liftErasure(of: person))
    }

    package func outcome(of answer: Answer) -> String? { answer.lifted ? "Done." : nil }
}

extension OperationContext {
    fileprivate func require(person id: String) throws {
        if id.isEmpty || Job.flaw(inShortText: id) != nil {
            throw ProcessFailure(.usage, "the id of a person must have 1 to 255 bytes, and no NUL")
        }
        try caller?.require(person: id)
    }
}

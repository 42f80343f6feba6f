import APISubsystem
import ArgumentParser
import CoreMetrics
import FleetConfiguration
import FleetDuties
import FleetHost
import FleetMCP
import FleetModel
import FleetStore
import FleetWeb
import PostgresClient

/// What applications remember about their users.
package struct MemoryFeature: Feature {
    package let name = "memory"
    package let commandGroup = "Tutoring"
    package let schema: Schema? = .memory
    package let settings: [any SettingGroup.Type] = [MemorySettings.self]
    package let subsystems = [
        SubsystemFactory(name: "memory") {
            MemorySubsystem(
                try $0.settings.memoryStore(
                    metrics: $0.metrics, pool: $0.newPool()))
        }
    ]
    package let commands: [any ParsableCommand.Type] = [MemoryCommand.self]
    /// The payloads of these jobs are data about people.
    package let privateTypes = ["memory"]
    package let grants = [GrantKind("memory", help: "Store, search and delete its own memories.", isForUsers: true)]
    package let internalTypes = [EmbedParameters.type.name]
    package let metrics = [
        "gaia_memory_searches_total": "Searches for memories, by how they were answered: text, vector or fused.",
        "gaia_memory_search_fallbacks_total": "Searches that used only the text, because the embedding service failed.",
        "gaia_memory_embeddings_total":
            "Memories that were sent to the embedding service, by outcome: embedded or refused.",
    ]

    package init() {}

    /// The subject of a job names its principal. So it must be the caller's own, unless the caller can do everything.
    package func admit(_ job: Job, from caller: Caller) throws {
        guard job.type.subsystem == name else { return }
        try caller.require(.memory)
        guard job.subject == caller.principal || caller.has(.all) else {
            throw Problem(
                .forbidden,
                "the 'subject' of a memory job must be your principal, \(caller.principal); or use /memories")
        }
    }

    package func web(_ context: WebContext) throws -> (any WebPart)? { try MemoryAPI(context) }

    /// Enqueues jobs that embed new memories, in batches. The rules are in `gaia.memory_tick`.
    package func duties(_ context: DutyContext, settings _: FleetConfiguration) -> [Duty] {
        [Duty(name, SQL.tick, store: context.store)]
    }

    package func forget(_ person: String, in store: FleetStore) async throws -> [Erasure] {
        var total = 0
        while let count = try await store.pool.execute(SQL.forget(person: person)) { total += count }
        return [
            Erasure(name, .removed, "memories of all principals, with their vectors", count: total),
            Erasure(name, .expires, "vectors in the RAM of processes, within 11 minutes; no search uses them"),
            Erasure(name, .unreachable, "texts that were sent to an embedding service"),
        ]
    }

    package func holdings(of principal: String, in store: FleetStore) async throws -> [String] {
        let count = try await store.pool.execute(SQL.heldBy(principal: principal))
        return count == 0 ? [] : ["\(count) \(count == 1 ? "memory" : "memories")"]
    }

    package func removeHoldings(of principal: String, in store: FleetStore) async throws {
        while try await store.pool.execute(SQL.deleteHeld(principal: principal)) > 0 {}
    }

    package func tools(_ context: MCPContext) -> MCPToolSet? {
        MCPToolSet(instructions: MemoryTools.instructions, tools: MemoryTools(context: context).tools)
    }
}

extension Grant {
    static let memory = Grant("memory")
}

extension Schema {
    static let memory = Schema(
        name: "memory", tables: EmbeddedText.tables_sql,
        functions: [EmbeddedText.words_sql, EmbeddedText.functions_sql])
}

extension FleetConfiguration {
    func memoryStore(metrics: any MetricsFactory, pool: @escaping @Sendable () -> PostgresPool) throws -> MemoryStore {
        var memory = try settings(MemorySettings.self)
        memory.embedding.credential = try credential(
            "memory", memory.embedding.key, memory.embedding.keyFile, named: "key")
        memory.next.credential = try credential("memory", memory.next.key, memory.next.keyFile, named: "next_key")
        var api = try settings(APISettings.self)
        if (memory.embedding.url ?? memory.next.url) != nil { api.addresses.proxy = try proxy() }
        do {
            return try MemoryStore(memory, api: api, metrics: metrics, logger: logger, pool: pool)
        } catch let error as InvalidSetting {
            throw ConfigurationError(error.description)
        }
    }
}

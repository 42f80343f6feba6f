import FleetConfiguration
import FleetHost
import FleetModel
import FleetObservability
import FleetOperations
import FleetStore
import FleetWeb
import HTTPTypes
import Logging
import PostgresClient

struct ListMemoryModels: FleetOperation {
    struct Answer: Codable, Sendable { let models: [ModelProgress] }

    static let endpoint = Endpoint(
        .get, "/v1/memory-models", needs: .grant(.view), .admin,
        "List the embedding models, and how many memories wait for their vectors.", timeout: modelTimeout,
        share: modelRequests)

    func run(in context: OperationContext) async throws -> Answer {
        Answer(models: try await context.withMemories { try await $0.modelProgress() })
    }
}

struct RemoveMemoryModel: ChangingOperation {
    static let endpoint = Endpoint(
        .delete, "/v1/memory-models", needs: .grant(.operate), .admin, "Delete the vectors of a model.",
        members: ["model": "Its name.", "dimensions": "Its dimensions.", "force": "Also if it is the newest model."],
        errors: [404], timeout: modelTimeout, share: modelRequests)
    let model: String
    let dimensions: Int32
    let force: Bool?

    var change: Change { Change("remove model", on: model) { $0.isAtomic = false } }

    func run(in context: OperationContext) async throws -> ChangeSummary {
        try await context.withMemories { [model, dimensions, force] in
            try await $0.dropModel(model, dimensions: Int(dimensions), isForced: force == true)
        }
        return ChangeSummary("Its vectors were deleted.")
    }
}

/// A model can have millions of rows.
private let modelTimeout: Duration = .seconds(3_600)
private let modelRequests = Share("requests for models", total: 2, perPrincipal: 1)

extension OperationContext {
    /// With a connection of its own, whose statements can take long.
    fileprivate func withMemories<Value: Sendable>(_ body: @Sendable (MemoryStore) async throws -> Value) async throws
        -> Value
    {
        try await settings.withStore("gaia memory", statementTimeout: modelTimeout) { own in
            // Without models in its settings, it has no client that must be closed.
            let memories = try MemoryStore(MemorySettings(), metrics: MetricsRegistry(), logger: settings.logger) {
                own.pool
            }
            return try await body(memories)
        }
    }
}

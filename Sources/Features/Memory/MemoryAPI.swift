import BacklogCapability
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird
import Logging
import PostgresClient
import ServiceLifecycle
import WorkflowsCapability

/// `/memories` of `gaia web`. It has its own connections, so searches cannot delay jobs and leases.
final class MemoryAPI: WebPart {
    private let store: MemoryStore
    private let database: PostgresPool
    private let logger: Logger
    private let bodyLimit: BodyLimit
    private let operations: [RouteGroup]

    init(_ context: WebContext) throws {
        let (settings, http) = (context.settings, context.configuration)
        operations = context.routes([ListMemoryModels.self, RemoveMemoryModel.self])
        // Enough for the longest text with all characters escaped, and for the longest vector.
        bodyLimit = BodyLimit(min(256 << 10, http.bodyBytesMax), "; split the text into single facts")
        var configuration = FleetStore.keyed(http.database, searchesText: true)
        configuration.applicationName = "\(http.name) memory"
        (configuration.acquireTimeout, configuration.statementTimeout) = (http.backendTimeout, .seconds(30))
        let logger = context.logger
        (configuration.keepsConnection, configuration.retriesFirstLogin) = (false, true)
        let database = PostgresPool(configuration: configuration, logger: logger)
        (self.database, self.logger) = (database, logger)
        store = try settings.memoryStore(metrics: context.metrics) { database }
    }

    var services: [any Service] { [Upkeep(api: self)] }

    private struct Upkeep: Service {
        let api: MemoryAPI

        func run() async { await api.keepUp() }
    }

    private func runPool() async {
        do { try await database.run() } catch { logger.error("memories cannot use the database: \(error)") }
    }

    private func keepUp() async {
        let (store, logger) = (store, logger)
        async let _ = runPool()
        // It throws only when it is cancelled.
        try? await cancelWhenGracefulShutdown {
            // So that a new model is filled without a request. The first store or search tries again.
            do { try await store.addModels() } catch {
                logger.info("the embedding models are not registered yet: \(error)")
            }
            try await store.run()
        }
        await store.close()
    }

    fileprivate static let pathAdvice = "this path does not exist; end it with search, context or the id of a memory"

    var routes: [RouteGroup] {
        func route(
            _ method: HTTPRequest.Method, _ path: String = "", about: RouteDescription,
            _ perform: @escaping @Sendable (HTTPCall, _ principal: String) async throws -> any Encodable
        ) -> Route {
            Route(method, path, needs: .grant(.memory), about: about, bodyLimit: bodyLimit) { call in
                try await retryingOnce {
                    try await Self.answer(call) { try await perform(call, call.caller.principal) }
                }
            }
        }
        let (store, ledger) = (store, FleetStore(pool: database))
        let routes = [
            route(.post, about: .storeMemory.changing) { call, principal in
                let new: StoreParameters = try call.decode(StoreParameters.schema)
                // A rollback would undo this, and the process does it only once.
                try await store.addModels()
                let change = Change("store", on: "") { ($0.scope, $0.parent) = (nil, "\(principal) \(new.user)") }
                return try await self.once(change, call) { try await store.store(new, as: principal) }
            },
            route(.delete, about: .deleteMemories.changing) { call, principal in
                let user = try call.filter().user
                let change = Change("delete", on: "\(principal) \(user)")
                let count = try await call.once(change, in: ledger) {
                    try await store.delete(user: user, as: principal)
                }
                return ["deleted": count]
            },
            route(.get, about: .listMemories) { call, principal in
                let after = try call.target.number("after", 1...Int.max).map { Int64($0) }
                return try await store.list(call.filter(), after: after, as: principal)
            },
            route(.post, "search", about: .searchMemories) {
                try await store.search($0.decode(SearchParameters.schema), as: $1)
            },
            route(.get, "context", about: .memoryContext) { call, principal in
                let budget = try call.target.number("budget", MemoryContext.budgetRange) ?? MemoryContext.budgetDefault
                return try await store.context(call.filter(), budget: budget, as: principal)
            },
            route(.get, "{id}", about: .getMemory) { try await store.memory($0.memoryID(), as: $1) },
            route(.patch, "{id}", about: .changeMemory.changing) { call, principal in
                let (id, values): (Int64, MemoryChange) = try (call.memoryID(), call.decode(MemoryChange.schema))
                return try await self.once(Change("change", on: "\(principal) #\(id)"), call) {
                    StoreOutput(memory: try await store.change(id, values, as: principal), created: false)
                }.memory
            },
            route(.delete, "{id}", about: .deleteMemory.changing) { call, principal in
                let id = try call.memoryID()
                let change = Change("delete", on: "\(principal) #\(id)")
                let count = try await call.once(change, in: ledger) { try await store.delete(id, as: principal) }
                return ["deleted": count]
            },
        ]
        return [RouteGroup("/memories", notFound: { _ in Self.pathAdvice }, routes)] + operations
    }

    /// Only the id of the memory is kept for a repeat, because its text must go when it is deleted.
    private func once(_ change: Change, _ call: HTTPCall, _ body: () async throws -> StoreOutput) async throws
        -> StoreOutput
    {
        struct Receipt: Codable, Sendable {
            let id: Int64
            let created: Bool
        }
        var first: StoreOutput?
        let receipt = try await call.once(change, in: FleetStore(pool: database)) {
            let output = try await body()
            first = output
            return Receipt(id: output.memory.id, created: output.created)
        }
        if let first { return first }
        let memory = try await store.memory(receipt.id, isAccess: false, as: call.caller.principal)
        return StoreOutput(memory: memory, created: receipt.created)
    }

    private static func answer(_ call: HTTPCall, _ perform: () async throws -> any Encodable) async throws -> Response {
        do {
            let output = try await perform()
            let isNew = (output as? StoreOutput)?.created == true
            return .json(isNew ? .created : .ok, Array(try PayloadCoding.encode(output).utf8))
        } catch  where error is InvalidParameters || error is InvalidJobDocument {
            throw Problem([.post, .patch].contains(call.method) ? .unprocessableContent : .badRequest, "\(error)")
        }
    }
}

extension HTTPCall {
    fileprivate func memoryID() throws -> Int64 {
        guard let id = Int64(parameter("id")), (1...1 << 53).contains(id) else {
            throw Problem(.notFound, MemoryAPI.pathAdvice)
        }
        return id
    }

    /// Unknown members are an error: a misspelt filter would otherwise find too much.
    fileprivate func decode<Body: Decodable>(_ schema: JSONSchema) throws -> Body {
        if let known = schema.properties { _ = try fields(of: "the body", known: known.keys.sorted()) }
        let value = try PayloadCoding.decode(Body.self, from: body)
        if let user = (value as? StoreParameters)?.user ?? (value as? SearchParameters)?.user {
            try caller.require(person: user)
        }
        return value
    }

    fileprivate func filter() throws -> SearchParameters {
        guard let user = target.query["user"] else { throw InvalidParameters("the query parameter 'user' is missing") }
        try caller.require(person: user)
        var filter = SearchParameters(user: user, query: target.query["about"])
        (filter.type, filter.session) = (target.query["type"], target.query["session"])
        // Not by characters: a comma and a combining mark after it are one.
        filter.tags = target.query["tags"]?.unicodeScalars.split(separator: ",", omittingEmptySubsequences: false)
            .map { String($0) }
        (filter.since, filter.until) = try (time("since"), time("until"))
        filter.limit = try target.number("limit", SearchParameters.limitRange)
        filter.replaced = try value("replaced", "true or false") { Bool($0) }
        filter.similarityMin = try value("min_similarity", "a number from -1 to 1") { Double($0) }
        return filter
    }

    private func time(_ name: String) throws -> Date? {
        try value(name, "a time such as 2026-01-31T08:00:00Z; write + as %2B", RFC3339.date)
    }

    private func value<Value>(_ name: String, _ rule: String, _ read: (String) -> Value?) throws -> Value? {
        guard let text = target.query[name] else { return nil }
        guard let value = read(text) else { throw InvalidParameters("the query parameter '\(name)' must be \(rule)") }
        return value
    }
}

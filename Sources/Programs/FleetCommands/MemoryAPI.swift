import APISubsystem
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import Foundation
import GAIAFleetMonitoring
import Logging
import MemoryFeature
import Metrics
import PostgresClient
import ServiceLifecycle

/// `/memories` of `gaia web`. It has its own connections, so searches cannot delay jobs and leases.
struct MemoryAPI: MemoryService, Service {
    private let store: MemoryStore
    private let database: OnDemand<PostgresPool>
    private let logger: Logger

    init(_ settings: FleetConfiguration, _ http: HTTPConfiguration, metrics: any MetricsFactory) throws {
        var configuration = FleetStore.keyed(http.database)
        configuration.applicationName = "\(http.name) memory"
        (configuration.acquireTimeout, configuration.statementTimeout) = (http.backendTimeout, .seconds(30))
        let logger = settings.logger
        let database = OnDemand(idleTime: .seconds(120)) { [configuration] in
            PostgresPool(configuration: configuration, logger: logger)
        }
        (self.database, self.logger) = (database, logger)
        store = try settings.memoryStore(metrics: metrics) { database.use() }
    }

    func run() async {
        async let _ = database.run { pool in
            do { try await pool.run() } catch { logger.error("memories cannot use the database: \(error)") }
        }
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

    func answer(_ request: MemoryRequest) async throws -> (status: Int, body: String) {
        do {
            let (status, output) = try await perform(request, as: request.principal)
            return (status, try PayloadCoding.encode(output))
        } catch let error as MemoryError {
            return (error.kind.rawValue, error.description)
        } catch let error as InvalidJSON {
            return (400, error.description)
        } catch  where error is InvalidParameters || error is InvalidJobDocument {
            return (request.method == "POST" || request.method == "PATCH" ? 422 : 400, "\(error)")
        }
    }

    private func perform(_ request: MemoryRequest, as principal: String) async throws -> (Int, any Encodable) {
        switch (request.resource, request.method) {
        case (.all, "POST"):
            let output = try await store.store(request.decode(StoreParameters.schema), as: principal)
            return (output.created ? 201 : 200, output)
        case (.all, "DELETE"):
            return (200, ["deleted": try await store.delete(user: request.filter().user, as: principal)])
        case (.all, _):
            let after = try request.number("after", 1...Int.max).map(Int64.init)
            return (200, try await store.list(request.filter(), after: after, as: principal))
        case (.search, _): return (200, try await store.search(request.decode(SearchParameters.schema), as: principal))
        case (.context, _):
            let budget = try request.number("budget", MemoryContext.budgetRange) ?? MemoryContext.budgetDefault
            return (200, try await store.context(request.filter(), budget: budget, as: principal))
        case (.one(let id), "PATCH"):
            return (200, try await store.change(id, request.decode(MemoryChange.schema), as: principal))
        case (.one(let id), "DELETE"): return (200, ["deleted": try await store.delete(id, as: principal)])
        case (.one(let id), _): return (200, try await store.memory(id, as: principal))
        }
    }
}

extension MemoryRequest {
    /// Unknown members are an error: a misspelt filter would otherwise find too much.
    fileprivate func decode<Body: Decodable>(_ schema: JSONSchema) throws -> Body {
        if case .members(let known, _, _, _) = schema {
            _ = try DocumentFields(
                RawJSON(body).text[...].utf8, of: "the body", known: known.keys.sorted(),
                otherwise: "the body must be a JSON object")
        }
        return try PayloadCoding.decode(Body.self, from: body)
    }

    fileprivate func filter() throws -> SearchParameters {
        guard let user = query["user"] else { throw InvalidParameters("the query parameter 'user' is missing") }
        var filter = SearchParameters(user: user, query: query["about"])
        (filter.type, filter.session) = (query["type"], query["session"])
        filter.tags = query["tags"]?.components(separatedBy: ",")
        (filter.since, filter.until) = try (time("since"), time("until"))
        filter.limit = try number("limit", SearchParameters.limitRange)
        filter.replaced = try value("replaced", "true or false") { Bool($0) }
        return filter
    }

    fileprivate func number(_ name: String, _ range: ClosedRange<Int>) throws -> Int? {
        try value(name, "a whole number from \(range.lowerBound) to \(range.upperBound)") {
            Int($0).flatMap { range.contains($0) ? $0 : nil }
        }
    }

    private func time(_ name: String) throws -> Date? {
        try value(name, "a time such as 2026-01-31T08:00:00Z; write + as %2B") {
            try? PayloadCoding.decode(Date.self, from: Array(JSONValue.string($0).text().utf8))
        }
    }

    private func value<Value>(_ name: String, _ rule: String, _ read: (String) -> Value?) throws -> Value? {
        guard let text = query[name] else { return nil }
        guard let value = read(text) else { throw InvalidParameters("the query parameter '\(name)' must be \(rule)") }
        return value
    }
}

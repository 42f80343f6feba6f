import AllCapabilities
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes
import PostgresClient

/// The job types that the fleet has handlers for: those of this program, and those that workers of other services have
/// registered in the ledger. Without a database, or if it does not answer, only the types of this program.
package struct FleetTypes: Sendable {
    fileprivate typealias Ledger = Result<([JobTypeRecord], KnownTypes), LedgerUnavailable>

    /// Sorted by name. What workers have registered overrides what this program says about a type.
    package let types: [JobTypeRecord]
    package let known: KnownTypes
    /// The types of this program.
    package let definitions: [JobDefinition]
    /// Whether the types in the ledger are included.
    package let isComplete: Bool
    /// Why the configured ledger could not be read.
    fileprivate let ledgerError: LedgerUnavailable?

    package var subsystems: [String] { known.subsystems.sorted() }

    /// - Parameter name: the connection's name in `pg_stat_activity`.
    package init(_ configuration: FleetConfiguration, _ name: String) async throws {
        var ledger: Ledger?
        if configuration.databaseURL != nil {
            do throws(LedgerUnavailable) {
                let found: ([JobTypeRecord], KnownTypes) = try await configuration.askLedger(name) { store in
                    (try await store.jobTypes(), try await store.knownTypes())
                }
                ledger = .success(found)
            } catch {
                if error.isProgramTooOld { throw NotReady(error.description) }
                ledger = .failure(error)
            }
        }
        try await self.init(configuration, ledger: ledger)
    }

    fileprivate init(_ configuration: FleetConfiguration, ledger: Ledger?) async throws {
        definitions = try await configuration.features.definitions()
        let own = definitions.map(JobTypeRecord.init)
        var (registered, remembered, ledgerError) = ([JobTypeRecord](), KnownTypes(), LedgerUnavailable?.none)
        switch ledger {
        case .success(let found)?: (registered, remembered) = found
        case .failure(let error)?: ledgerError = error
        case nil: break
        }
        let names = Set(registered.map(\.type))
        types = (registered + own.filter { !names.contains($0.type) }).sorted { $0.type.name < $1.type.name }
        known = KnownTypes(
            subsystems: remembered.subsystems.union(configuration.features.subsystems), types: types.map(\.type.name))
        isComplete = ledger != nil && ledgerError == nil
        self.ledgerError = ledgerError
    }

}

/// The answer is a ``FleetTypes`` without the handlers.
package struct ListTypes: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let types: [Entry]
        package let subsystems: [String]
        /// False for a command that has no database, or cannot read it.
        package let complete: Bool
        let failure: String?

        fileprivate init(_ fleet: FleetTypes) {
            types = fleet.types.map {
                Entry(
                    name: $0.type.name, subsystem: $0.type.subsystem, summary: $0.summary, schema: $0.schema,
                    maxAttempts: $0.attemptsMax, timeoutMs: $0.timeout?.milliseconds)
            }
            (subsystems, complete, failure) = (fleet.subsystems, fleet.isComplete, fleet.ledgerError?.description)
        }

        /// Throws if the ledger is configured but could not be read, so that a part of the types cannot pass for all.
        package func requireLedger() throws {
            guard let failure else { return }
            throw ProcessFailure(.unavailable, "the types of your own workers cannot be read: \(failure)")
        }

        /// Prints a warning to standard error in that case.
        package func warn() {
            if let failure {
                Terminal.error("gaia: types and subsystems of other services are missing here: \(failure)")
            }
        }
    }

    package struct Entry: Codable, Sendable {
        package let name, subsystem, summary, schema: String
        package let maxAttempts: Int
        package let timeoutMs: Int64?
    }

    package static let endpoint = Endpoint(
        .get, "/v1/types", needs: .grant(.view), .admin, "List the job types that the fleet knows.",
        notes: ["types.schema": "The JSON Schema of its payload, as text."])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let ledger = (try await context.store.jobTypes(), try await context.store.knownTypes())
        return Answer(try await FleetTypes(context.settings, ledger: .success(ledger)))
    }

    /// Without a database, it lists the types of this program.
    package func performDirectly(_ settings: FleetConfiguration) async throws -> Answer {
        Answer(try await FleetTypes(settings, "gaia types"))
    }
}

/// Why the ledger could not be read.
package struct LedgerUnavailable: Error, CustomStringConvertible {
    package let description: String
    /// If true, the command must not go on without the ledger.
    var isProgramTooOld = false
}

extension FleetConfiguration {
    /// Reads something from the ledger that a command can do without. If the server refuses the connection, this fails at once.
    package func askLedger<Value: Sendable>(
        _ name: String, _ question: @Sendable (FleetStore) async throws -> Value
    ) async throws(LedgerUnavailable) -> Value {
        do {
            var configuration = try database(name)
            configuration.acceptsReadOnlyPrimary = true
            try await PostgresDedicated.probe(configuration, logger: logger)
            return try await withStore(name) { store in
                if try await store.schemaStatus([.engine]).needsMigration {
                    throw LedgerUnavailable(description: "the database has no current schema; run: gaia migrate")
                }
                try await store.refresh(shared)
                return try await question(store)
            }
        } catch let ledgerError as LedgerUnavailable {
            throw ledgerError
        } catch {
            throw LedgerUnavailable(description: "\(ProcessFailure(error))", isProgramTooOld: error is NotReady)
        }
    }
}

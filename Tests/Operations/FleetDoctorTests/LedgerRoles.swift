import AllFeatures
import FleetHost
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient

/// The roles of `configs/postgresql/roles.sql`, with unique names, in a database for one test.
struct LedgerRoles: Sendable {
    enum Part: String, CaseIterable {
        case owner, runtime, reader, worker, dispatcher, web, `operator`, monitor, enqueue, signal, lock, step
    }

    let place: Isolated
    private let password = UUID().uuidString

    /// Creates the roles and a database whose schema belongs to the role `owner`, and drops both afterwards.
    static func use<Value>(
        on stack: TestStack? = nil, isolation: isolated (any Actor)? = #isolation,
        _ body: (LedgerRoles) async throws -> Value
    ) async throws -> Value {
        var name: String?
        let result: Result<Value, any Error>
        do {
            let value = try await Isolated.use(on: stack, migrated: false) { place in
                name = place.name
                let roles = LedgerRoles(place: place)
                try await roles.run()
                for part in Part.allCases {
                    try await place.stack.administer("alter role \(roles[part]) password '\(roles.password)'")
                }
                try await withPool(try roles.database(.owner)) {
                    _ = try await FleetStore(pool: $0).migrate(Features.standard.schemas)
                }
                return try await body(roles)
            }
            result = .success(value)
        } catch {
            result = .failure(error)
        }
        if let name {
            // A role can only be dropped after everything that depends on it, which was dropped with the database.
            let stack = if let stack { stack } else { try await TestStack.shared() }
            for part in Part.allCases { try await stack.administer("drop role if exists \(name)_\(part.rawValue)") }
        }
        return try result.get()
    }

    private init(place: Isolated) { self.place = place }

    /// The name of a role.
    subscript(_ part: Part) -> String { "\(place.name)_\(part.rawValue)" }

    /// Runs the file as described at its top.
    func run() async throws {
        let file = "\(Program.root)/configs/postgresql/roles.sql"
        let run = try await Program.run(
            "/usr/bin/psql",
            ["--no-psqlrc", "--quiet", "--dbname", place.databaseURL, "--set", "prefix=\(place.name)", "--file", file])
        guard run.status == .exited(0) else { throw StackError("roles.sql: \(run.output)") }
    }

    /// The database URL for a role.
    func url(_ part: Part) throws -> String {
        guard let at = place.databaseURL.lastIndex(of: "@") else {
            throw StackError("The address of the test's database names no user.")
        }
        return "postgres://\(self[part]):\(password)\(place.databaseURL[at...])"
    }

    func database(_ part: Part) throws -> PostgresConfiguration {
        var configuration = try PostgresConfiguration(url: url(part)).patient
        configuration.poolSize = 2
        return configuration
    }

    /// Runs SQL as the superuser in this database.
    func administer(_ sql: String) async throws {
        try await place.withPool { try await $0.script(sql) }
    }
}

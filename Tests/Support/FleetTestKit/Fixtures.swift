import Foundation
import PostgresClient
import TestSupport

extension PostgresPool {
    /// Creates the schema `fixture` from fixtures.sql and ledger-views.sql in Tests/Support.
    /// The migrated databases of `TestStack` already have the fixtures.
    package func installFixtures() async throws {
        let sql = try ["fixtures.sql", "ledger-views.sql"]
            .map { try String(contentsOfFile: "\(packageRoot)/Tests/Support/\($0)", encoding: .utf8) }.joined()
        // Some fixtures name tables of features, which this database can lack.
        try await script("set check_function_bodies = off; \(sql); reset check_function_bodies")
    }
}

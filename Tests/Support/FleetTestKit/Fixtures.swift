import Foundation
import PostgresClient
import TestSupport

extension PostgresPool {
    /// Creates the schema `fixture` from Tests/Support/fixtures.sql.
    /// The migrated databases of `TestStack` already have the fixtures.
    package func installFixtures() async throws {
        let sql = try String(contentsOfFile: "\(packageRoot)/Tests/Support/fixtures.sql", encoding: .utf8)
        // Some fixtures name tables of features, which this database can lack.
        try await script("set check_function_bodies = off; \(sql); reset check_function_bodies")
    }
}

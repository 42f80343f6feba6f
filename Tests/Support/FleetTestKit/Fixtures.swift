import Foundation
import PostgresClient
import TestSupport

extension PostgresPool {
    /// Creates the schema `fixture` from Tests/Support/fixtures.sql. The database must have the schemas of all standard features.
    /// The migrated databases of `TestStack` already have the fixtures.
    package func installFixtures() async throws {
        let sql = try String(contentsOfFile: "\(packageRoot)/Tests/Support/fixtures.sql", encoding: .utf8)
        try await script(sql)
    }
}

import FleetModel
import Logging
import PostgresClient

/// A process cannot start, because a server or the schema is not ready. The description says what to do.
package struct NotReady: Error, Sendable, CustomStringConvertible {
    package let description: String
    package init(_ description: String) { self.description = description }
}

extension FleetStore {
    /// Waits until the database answers and has these schemas. The pool must be running.
    ///
    /// - Parameter limit: how long to wait for a database that does not answer. Errors that waiting cannot fix, such as a wrong
    ///   password, are thrown at once.
    package func awaitReady(
        _ configuration: PostgresConfiguration, schemas: [Schema], limit: Duration, logger: Logger
    ) async throws {
        do {
            try await RetryLoop(initial: .milliseconds(200), limit: limit)(
                isHopeless: { !(($0 as? PostgresError)?.isTransient ?? false) },
                onFailure: { error, count, _ in
                    if count == 1 || count % 10 == 0 {
                        logger.warning("waiting for the database, at most \(limit): \(error)")
                    }
                }, { try await checkReady(configuration, schemas: schemas, logger: logger) })
        } catch let error as PostgresError {
            throw NotReady(
                "the database cannot be used: \(error); check that it is running, and check database.url (GAIA_DATABASE_URL)"
            )
        }
        guard configuration.hasDirectURL else { return }
        do { _ = try await hasSessions(configuration, logger: logger) } catch let error as PostgresError {
            guard error.isTransient else { throw NotReady("\(Self.directSetting) cannot be used: \(error)") }
            logger.warning("starting with leases and polling until \(Self.directSetting) works: \(error)")
        }
    }

    private func checkReady(_ configuration: PostgresConfiguration, schemas: [Schema], logger: Logger) async throws {
        guard try await PostgresDedicated.probe(configuration, with: SQL.writable(), logger: logger) else {
            throw PostgresError(
                kind: .server(sqlState: "25006"),
                message: "it is read-only; switch default_transaction_read_only off, or connect to the primary")
        }
        try await checkSchemas(schemas, logger: logger)
    }

    package static let directSetting = "database.direct_url (GAIA_DATABASE_DIRECT_URL)"

    /// What a process logs if it has no session.
    package static func poolerWarning(cost: String) -> Logger.Message {
        "database.url leads to a connection pooler, so \(cost). To avoid that, set \(directSetting); see docs/scaling.md"
    }

    /// Connects a session for advisory locks and notifications.
    ///
    /// - Returns: nil behind a pooler without a direct URL.
    /// - Throws: if it cannot connect, or if the direct URL points to a pooler or to another database.
    package func openSession(_ connection: PostgresDedicated) async throws -> PostgresSession? {
        do {
            let session = try await connection.connect()
            guard connection.hasDirectURL else { return session }
            let mark = Int64.random(in: .min ... .max)
            try await session.execute(SQL.markSession(mark: mark))
            if try await pool.execute(SQL.findSession(mark: mark)) { return session }
            throw PostgresError(
                kind: .invalidConfiguration,
                message: "the direct URL leads to another database or server than database.url")
        } catch {
            await connection.close()
            if error as? PostgresError == .pooled, !connection.hasDirectURL { return nil }
            throw error
        }
    }

    /// Whether ``openSession(_:)`` returns a session.
    package func hasSessions(_ configuration: PostgresConfiguration, logger: Logger) async throws -> Bool {
        let connection = PostgresDedicated(configuration: configuration, logger: logger)
        let session = try await openSession(connection)
        await connection.close()
        return session != nil
    }

    private func checkSchemas(_ schemas: [Schema], logger: Logger) async throws {
        switch try await schemaStatus(schemas) {
        case .current: break
        case .empty: throw NotReady("the database has no schema; run: gaia migrate")
        case .behind(let names):
            throw NotReady("the database schema is out of date (\(names.joined(separator: ", "))); run: gaia migrate")
        case .ahead(let names):
            logger.notice("the database schema is newer than this program's (\(names.joined(separator: ", ")))")
        }
    }
}

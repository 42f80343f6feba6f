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
        _ configuration: PostgresConfiguration, schemas: [Schema] = [.engine], limit: Duration, logger: Logger
    ) async throws {
        // A separate connection reports errors at once; a statement would wait for a connection of the pool.
        let probe = PostgresDedicated(configuration: configuration, logger: logger)
        let status: SchemaStatus
        do {
            try await RetryLoop(initial: .milliseconds(200), limit: limit)(
                isHopeless: { !(($0 as? PostgresError)?.isTransient ?? false) },
                onFailure: { error, count, _ in
                    if count == 1 || count % 10 == 0 {
                        logger.warning("waiting for the database, at most \(limit): \(error)")
                    }
                },
                {
                    let session = try await probe.connect()
                    do {
                        if try await session.execute(SQL.writable).only().get(0) { return }
                        throw PostgresError(
                            kind: .server(sqlState: "25006"),
                            message:
                                "it is read-only; switch default_transaction_read_only off, or connect to the primary")
                    } catch {
                        await probe.close()
                        throw error
                    }
                })
            await probe.close()
            status = try await schemaStatus(schemas)
        } catch let error as PostgresError {
            throw NotReady(
                "the database cannot be used: \(error); check that it is running, and check database.url (GAIA_DATABASE_URL)"
            )
        }
        switch status {
        case .current: break
        case .empty: throw NotReady("the database has no schema; run: gaia migrate")
        case .behind(let names):
            throw NotReady("the database schema is out of date (\(names.joined(separator: ", "))); run: gaia migrate")
        case .ahead(let names):
            logger.notice("the database schema is newer than this program's (\(names.joined(separator: ", ")))")
        }
    }
}

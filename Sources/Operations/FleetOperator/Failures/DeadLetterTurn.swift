import FleetModel
import FleetStore
import PostgresClient

/// Lets one process at a time read the dead-lettered messages.
package enum DeadLetterTurn {
    /// Another reader has kept its turn for too long.
    package struct Busy: Error, CustomStringConvertible {
        package let description = "somebody else is reading the dead-lettered messages; try again in a moment"
    }

    private static let lock = "gaia.dead-letters"
    private static let lease: Duration = .seconds(30)

    /// Runs `body` while no other request reads the messages. The broker hides those that one reader holds from all others, so an
    /// erasure would miss them. `body` must close its session, and call `renew` if it can take longer than the lease.
    ///
    /// Requests get their turns in the order of arrival, so a client that reads in a loop cannot keep others out.
    ///
    /// - Parameter isOptional: runs `body` without a turn if the database role or the server allows only reading.
    package static func take<Value>(
        _ store: FleetStore, patience: Duration = .seconds(5), isOptional: Bool = false,
        _ body: (_ renew: () async throws -> Void) async throws -> Value
    ) async throws -> Value {
        // A cancelled request must still learn its token and give the lock back, or others would wait for the lease.
        let joining = Task {
            try await store.queueForLock(lock, holder: "a reader of dead letters", lease: lease, wait: patience)
        }
        let token: Int64
        do {
            token = try await joining.value
        } catch let error as PostgresError where isOptional && cannotWrite.contains(error.sqlState) {
            return try await body {}
        }
        return try await withCleanup {
            try await awaitTurn(of: token, store)
            return try await body {
                guard try await store.renewLock(lock, token: token, lease: lease) else { throw Busy() }
            }
        } cleanup: {
            _ = try await Task { try await store.unlock(lock, token: token) }.value
        }
    }

    /// 42501 is a missing privilege. A standby reports 55000, because the lock asks for the position of the WAL before it writes.
    private static let cannotWrite: Set<String?> = ["42501", "55000", PostgresError.readOnly, PostgresError.diskFull]

    private static func awaitTurn(of token: Int64, _ store: FleetStore) async throws {
        do {
            while try await !store.holdsLock(lock, number: token) { try await Task.sleep(for: .milliseconds(100)) }
        } catch {
            // The ledger ends the wait when the patience has passed.
            guard (error as? PostgresError)?.sqlState == "LK001" else { throw error }
            throw Busy()
        }
    }
}

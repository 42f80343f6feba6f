import BrowserSubsystem
import FleetModel
import Logging
import PostgresClient

/// Keeps the saved sign-ins of browser jobs in the database, so that every worker has them. It encrypts them, because every backup has them too.
///
/// It is a subsystem without job types, so that the worker runs its clean-up.
struct SavedSignIns: SignInStore, Subsystem {
    let pool: @Sendable () -> PostgresPool
    let logger: Logger
    /// Without it, nothing can be saved.
    let key: SignInKey?

    private static let countMax: Int64 = 10_000
    private static let cleaningInterval = Duration.seconds(300)

    func content(of name: String) async throws -> [UInt8]? {
        guard let stored = try await execute(SQL.signInContent(name: name)) else { return nil }
        return try SignInKey.open(stored, named: name, with: key)
    }

    func checkSaving() throws { if key == nil { throw SignInKey.missing } }

    func save(_ content: [UInt8], as name: String, origins: [String], seconds: Int) async throws -> String? {
        guard let key else { throw SignInKey.missing }
        let stored = key.seal(content, as: name)
        _ = try await execute(SQL.signInsRemoveExpired())
        return try await execute(
            SQL.signInSave(
                name: name, origins: origins, seconds: Int64(seconds), content: stored, countMax: Self.countMax))
    }

    private func execute<Answer>(_ query: PostgresQuery<Answer>) async throws -> Answer {
        do { return try await pool().execute(query) } catch {
            try Task.checkCancellation()
            throw JobFailure(
                .transient, code: "browser.sign-in-store",
                message: "the saved sign-ins cannot be reached: \(error.message)")
        }
    }

    var definitions: [JobDefinition] { [] }

    /// No job can use an expired sign-in, but the site may still accept it. So it must not stay in the database and its backups.
    func run() async {
        let never = AsyncSignal()
        while true {
            if let key {
                do { try await encryptPlain(with: key) } catch {
                    if !Task.isCancelled { logger.warning("readable sign-ins were not encrypted: \(error)") }
                }
            }
            await never.wait(atMost: Self.cleaningInterval)
            if Task.isCancelled { return }
            do { _ = try await execute(SQL.signInsRemoveExpired()) } catch {
                if !Task.isCancelled { logger.warning("expired sign-ins were not removed: \(error)") }
            }
        }
    }

    /// Encrypts the sign-ins that release 0.1.0 has saved.
    private func encryptPlain(with key: SignInKey) async throws {
        _ = try await execute(SQL.signInsRemoveExpired())
        for name in try await execute(SQL.signInsWithoutMark()) {
            guard let stored = try await execute(SQL.signInContent(name: name)), SignInKey.isPlain(stored) else {
                continue
            }
            _ = try await execute(SQL.signInEncrypt(sealed: key.seal(stored, as: name), name: name, plain: stored))
        }
    }

    func close() async {}
}

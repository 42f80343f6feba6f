import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import FleetWeb
import PostgresClient

extension PullWorkersFeature: RemoteWorkersFeature {
    package func subsystems(in store: FleetStore) async throws -> [String: RemoteDefaults] {
        var subsystems: [String: RemoteDefaults] = [:]
        for row in try await store.pool.execute(SQL.subsystemList()) {
            subsystems[row.name] = RemoteDefaults(
                attemptsMax: row.attemptsMax, claimLimit: row.claimLimit, isRepeatable: row.repeatable)
        }
        return subsystems
    }

    package func serve(_ subsystem: String, _ defaults: RemoteDefaults, in store: FleetStore) async throws {
        try await store.serveByPull(
            subsystem, attemptsMax: defaults.attemptsMax, claimLimit: defaults.claimLimit,
            isRepeatable: defaults.isRepeatable)
    }

    package func builtInSubsystems(of features: Features) -> [String] { features.builtInPullSubsystems }
}

extension WebContext {
    /// Adds the subsystems that a worker registers for, as `gaia subsystem add --pull` does. It adds none if the worker could not serve
    /// one of them anyway, and so never takes a subsystem from Swift workers.
    func addMissing(_ subsystems: [String], for credential: PullCredential, _ call: HTTPCall) async throws {
        let (known, pulled) = (try await store.knownTypes().subsystems, try await store.pullSubsystems())
        let missing = Set(subsystems).subtracting(pulled).sorted()
        guard missing.allSatisfy({ credential.allows($0) && !known.contains($0) }) else { return }
        // Each subsystem costs a queue and a connection. Only the grant `work:*` would not bound their number.
        if let unnamed = missing.first(where: { !credential.names($0) }),
            pulled.count + missing.count > PullLimit.subsystemsForAnyGrant
        {
            throw PullRefusal(
                .wrongMode,
                "the grant work:* adds subsystems only up to \(PullLimit.subsystemsForAnyGrant); to add this one: "
                    + "\(shell: "gaia subsystem add \(unnamed) --pull")")
        }
        let context = OperationContext(settings: settings, store: store, caller: call.caller, amqp: configuration.amqp)
        for name in missing {
            do {
                _ = try await SetSubsystem(name, adds: true, workers: .pull, RemoteDefaults()).perform(in: context)
            } catch { throw Problem(refusal: error) ?? error }
        }
    }
}

extension FleetStore {
    /// The names of the subsystems that pull workers serve, sorted.
    package func pullSubsystems() async throws -> [String] {
        try await pool.execute(SQL.subsystemList()).map(\.name)
    }

    /// Lets pull workers serve a subsystem. Nil keeps a setting; the defaults are 10 attempts, 10 minutes, repeatable.
    ///
    /// - Throws: ``PullRefusal`` if a Swift worker serves it.
    package func serveByPull(
        _ subsystem: String, attemptsMax: Int? = nil, claimLimit: Duration? = nil, isRepeatable: Bool? = nil
    ) async throws {
        let switching = SQL.subsystemPull(
            name: subsystem, attemptsMax: attemptsMax, claimLimit: claimLimit, repeatable: isRepeatable)
        if let worker = try await pool.execute(switching.after(SQL.subsystemLock())) {
            throw PullRefusal(
                .wrongMode, "the Swift worker \(worker) serves \(subsystem); stop it first. No job is lost meanwhile")
        }
    }
}

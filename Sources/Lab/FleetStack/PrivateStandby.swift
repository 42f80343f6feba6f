import FleetModel
import FoundationEssentials
import Glibc

/// A streaming standby of a ``PrivateDatabase``.
///
/// ```swift
/// try await database.withStandby(.asynchronous) { standby in
///     try await standby.stopReplication()
///     // Commits that are made here get lost.
///     try database.kill()
///     try await standby.promote()
/// }
/// ```
package struct PrivateStandby: Sendable {
    /// Whether a commit of the primary waits until the standby has it.
    package enum Replication: Sendable { case asynchronous, synchronous }

    /// The standby at its own address, where it is read-only. It runs until ``promote()``.
    package let server: PrivateDatabase
    private let primary: PrivateDatabase

    /// Its name in `pg_stat_replication`.
    private static let name = "standby"

    /// Copies the primary's data and starts a server with them.
    fileprivate init(of primary: PrivateDatabase, in directory: StateDirectory) async throws {
        var settings = primary.layout.record.settings
        settings["cluster_name"] = "'\(Self.name)'"
        let options = PrivateDatabase.Options(
            directory: directory.path, settings: settings, prefix: primary.layout.record.prefix)
        try directory.claim(for: primary.layout.account)
        self.primary = primary
        server = try await PrivateDatabase.startOnFreePorts(1, in: directory) { ports in
            let record = DatabaseRecord(options, port: ports[0], password: primary.password)
            let server = try PrivateDatabase(directory, record)
            try await server.layout.makeStandby(of: primary.layout)
            return server
        }
    }

    /// Waits until the standby has replayed everything that the primary has committed so far.
    package func catchUp() async throws {
        let position = try await primary.psql("select pg_current_wal_flush_lsn()").filter { !$0.isWhitespace }
        try await wait(on: server, until: "pg_last_wal_replay_lsn() >= '\(position)'")
    }

    /// Catches up, and then disconnects from the primary. Later commits are lost at the promotion. With
    /// ``Replication/synchronous``, they do not return.
    package func stopReplication() async throws {
        try await catchUp()
        try await server.set("primary_conninfo", to: "")
        try await wait(on: server, until: "not exists (select from pg_stat_wal_receiver)")
    }

    /// Promotes the standby, and moves it to the primary's address. The primary's ``PrivateDatabase`` then serves the standby's
    /// data on a new timeline.
    ///
    /// If the primary still runs, it is stopped in order, as in a planned switch. For a crash, kill it first.
    package func promote() async throws {
        try await primary.stop()
        let isPromoted = try await server.psql("select pg_promote(wait_seconds => 50)")
        guard isPromoted == "t\n" else {
            throw StackError(.deadline, "The standby was not promoted within 50 s. \(server.logTails)")
        }
        try await server.stop()
        try await primary.layout.takeData(of: server.layout)
        try await primary.startAgain()
    }

    fileprivate func connect(_ replication: Replication) async throws {
        if replication == .synchronous { try await primary.set("synchronous_standby_names", to: Self.name) }
        let state = replication == .synchronous ? "sync" : "async"
        try await wait(
            on: primary,
            until: "exists (select from pg_stat_replication where state = 'streaming' and sync_state = '\(state)')")
        try await catchUp()
    }

    private func wait(on database: PrivateDatabase, until condition: String) async throws {
        let isMet: Bool? = try await polling(within: startLimit, every: .milliseconds(50)) {
            try await database.psql("select \(condition)") == "t\n" ? true : nil
        }
        guard isMet != nil else {
            throw StackError(.deadline, "`\(condition)` was not true within \(startLimit). \(server.logTails)")
        }
    }
}

extension PrivateDatabase {
    /// Runs `body` with a standby that has caught up, and removes the standby afterwards. A server can have one at a time.
    ///
    /// The standby's directory is this server's with the suffix `-standby`.
    package func withStandby<Value>(
        _ replication: PrivateStandby.Replication, _ body: (PrivateStandby) async throws -> Value
    ) async throws -> Value {
        // Not a subdirectory, because stopping a server ends all server processes under its directory.
        let directory = try StateDirectory("\(layout.directory.path)-standby")
        let standby = try await PrivateStandby(of: self, in: directory)
        return try await withCleanup {
            try await standby.connect(replication)
            return try await body(standby)
        } cleanup: {
            // A separate task, so that a cancelled caller cleans up too.
            try await Task {
                try await standby.server.stopImmediately()
                try directory.remove()
                if replication == .synchronous, isRunning { try await set("synchronous_standby_names", to: "") }
            }.value
        }
    }

    fileprivate func set(_ setting: String, to value: String) async throws {
        _ = try await psql("alter system set \(setting) = '\(value)'")
        _ = try await psql("select pg_reload_conf()")
    }
}

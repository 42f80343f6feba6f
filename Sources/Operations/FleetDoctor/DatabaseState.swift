import FleetStatus
import FleetStore

/// A snapshot of the database.
struct DatabaseState: Sendable {
    /// Host, port and name.
    var target: String
    var server: Server
    var schema: SchemaStatus
    /// The roles of workers, dispatchers and monitors. Empty without a schema.
    var roles: [Role] = []
    var standbys: [Standby] = []
    /// Nil without a current schema, and on a standby.
    var fleet: LedgerSnapshot?

    struct Server: Sendable {
        /// The value of `server_version_num`: 150008 is 15.8.
        var version: Int
        var isStandby = false
        var encoding = "UTF8"
        var fsync = true
        var fullPageWrites = true
        /// The value in this session. It applies to the whole database, except for roles with their own setting.
        var synchronousCommit = "on"
        var autovacuum = true
        var connections: Rules.Connections = (0, 100, "max_connections")
        /// The connections to this database; the limit is -1 if it has none.
        var ownConnections: Rules.Connections = (0, -1, "")
        /// The age of the oldest transaction in this database. Nil if there is none, or if this role cannot see it.
        var oldestTransaction: Duration?
        /// How long the server keeps the session of a machine that has disappeared, according to its TCP settings. Nil if all
        /// clients are on the server's machine.
        var vanishedAfter: Duration?
        /// Whether this session connects from another machine.
        var isRemote = false
        var isEncrypted = false
        /// How far its clock is ahead of this machine's clock.
        var clockAhead: Duration = .zero
    }

    struct Standby: Sendable {
        var name: String
        /// Whether commits wait for it. Nil if this role cannot see that.
        var isSynchronous: Bool?
    }

    struct Role: Sendable {
        var name: String
        /// `worker`, `dispatcher`, `web` or `monitor`.
        var part: String
        /// Privileges that it has but does not need, such as `is a superuser`.
        var wide: [String] = []
        /// Privileges that it lacks, such as `insert on gaia.job`.
        var missing: [String] = []
        /// Then ``wide`` says only that.
        var isSuperuser = false
    }

    var schemaText: String {
        switch schema {
        case .current: "schema is current"
        case .empty: "no schema"
        case .behind: "schema is out of date"
        case .ahead: "schema is newer than this program"
        }
    }
}

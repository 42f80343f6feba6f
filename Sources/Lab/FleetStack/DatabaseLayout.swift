import FoundationEssentials
import Glibc
import Spawning

/// What a database's directory stores between starts.
struct DatabaseRecord: PrivateServerRecord {
    static let fileName = "database.json"

    let port: UInt16
    let password: String
    let settings: [String: String]
    let detached: Bool
    let prefix: String
    let logDirectory: String?

    init(_ options: PrivateDatabase.Options, port: UInt16, password: String) {
        self.port = port
        self.password = password
        settings = options.settings
        detached = options.detached
        prefix = options.prefix
        logDirectory = options.logDirectory
    }

    init(_ options: PrivateDatabase.Options, keeping record: DatabaseRecord) {
        self.init(options, port: record.port, password: record.password)
    }
}

/// The paths of a database's files, and the commands to run its programs.
///
/// ```
/// database.json  processes.json  postgresql.conf  output.log    owned by the current user
/// data/  socket/  dumps/                                        owned by the server's user
/// ```
struct DatabaseLayout: Sendable {
    static let server = "server"

    let directory: StateDirectory
    let package: DatabasePackage
    let account: Account?
    let record: DatabaseRecord

    var log: String { directory.file("output.log") }

    private var data: String { directory.file("data") }
    private var socket: String { directory.file("socket") }
    private var configuration: String { directory.file("postgresql.conf") }

    /// Creates the data directory, with the recorded password for the user `gaia`. Removes an incomplete one first.
    func makeCluster() async throws {
        let passwordFile = directory.file("password")
        try StateDirectory(data).remove()
        try makeDirectory(data, mode: 0o700, owner: account)
        try writeFile(passwordFile, record.password, mode: 0o600, owner: account)
        defer { unlink(passwordFile) }
        var log: [String] = []
        if let logDirectory = record.logDirectory {
            log = ["--waldir", try makeEmptyLog(in: logDirectory), "--wal-segsize", "1"]
        }
        _ = try await command(
            "\(package.binaries)/initdb",
            [
                "--pgdata", data, "--username", PrivateDatabase.user, "--pwfile", passwordFile,
                "--auth", "scram-sha-256", "--encoding", "UTF8", "--locale", "C.UTF-8",
            ] + log
        ).run()
    }

    private func makeEmptyLog(in logDirectory: String) throws -> String {
        let path = "\(logDirectory)/pg_wal"
        try StateDirectory(path).remove()
        try makeDirectory(path, mode: 0o700, owner: account)
        return path
    }

    /// Creates the data directory as a copy of a running server, and configures it to follow that server.
    func makeStandby(of primary: DatabaseLayout) async throws {
        try StateDirectory(data).remove()
        try makeDirectory(data, mode: 0o700, owner: account)
        _ = try await primary.client(
            "pg_basebackup", ["--pgdata", data, "--write-recovery-conf", "--checkpoint", "fast", "--no-sync"]
        ).run()
    }

    /// Takes the data of another server. The old data move to its directory, because deleting them takes time. Both servers
    /// must be stopped.
    func takeData(of other: DatabaseLayout) async throws {
        for (from, to) in [(data, other.directory.file("replaced")), (other.data, data)] where rename(from, to) != 0 {
            throw systemError("Cannot rename \(from) to \(to)")
        }
        guard let logDirectory = record.logDirectory else { return }
        let (inside, outside) = ("\(data)/pg_wal", try makeEmptyLog(in: logDirectory))
        _ = try await command("/bin/cp", ["--recursive", "\(inside)/.", outside]).run()
        try StateDirectory(inside).remove()
        try makeLink(inside, to: outside)
    }

    /// A path for a new dump.
    func newDumpFile() throws -> String {
        try makeDirectory(directory.file("dumps"), mode: 0o700, owner: account)
        return directory.file("dumps/\(UUID().uuidString).dump")
    }

    /// Writes the whole configuration. The file from initdb is not used.
    func write() throws {
        try makeDirectory(socket, mode: 0o755, owner: account)
        // The path of a socket can have at most 107 bytes. If it is longer, the server has only TCP.
        let fits = "\(socket)/.s.PGSQL.\(record.port)".utf8.count <= 107
        var lines = [
            "listen_addresses": "'127.0.0.1'",
            "port": "\(record.port)",
            "unix_socket_directories": fits ? "'\(socket)'" : "''",
            "max_connections": "1000",
            "shared_buffers": "256MB",
            // Rare checkpoints that are spread over time leave the disk to the write-ahead log.
            "max_wal_size": "2GB",
            "checkpoint_timeout": "15min",
            "checkpoint_completion_target": "0.9",
            "wal_buffers": "16MB",
            "fsync": "on",
            "synchronous_commit": "on",
            "full_page_writes": "on",
            "timezone": "'UTC'",
            "log_timezone": "'UTC'",
            "log_destination": "'stderr'",
            "logging_collector": "off",
            "log_line_prefix": "'%m [%p] %q%a '",
            "log_lock_waits": "on",
        ]
        lines.merge(record.settings) { $1 }
        let text = lines.sorted { $0.key < $1.key }.map { "\($0.key) = \($0.value)\n" }.joined()
        try writeFile(configuration, text, mode: 0o644)
    }

    /// Removes the lock files that a killed server left.
    func removeStaleLock() {
        let name = "\(socket)/.s.PGSQL.\(record.port)"
        for path in ["\(data)/postmaster.pid", name, "\(name).lock"] { unlink(path) }
    }

    // MARK: Commands

    var serverCommand: Command {
        command("\(package.binaries)/postgres", ["-D", data, "-c", "config_file=\(configuration)"])
    }

    func psql(_ sql: String, database: String) -> Command {
        client(
            "psql",
            ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set", "ON_ERROR_STOP=1"]
                + ["--dbname", database, "--command", sql]
        )
    }

    /// A call of one of PostgreSQL's client programs, which connects to this server.
    func client(_ program: String, _ arguments: [String]) -> Command {
        var command = command(
            "\(package.binaries)/\(program)",
            ["--host", "127.0.0.1", "--port", "\(record.port)", "--username", PrivateDatabase.user] + arguments
        )
        // Not as an argument, since every user can read those.
        command.environment["PGPASSWORD"] = record.password
        return command
    }

    private func command(_ executable: String, _ arguments: [String]) -> Command {
        // The server changes to this directory anyway, and leftover processes are found by it.
        Command(executable: executable, arguments: arguments, directory: data, account: account)
    }
}

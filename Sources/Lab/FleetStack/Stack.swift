import FoundationEssentials
import Glibc

/// A private broker (one node or a cluster) and a private database in one directory.
package final class Stack: Sendable {
    package struct Options: Sendable {
        /// The directory for all files; see ``Stack/defaultDirectory()``.
        package var directory: String
        /// Whether the servers keep running when this process ends, until ``Stack/down(directory:remove:)``.
        package var detached: Bool
        /// The number of broker nodes; nil for the existing ones, or one. Several nodes are a cluster, without the management
        /// plugin.
        package var nodes: Int?
        /// Whether a single node runs the management and Prometheus plugins.
        package var management: Bool
        /// Settings for rabbitmq.conf.
        package var brokerSettings: [String: String]
        /// Settings for postgresql.conf.
        package var databaseSettings: [String: String]
        /// See ``PrivateDatabase/Options/logDirectory``.
        package var databaseLogDirectory: String?
        /// Where PostgreSQL is installed, if not in /usr.
        package var databasePrefix: String?

        package init(
            directory: String,
            detached: Bool = false,
            nodes: Int? = nil,
            management: Bool = true,
            brokerSettings: [String: String] = [:],
            databaseSettings: [String: String] = [:]
        ) {
            self.directory = directory
            self.detached = detached
            self.nodes = nodes
            self.management = management
            self.brokerSettings = brokerSettings
            self.databaseSettings = databaseSettings
        }
    }

    /// The URLs of a stack. As JSON, their names are stable for scripts.
    package struct Addresses: Sendable, Hashable, Codable {
        package let directory: String
        /// The URL with all nodes.
        package let amqpURL: String
        /// The URL of each node of a cluster.
        package let nodeAMQPURLs: [String]?
        package let managementURL: String?
        /// The URL that Prometheus scrapes; nil for a cluster.
        package let brokerMetricsURL: String?
        package let databaseURL: String

        private enum CodingKeys: String, CodingKey {
            case directory
            case amqpURL = "amqp_url"
            case nodeAMQPURLs = "node_amqp_urls"
            case managementURL = "management_url"
            case brokerMetricsURL = "broker_metrics_url"
            case databaseURL = "database_url"
        }
    }

    /// Which servers of a stack run.
    package struct Status: Sendable, Hashable {
        /// A node of the broker.
        package struct Node: Sendable, Hashable {
            package let name: String
            /// nil if it does not run.
            package let processID: Int32?
        }

        package let directory: String
        /// The broker's nodes; empty if there is no broker.
        package let nodes: [Node]
        /// The process id of the database; nil if it does not run.
        package let databaseProcessID: Int32?

        /// The process id of the first running broker node; nil if none runs.
        package var brokerProcessID: Int32? { nodes.lazy.compactMap(\.processID).first }

        package var isRunning: Bool {
            !nodes.isEmpty && nodes.allSatisfy { $0.processID != nil } && databaseProcessID != nil
        }
    }

    package let directory: String
    package let database: PrivateDatabase
    private let anyBroker: any StackBroker

    private init(directory: String, broker: any StackBroker, database: PrivateDatabase) {
        self.directory = directory
        anyBroker = broker
        self.database = database
    }

    /// The broker, or the first node of a cluster.
    package var broker: PrivateBroker { anyBroker.nodes[0] }

    /// The broker if it is a cluster.
    package var cluster: PrivateCluster? { anyBroker as? PrivateCluster }

    /// The default directory. The servers' users must be able to reach it, so for root it is not in the home directory.
    package static func defaultDirectory() -> String {
        if geteuid() == 0 { return "/var/tmp/gaia-root" }
        let environment = ProcessInfo.processInfo.environment
        if let state = environment["XDG_STATE_HOME"], state.hasPrefix("/") { return "\(state)/gaia/stack" }
        if let home = environment["HOME"], home.hasPrefix("/") { return "\(home)/.local/state/gaia/stack" }
        return "/var/tmp/gaia-\(geteuid())"
    }

    /// Starts the broker and the database at the same time, unless they run. Both are ready when this returns.
    ///
    /// - Throws: ``StackError``. If one server cannot start, the other is stopped if this call started it.
    package static func up(_ options: Options) async throws -> Stack {
        // Check both packages first, so that a missing one is reported at once.
        _ = try BrokerPackage.locate()
        let databasePrefix = options.databasePrefix ?? "/usr"
        _ = try DatabasePackage.locate(prefix: databasePrefix)
        let directory = try StateDirectory(options.directory)
        try directory.claim()
        let before = try status(directory: directory.path)
        async let startingBroker = Result<any StackBroker, any Error>.of {
            try await startBroker(in: directory.file("broker"), options)
        }
        async let startingDatabase = Result<PrivateDatabase, any Error>.of {
            try await PrivateDatabase.start(
                PrivateDatabase.Options(
                    directory: directory.file("database"),
                    settings: options.databaseSettings,
                    detached: options.detached,
                    prefix: databasePrefix,
                    logDirectory: options.databaseLogDirectory
                )
            )
        }
        switch await (startingBroker, startingDatabase) {
        case (.success(let broker), .success(let database)):
            return Stack(directory: directory.path, broker: broker, database: database)
        case (.failure(let error), .success(let database)):
            if before.databaseProcessID == nil { try await database.stop() }
            throw error
        case (.success(let broker), .failure(let error)):
            if before.brokerProcessID == nil { try await broker.stop() }
            throw error
        case (.failure(let error), .failure(let other)):
            throw StackError(.startFailed, "\(error)\n\(other)")
        }
    }

    /// Creates the folder for the files of jobs in a stack's directory, and returns its path.
    package static func filesFolder(in directory: String) throws -> String {
        let root = try StateDirectory(directory)
        try root.claim()
        let files = try StateDirectory(root.file("files"))
        try files.claim()
        return files.path
    }

    /// Starts a stack with default options in this directory.
    package static func up(directory: String) async throws -> Stack { try await up(Options(directory: directory)) }

    /// Which servers run in a directory.
    package static func status(directory: String) throws -> Status {
        let root = try StateDirectory(directory)
        let database = try ServerProcesses(try StateDirectory(root.file("database")))[DatabaseLayout.server]
        let nodes = try loadBroker(in: root.file("broker"))?.nodes ?? []
        return Status(
            directory: root.path,
            nodes: nodes.map { Status.Node(name: $0.nodeName, processID: $0.isRunning ? $0.processID : nil) },
            databaseProcessID: database.flatMap { $0.isAlive ? $0.processID : nil }
        )
    }

    /// Stops the servers of a directory, checks that no process is left, and removes the directory if `remove` is set. It is not
    /// an error if there is no stack.
    package static func down(directory: String, remove: Bool = false) async throws {
        let root = try StateDirectory(directory)
        guard access(root.path, F_OK) == 0 else { return }
        let broker = try loadBroker(in: root.file("broker"))
        let hasDatabase = try StateDirectory(root.file("database")).exists(DatabaseRecord.fileName)
        guard broker != nil || hasDatabase || !remove else {
            // Never remove a directory that has no stack.
            throw StackError(.directory, "\(directory) was not removed, because it contains no stack.")
        }
        async let brokerStopped = Result<Void, any Error>.of {
            try await broker?.stop()
        }
        async let databaseStopped = Result<Void, any Error>.of {
            if hasDatabase { try await PrivateDatabase.load(directory: root.file("database")).stop() }
        }
        let ends = await (brokerStopped, databaseStopped)
        try ends.0.get()
        try ends.1.get()
        let left = serverProcesses(under: root.path)
        guard left.isEmpty else {
            let names = left.map { "\($0.name) (\($0.processID))" }.joined(separator: ", ")
            throw StackError(.busy, "Still running in \(directory): \(names).")
        }
        if remove { try root.remove() }
    }

    /// Stops broker and database; see ``down(directory:remove:)``.
    package func down(remove: Bool = false) async throws { try await Self.down(directory: directory, remove: remove) }

    package var addresses: Addresses {
        Addresses(
            directory: directory,
            amqpURL: anyBroker.amqpURL,
            nodeAMQPURLs: cluster?.nodes.map(\.amqpURL),
            managementURL: broker.managementURL,
            brokerMetricsURL: broker.metricsURL,
            databaseURL: database.url
        )
    }

    /// The environment variables with which the commands of `gaia` find this stack.
    package var environment: [String: String] {
        var variables = ["GAIA_AMQP_URL": anyBroker.amqpURL, "GAIA_DATABASE_URL": database.url]
        variables["GAIA_MANAGEMENT_URL"] = broker.managementURL
        return variables
    }
}

extension Result where Failure == any Error {
    /// The value or the error of an asynchronous body.
    fileprivate static func of(_ body: () async throws -> Success) async -> Self {
        do { return .success(try await body()) } catch { return .failure(error) }
    }
}

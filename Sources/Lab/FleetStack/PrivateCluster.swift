import FleetModel
import FoundationEssentials
import Glibc
import Spawning

/// A private RabbitMQ cluster: several nodes on the loopback address. Each is a ``PrivateBroker`` that can be killed, paused,
/// stopped and started again on its own.
///
/// ```
/// cluster.json  processes.json  output.log     the nodes' names, the shared secrets, and the shared port mapper
/// node-1/ node-2/ node-3/                      the directory of each broker
/// ```
///
/// All nodes boot at the same time and find each other by name. The first one that gets the shared lock starts the cluster. Three
/// nodes are ready after 6 s on two idle cores, and take 120 MB each. Measure it with `time ./gaia stack up --nodes 3`. The nodes
/// have no management plugin, because it would double the time.
package final class PrivateCluster: Sendable {
    package struct Options: Sendable {
        /// The directory for all its files. It is created if absent. If it has data from an earlier start, they are kept.
        package var directory: String
        /// The number of nodes, 2 to 7. An even number tolerates no more lost nodes than one node less.
        package var nodes = 3
        /// Settings for each node's rabbitmq.conf. They override the defaults.
        package var settings: [String: String] = [:]
        /// Whether the nodes keep running when this process ends.
        package var detached = false
    }

    /// The possible numbers of nodes.
    package static let nodeCounts = 2...7

    /// The nodes. Each can be killed, paused, stopped and started on its own.
    package let nodes: [PrivateBroker]
    private let record: ClusterRecord
    /// The processes that do not belong to a single node.
    private let processes: ServerProcesses
    private let mapper: PortMapper
    private var directory: StateDirectory { processes.directory }

    /// The cluster of a directory that has one, running or not.
    init(_ directory: StateDirectory) throws {
        record = try decoded(ClusterRecord.self, from: directory.file(ClusterRecord.fileName))
        processes = try ServerProcesses(directory)
        mapper = PortMapper(port: record.mapperPort, processes: processes, detached: record.detached)
        nodes = try record.directories.map { try PrivateBroker.load(directory: directory.file($0)) }
    }

    /// Starts a cluster, or the nodes of an existing cluster that do not run. When this returns, all nodes are ready and
    /// connected.
    ///
    /// - Throws: ``StackError``. If a node did not start, the message has the end of its log.
    package static func start(_ options: Options) async throws -> PrivateCluster {
        guard nodeCounts.contains(options.nodes) else {
            throw StackError(
                .refused,
                "A cluster has \(nodeCounts.lowerBound) to \(nodeCounts.upperBound) nodes, not \(options.nodes)."
            )
        }
        _ = try BrokerPackage.locate()
        let directory = try StateDirectory(options.directory)
        try directory.claim(for: try PrivateBroker.account())
        return try await directory.withLock(within: startLimit) {
            guard directory.exists(ClusterRecord.fileName) else { return try await startAnew(directory, options) }
            let cluster = try PrivateCluster(directory)
            guard cluster.nodes.count == options.nodes else {
                throw StackError(
                    .directory,
                    "The cluster in \(directory.path) has \(cluster.nodes.count) nodes, not \(options.nodes). "
                        + "Choose another directory, or remove it."
                )
            }
            return try await cluster.boot(options)
        }
    }

    // MARK: Addresses

    /// One URL with all nodes. An AMQP client of the fleet connects to one that answers.
    package var amqpURL: String {
        PrivateBroker.url("amqp", nodes.map(\.layout.record.amqpPort), password: record.secrets.password)
    }

    /// The node with this name.
    package func node(_ name: String) -> PrivateBroker? { nodes.first { $0.nodeName == name } }

    // MARK: Stopping and starting

    /// Whether every node runs.
    package var isRunning: Bool { nodes.allSatisfy(\.isRunning) }

    /// Shuts all nodes down at the same time. When this returns, all processes have ended and the ports are free. The data are
    /// kept.
    package func stop() async throws {
        try await directory.withLock(within: .seconds(120)) { try await end() }
    }

    /// Starts the nodes that do not run.
    package func startAgain() async throws {
        try await directory.withLock(within: startLimit) {
            _ = try await startNodes { try await self.nodes[$0].startAgain() }
        }
    }

    private func end() async throws {
        try await withCleanup {
            // If one node does not stop, this waits for the others anyway.
            try await withThrowingTaskGroup(of: Void.self) { group in
                for node in nodes { group.addTask { try await node.stop() } }
                try await group.waitForAll()
            }
        } cleanup: {
            try await mapper.end()
            try await processes.endStragglers()
        }
        try await processes.awaitFree([record.mapperPort])
        try processes.forgetAll()
    }

    private func anyNode() throws -> PrivateBroker {
        guard let node = nodes.first(where: \.isRunning) else {
            throw StackError(.notRunning, "No node of the cluster in \(directory.path) is running.")
        }
        return node
    }
}

// MARK: - Starting

extension PrivateCluster {
    /// Starts in an empty directory. If another process takes one of the ports, it tries again with others.
    private static func startAnew(_ directory: StateDirectory, _ options: Options) async throws -> PrivateCluster {
        // Every attempt must use the same secrets, because data from a failed attempt contain them.
        let secrets = BrokerSecrets()
        var attemptsLeft = 5
        while true {
            attemptsLeft -= 1
            var ports = try Ports(count: 1 + options.nodes * BrokerRecord.portCount)
            let numbers = ports.numbers
            let record = ClusterRecord(options, mapperPort: numbers[0], secrets: secrets)
            for index in record.names.indices {
                let first = 1 + index * BrokerRecord.portCount
                try PrivateBroker.prepareNode(
                    record.member(index, in: directory, options),
                    ports: Array(numbers[first..<first + BrokerRecord.portCount]),
                    mapperPort: record.mapperPort
                )
            }
            try writeFile(directory.file(ClusterRecord.fileName), try encoded(record), mode: 0o600)
            ports.release()
            do {
                return try await PrivateCluster(directory).boot(options)
            } catch {
                guard attemptsLeft > 0, numbers.contains(where: { !Ports.isFree($0) }) else { throw error }
            }
        }
    }

    private func boot(_ options: Options) async throws -> PrivateCluster {
        try await startNodes { _ = try await PrivateBroker.start(self.record.member($0, in: self.directory, options)) }
    }

    /// Starts all nodes that do not run, at the same time. If no node ran before and one fails to start, stops the others.
    ///
    /// - Returns: the cluster, read again from its directory.
    private func startNodes(_ start: @escaping @Sendable (_ index: Int) async throws -> Void) async throws
        -> PrivateCluster
    {
        let isFirst = try !PrivateCluster(directory).nodes.contains(where: \.isRunning)
        do {
            if !mapper.isAlive, isFirst { try await processes.endStragglers() }
            try await mapper.start()
            try await withThrowingTaskGroup(of: Void.self) { group in
                for index in record.names.indices { group.addTask { try await start(index) } }
                for try await _ in group {}
            }
            // All nodes are ready, but they may not be connected to each other yet.
            let cluster = try PrivateCluster(directory)
            try await Self.awaitOnline(cluster.nodes)
            return cluster
        } catch {
            if isFirst { try await PrivateCluster(directory).end() }
            throw error
        }
    }

    private static func awaitOnline(_ nodes: [PrivateBroker]) async throws {
        let deadline = ContinuousClock.now + onlineLimit
        let limit = "\(onlineLimit.components.seconds)"
        while true {
            do {
                _ = try await nodes[0].control(["await_online_nodes", "\(nodes.count)", "--timeout", limit])
                return
            } catch is StackError where ContinuousClock.now < deadline && !Task.isCancelled {
                // A node in a minority pauses. Its process runs, and it resumes by itself when it reaches the others.
                try await Task.sleep(for: .milliseconds(500))
            }
        }
    }

    /// How long nodes that are ready may take to connect to each other.
    private static let onlineLimit: Duration = .seconds(50)
}

// MARK: - Quorum queues

extension PrivateCluster {
    /// A member of a quorum queue.
    package struct QuorumMember: Sendable, Hashable {
        package let node: String
        /// `leader`, `follower`, or why the node has no member, such as `noproc` or `nodedown` with the node's name.
        package let state: String
        /// The index of the last committed log entry that the node knows; nil if unknown.
        package let commitIndex: Int?
    }

    /// The members of a quorum queue, as reported by the first running node (`rabbitmq-queues quorum_status`).
    package func quorum(of queue: String) async throws -> [QuorumMember] {
        let text = try await anyNode().tool(
            "rabbitmq-queues", ["quorum_status", queue, "--vhost", "/", "--formatter", "json"])
        let unexpected = StackError(.refused, "rabbitmq-queues quorum_status printed unexpected output: \(text)")
        guard let rows = (try? JSONValue(Array(text.utf8)))?.array else { throw unexpected }
        return try rows.map { row -> QuorumMember in
            guard let node = row["Node Name"]?.string, let state = row["Raft State"] else { throw unexpected }
            // An Erlang tuple is written as an array. The index is a text if the node has no number.
            let words: [String] = (state.array ?? [state]).compactMap(\.string)
            return QuorumMember(node: node, state: words.joined(separator: " "), commitIndex: row["Commit Index"]?.int)
        }
    }

    /// Waits until a quorum queue has an up-to-date member on every node, and every node has written this to disk. After that,
    /// any single node can be killed.
    ///
    /// RabbitMQ 3.10 writes the file with the members a moment after the declaration. A node that is killed before has no member
    /// after its restart.
    ///
    /// - Returns: the leader's node.
    @discardableResult
    package func awaitQuorum(of queue: String) async throws -> PrivateBroker {
        let limit = Duration.seconds(120)
        var members: [QuorumMember] = []
        let found: PrivateBroker? = try await polling(within: limit, every: .milliseconds(100)) {
            members = try await quorum(of: queue)
            guard members.count == nodes.count, members.allSatisfy({ ["leader", "follower"].contains($0.state) }),
                let leader = members.first(where: { $0.state == "leader" }), let index = leader.commitIndex,
                members.allSatisfy({ ($0.commitIndex ?? -1) >= index })
            else { return nil }
            return node(leader.node)
        }
        guard let leader = found else {
            throw StackError(
                .deadline, "\(queue) did not have an up-to-date member on every node within \(limit): \(members)")
        }
        try await withThrowingTaskGroup(of: Void.self) { group in
            for node in nodes {
                group.addTask { _ = try await node.control(["eval", "[dets:sync(T) || T <- dets:all()]."]) }
            }
            try await group.waitForAll()
        }
        return leader
    }
}

// MARK: - Directory

/// What a cluster's directory stores between starts.
struct ClusterRecord: Sendable, Codable {
    static let fileName = "cluster.json"

    let names: [String]
    let directories: [String]
    let mapperPort: UInt16
    let secrets: BrokerSecrets
    let detached: Bool

    init(_ options: PrivateCluster.Options, mapperPort: UInt16, secrets: BrokerSecrets) {
        names = (1...options.nodes).map { "gaia-\($0)@localhost" }
        directories = (1...options.nodes).map { "node-\($0)" }
        self.secrets = secrets
        detached = options.detached
        self.mapperPort = mapperPort
    }

    /// The options of a node.
    func member(_ index: Int, in directory: StateDirectory, _ options: PrivateCluster.Options) -> PrivateBroker.Options
    {
        PrivateBroker.Options(
            directory: directory.file(directories[index]), management: false, settings: options.settings,
            detached: options.detached,
            membership: ClusterMembership(name: names[index], nodes: names, secrets: secrets))
    }
}

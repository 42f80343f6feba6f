/// The broker of a stack: one node, or a cluster.
protocol StackBroker: Sendable {
    var nodes: [PrivateBroker] { get }
    /// The URL with all nodes.
    var amqpURL: String { get }
    func stop() async throws
}

extension PrivateCluster: StackBroker {}

extension PrivateBroker: StackBroker {
    var nodes: [PrivateBroker] { [self] }
}

extension Stack {
    /// The broker of a directory, running or not; nil if it has none.
    static func loadBroker(in path: String) throws -> (any StackBroker)? {
        let directory = try StateDirectory(path)
        if directory.exists(ClusterRecord.fileName) { return try PrivateCluster(directory) }
        if directory.exists(BrokerRecord.fileName) { return try PrivateBroker.load(directory: path) }
        return nil
    }

    /// Starts the existing broker, or a new one with the requested number of nodes.
    static func startBroker(in path: String, _ options: Options) async throws -> any StackBroker {
        let present = try loadBroker(in: path)?.nodes.count
        let count = options.nodes ?? present ?? 1
        guard present ?? count == count else {
            throw StackError(
                .directory,
                "The broker in \(path) has \(present ?? 0) nodes, not \(count). Choose another directory, or remove it "
                    + "with `\(CommandName.lab) stack down --remove`."
            )
        }
        if count != 1 {
            return try await PrivateCluster.start(
                PrivateCluster.Options(
                    directory: path, nodes: count, settings: options.brokerSettings, detached: options.detached))
        }
        return try await PrivateBroker.start(
            PrivateBroker.Options(
                directory: path, management: options.management, settings: options.brokerSettings,
                detached: options.detached))
    }
}

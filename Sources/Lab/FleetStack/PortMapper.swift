import Glibc

/// Erlang's port mapper (epmd), run in the foreground for one broker or one cluster. With it, nodes find each other's ports, so
/// the nodes of a cluster share one.
struct PortMapper: Sendable {
    static let name = "port mapper"

    let port: UInt16
    let processes: ServerProcesses
    let detached: Bool

    var isAlive: Bool { processes.isAlive(Self.name) }

    private var log: String { processes.directory.file("output.log") }

    /// Starts it unless it runs. It is ready when this returns.
    func start() async throws {
        guard !isAlive else { return }
        // Without -daemon it stays in the foreground.
        let command = Command(
            executable: try BrokerPackage.locate().epmd, arguments: ["-address", "127.0.0.1", "-port", "\(port)"],
            directory: processes.directory.path, account: try PrivateBroker.account())
        let child = try processes.start(Self.name, command, parentDeathSignal: detached ? 0 : SIGKILL, log: log)
        let serves: Bool? = try await polling(within: .seconds(20)) {
            guard child.isRunning else { return false }
            return try await Probe.accepts(port) ? true : nil
        }
        guard serves == true else {
            throw StackError(.startFailed, "Erlang's port mapper did not start. \(tail(of: log))")
        }
    }

    /// Stops it with SIGTERM, or with SIGKILL after the time limit.
    func end(within limit: Duration = .seconds(5)) async throws {
        try await processes.end(Self.name, by: [(SIGTERM, limit)])
    }
}

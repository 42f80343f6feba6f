import AMQPClient
import FleetBroker
import FleetModel
import FleetStack
import FoundationEssentials
import Glibc
import Logging
import PostgresClient

/// The faults of the broker and the database.
extension Injector {
    func injectBrokerFault(_ fault: Fault, for length: Duration) async throws -> String {
        let broker = stack.broker
        switch fault {
        case .brokerRestart:
            let old = broker.processID
            try await broker.restart()
            return "process \(old) stopped, process \(broker.processID) started"
        case .brokerKill:
            let old = broker.processID
            try broker.kill()
            try await broker.startAgain()
            return "process \(old) killed, process \(broker.processID) started"
        case .brokerFreeze:
            return try await freeze(broker, for: length)
        case .memoryAlarm:
            // The broker always uses more than a millionth of the machine's memory.
            _ = try await broker.control(["set_vm_memory_high_watermark", "0.000001"])
            let alarms = try await broker.control(["eval", "rabbit_alarm:get_alarms()."])
            try await Task.sleep(for: length)
            _ = try await broker.control(["set_vm_memory_high_watermark", "0.4"])
            guard alarms.contains("memory") else { throw ChaosError("the broker raised no memory alarm: \(alarms)") }
            return "memory alarm raised and cleared"
        default: return try await refuseLogins(for: length)
        }
    }

    private var brokerLog: [Substring] { ((try? readText(stack.broker.logFile)) ?? "").split(separator: "\n") }

    private func refuseLogins(for length: Duration) async throws -> String {
        let broker = stack.broker
        func count() -> Int { brokerLog.count { $0.contains("invalid credentials") } }
        let before = count()
        _ = try await broker.control(["change_password", PrivateBroker.user, "another"])
        _ = try await broker.control(["close_all_connections", "chaos"])
        try await Task.sleep(for: length)
        try await chaosEventually("a login to be refused") { count() > before }
        _ = try await broker.control(["change_password", PrivateBroker.user, broker.password])
        return "\(count() - before) logins refused"
    }

    /// Sets the broker's acknowledgement timeout to one second. A channel reads the timeout when it opens, so all connections are
    /// closed, before and after.
    func shortenConsumerTimeout(_ probes: ProbeJobs, for length: Duration) async throws -> String {
        func set(timeout: Int, tick: Int) async throws {
            _ = try await stack.broker.control([
                "eval",
                "application:set_env(rabbit, consumer_timeout, \(timeout)), "
                    + "application:set_env(rabbit, channel_tick_interval, \(tick)).",
            ])
            _ = try await stack.broker.control(["close_all_connections", "chaos"])
        }
        func count() -> Int {
            brokerLog.count { $0.contains("delivery acknowledgement") || $0.contains("acknowledgement timed out") }
        }
        let before = count()
        try await set(timeout: 1_000, tick: 500)
        // Only some jobs of the workload take longer than a second. This one must start after the change: its message is acknowledged
        // after 10 s, and on a busy machine the change takes longer.
        try await probes.hold(1)
        try await Task.sleep(for: length)
        try await chaosEventually("a delivery to time out") { count() > before }
        let cut = count() - before
        try await set(timeout: 1_800_000, tick: 60_000)
        return "\(cut) acknowledgement timeouts in the broker's log"
    }

    private func freeze(_ node: PrivateBroker, for length: Duration) async throws -> String {
        try await withCleanup {
            try await node.pause()
            try await Task.sleep(for: length)
        } cleanup: {
            try node.resume()
        }
        return "\(node.nodeName) stopped for \(length.milliseconds) ms"
    }

    /// Deletes the queue of jobs, and waits until workers have declared it again.
    func deleteQueue() async throws -> FaultOutcome {
        let queue = FleetBroker.jobsQueue(ChaosSubsystem.name)
        let lost = try await observer.waiting(in: queue) ?? 0
        try await AMQPSession.withConnection(observer.amqp) { try await $0.deleteQueue(queue) }
        // Workers declare it again when the broker cancels their consumers.
        try await chaosEventually("\(queue) to exist again") {
            // The broker can be restarting, because the new queue has crashed its dead-letter supervisor.
            (try? await observer.waiting(in: queue)) != nil
        }
        // If a node of RabbitMQ 3.10 is killed sooner after the declaration, the queue exists but never gets a leader.
        try await Task.sleep(for: .seconds(4))
        var outcome = FaultOutcome("\(queue) deleted with \(lost) waiting messages")
        outcome.lostMessages = .ofSwiftWorkers
        return outcome
    }

    // MARK: Cluster

    func injectClusterFault(_ injection: Injection, for length: Duration) async throws -> String {
        guard let cluster = stack.cluster else { throw ChaosError("the broker is not a cluster") }
        let node = cluster.nodes[injection.choice % cluster.nodes.count]
        switch injection.fault {
        case .nodeKill:
            let id = node.processID
            try node.kill()
            try await Task.sleep(for: length)
            let note = try await bringBack([node]) { try await node.startAgain() }
            return "\(node.nodeName), process \(id), killed and started again\(note)"
        case .nodeFreeze:
            return try await freeze(node, for: length)
        case .nodePartition:
            return try await partition(node, of: cluster, silently: injection.choice.isMultiple(of: 2), for: length)
        default:
            let lost = cluster.nodes.filter { $0.nodeName != node.nodeName }.prefix(cluster.nodes.count / 2 + 1)
            for node in lost { try node.kill() }
            try await Task.sleep(for: length)
            let note = try await bringBack(Array(lost)) { try await cluster.startAgain() }
            return lost.map(\.nodeName).joined(separator: " and ") + " killed and started again\(note)"
        }
    }

    /// Starts nodes, and starts them once more if they are not ready in time. A node that starts while the others' connections
    /// break can wait for them forever.
    ///
    /// - Returns: a note for the evidence if a second start was necessary.
    private func bringBack(_ nodes: [PrivateBroker], _ start: () async throws -> Void) async throws -> String {
        do {
            try await start()
            return ""
        } catch let error as StackError where error.kind == .deadline {
            for node in nodes where node.isRunning { try node.kill() }
            for node in nodes { try await node.startAgain() }
            return " (needed a second start)"
        }
    }

    /// Isolates a node from the others: the kernel drops or rejects the packets between them. Clients still reach all nodes,
    /// which is harder for them to handle.
    private func partition(
        _ node: PrivateBroker, of cluster: PrivateCluster, silently: Bool, for length: Duration
    ) async throws -> String {
        let others = cluster.nodes.filter { $0.nodeName != node.nodeName }
        let (stopped, seen) = try await withCleanup {
            for other in others { try await PrivateNetwork.cut(node, other, silently: silently) }
            try await Task.sleep(for: length)
            return (try await PrivateNetwork.packetsBlocked(), try await node.control(["eval", "nodes()."]))
        } cleanup: {
            try await PrivateNetwork.restore()
        }
        guard stopped > 0 else { throw ChaosError("no packet was blocked between \(node.nodeName) and the others") }
        guard silently || others.allSatisfy({ !seen.contains($0.nodeName) }) else {
            throw ChaosError("\(node.nodeName) was still connected to \(seen)")
        }
        // RabbitMQ does not recover from a partition by itself. An operator has to restart a node.
        let note = try await bringBack([node]) { try await node.restart() }
        return "\(node.nodeName) isolated from \(others.count) nodes for \(length.milliseconds) ms, \(stopped) packets "
            + (silently ? "dropped" : "rejected")
            + ", connected to \(seen.filter { !$0.isWhitespace }), then restarted\(note)"
    }

    // MARK: Database

    func injectDatabaseFault(_ fault: Fault, for length: Duration) async throws -> String {
        let database = stack.database
        switch fault {
        case .databaseRestart:
            let old = database.processID
            try await database.restart()
            return "process \(old) stopped, process \(database.processID) started"
        case .databaseCrash:
            let old = database.processID
            try await database.stopImmediately()
            try await database.startAgain()
            return "process \(old) stopped without a checkpoint, process \(database.processID) recovered"
        case .commitCut: return try await cutCommits()
        case .databaseLock:
            try await observer.pool.withTransaction { session in
                try await session.execute(
                    PostgresStatement(name: "chaos-lock", sql: "lock table gaia.job in access exclusive mode"))
                try await Task.sleep(for: length)
            }
            return "gaia.job locked for \(length.milliseconds) ms"
        case .databaseStop:
            try await database.pause()
            try await Task.sleep(for: length)
            try database.resume()
            return "process \(database.processID) paused for \(length.milliseconds) ms"
        case .commitDelay: return try await delayCommits(for: length)
        case .connectionsFull: return try await takeConnections(for: length)
        default: return try await fillDisk()
        }
    }

    /// Ends server processes while they write a commit.
    private func cutCommits() async throws -> String {
        // On a fast disk a commit is too short to be caught reliably.
        try await setCommitDelay(.milliseconds(100))
        var ended = 0
        // There can be few commits, for example when the broker has a fault too.
        let limit = ChaosOptions.patience
        let deadline = ContinuousClock.now + limit
        while ended < 3 {
            // An earlier fault may have cut this connection. Then the next query uses another.
            let found = try? await observer.ask(
                """
                select count(pg_terminate_backend(pid)) from pg_stat_activity
                where backend_type = 'client backend' and application_name not like 'chaos%' and state = 'active'
                    and wait_event in ('WALSync', 'WALWrite', 'WALWriteLock', 'SyncRep')
                """)
            ended += Int(try found?.single().get(0, as: Int64.self) ?? 0)
            guard ContinuousClock.now < deadline else {
                throw ChaosError("only \(ended) of 3 server processes could be ended during a commit within \(limit)")
            }
        }
        try await setCommitDelay(.zero)
        return "\(ended) server processes ended while they wrote a commit"
    }

    /// A commit that takes at least this long was delayed.
    private static let commitTook: Duration = .milliseconds(80)

    private func delayCommits(for length: Duration) async throws -> String {
        try await setCommitDelay(.milliseconds(100))
        try await Task.sleep(for: length)
        // A commit that joins the wait of another one takes less time, so try several times.
        var took = Duration.zero
        for _ in 0..<20 where took < Self.commitTook {
            let began = ContinuousClock.now
            try await observer.pool.script("insert into chaos.probe values (1)")
            took = ContinuousClock.now - began
        }
        try await setCommitDelay(.zero)
        guard took >= Self.commitTook else { throw ChaosError("commits were not delayed: the last one took \(took)") }
        return "a commit took \(took.milliseconds) ms"
    }

    private func setCommitDelay(_ delay: Duration) async throws {
        _ = try await stack.database.psql("alter system set commit_delay = \(delay.milliseconds * 1_000)")
        _ = try await stack.database.psql("alter system set commit_siblings = 0")
        _ = try await stack.database.psql("select pg_reload_conf()")
    }

    /// Uses up all connections of the server, including those of the fleet, which it closes.
    private func takeConnections(for length: Duration) async throws -> String {
        var configuration = try PostgresConfiguration(url: stack.database.url)
        configuration.applicationName = "chaos hog"
        configuration.connectTimeout = .seconds(2)
        let logger = Logger(label: "gaia.chaos") { _ in SwiftLogNoOpLogHandler() }
        var hogs: [PostgresDedicated] = []
        var refused = 0
        // Several at once, since each takes some milliseconds to connect.
        func take() async {
            let taken: [PostgresDedicated?] = await withTaskGroup(of: PostgresDedicated?.self) { group in
                for _ in 0..<16 {
                    group.addTask { [configuration] in
                        let hog = PostgresDedicated(configuration: configuration, logger: logger)
                        if (try? await hog.connect()) != nil { return hog }
                        await hog.close()
                        return nil
                    }
                }
                return await group.reduce(into: []) { $0.append($1) }
            }
            hogs += taken.compactMap(\.self)
            refused += taken.count(where: { $0 == nil })
        }
        // First use up all free connections. Then close the fleet's, and keep taking connections so that it gets none.
        while refused == 0 { await take() }
        _ = try await observer.ask(
            """
            select count(pg_terminate_backend(pid)) from pg_stat_activity
            where backend_type = 'client backend' and application_name not like 'chaos%'
            """)
        let deadline = ContinuousClock.now + length
        while ContinuousClock.now < deadline {
            await take()
            try await Task.sleep(for: .milliseconds(20))
        }
        for hog in hogs { await hog.close() }
        return "\(hogs.count) connections used up, then \(refused) refused"
    }

    /// Fills the volume of the write-ahead log until the server ends with a panic.
    private func fillDisk() async throws -> String {
        guard let walVolume else {
            throw ChaosError(
                "database-disk-full needs a separate volume for the write-ahead log. Run as root, or skip this fault with "
                    + "--without database-disk-full")
        }
        try walVolume.fill()
        // The server needs a new log segment and has no space for it.
        var panic = ""
        let deadline = ContinuousClock.now + ChaosOptions.patience
        while panic.isEmpty {
            guard ContinuousClock.now < deadline else {
                try walVolume.empty()
                throw ChaosError("the database kept running without space for its write-ahead log")
            }
            do {
                // Not through the observer, which would wait for a server that another session has already brought down.
                _ = try await stack.database.psql("select pg_switch_wal(); insert into chaos.probe values (2)")
            } catch {
                panic = "\(error)"
            }
        }
        try walVolume.empty()
        try await chaosEventually("the database to be ready again") {
            if !stack.database.isRunning { try await stack.database.startAgain() }
            // The server may be about to end. The observer would wait for it, and nobody would start it again.
            guard (try? await stack.database.psql("select 1")) != nil else { return false }
            return (try? await observer.epoch()) != nil
        }
        let log = (try? readText(stack.database.logFile)) ?? ""
        guard log.contains("No space left on device") else {
            throw ChaosError("the database's log does not mention a full disk")
        }
        return "the database ended because its disk was full: \(panic.prefix(80))"
    }
}

/// A small tmpfs volume that can be filled up.
struct SmallVolume: Sendable {
    let path: String

    /// Mounts a volume.
    ///
    /// - Throws: ``ChaosError`` if this process is not allowed to mount.
    static func mount(at path: String, megabytes: Int) throws -> SmallVolume {
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        let code = Glibc.mount("tmpfs", path, "tmpfs", 0, "size=\(megabytes)m,mode=0755")
        guard code == 0 else { throw ChaosError(system: "cannot mount at \(path)") }
        return SmallVolume(path: path)
    }

    func unmount() throws {
        guard umount2(path, Int32(MNT_DETACH)) == 0 else { throw ChaosError(system: "cannot unmount \(path)") }
        guard rmdir(path) == 0 else { throw ChaosError(system: "cannot remove \(path)") }
    }

    private var ballast: String { "\(path)/ballast" }

    func fill() throws {
        let descriptor = open(ballast, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw ChaosError(system: "cannot write to \(path)") }
        defer { close(descriptor) }
        for size in [1 << 20, 4_096] {
            let bytes = [UInt8](repeating: 0, count: size)
            while write(descriptor, bytes, size) == size {}
        }
        guard errno == ENOSPC else { throw ChaosError(system: "cannot fill \(path)") }
    }

    func empty() throws {
        guard unlink(ballast) == 0 || errno == ENOENT else { throw ChaosError(system: "cannot remove \(ballast)") }
    }
}

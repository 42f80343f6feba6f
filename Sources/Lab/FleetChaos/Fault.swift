/// The faults that can be injected.
package enum Fault: String, Sendable, CaseIterable, Codable {
    // Processes of the fleet.
    /// Kills a worker (SIGKILL). Its supervisor starts another.
    case workerKill = "worker-kill"
    /// Pauses a worker (SIGSTOP) for less than its lease.
    case workerPause = "worker-pause"
    /// Pauses a worker for longer than its lease. When it resumes, other workers have claimed its jobs.
    case workerFreeze = "worker-freeze"
    /// Stops a worker (SIGTERM). It drains and returns the jobs that it has not started.
    case workerDrain = "worker-drain"
    /// Kills the leading dispatcher.
    case leaderKill = "leader-kill"
    /// Pauses the leading dispatcher until another one leads, and a while longer.
    case leaderFreeze = "leader-freeze"
    /// Cuts the leading dispatcher off from the broker, but not from the database, until another one does its work.
    case leaderCut = "leader-cut"
    /// Stops a dispatcher (SIGTERM).
    case dispatcherDrain = "dispatcher-drain"
    /// A worker cannot write its log, because the disk is full.
    case workerDiskFull = "worker-disk-full"
    /// A worker's clock is an hour fast or slow.
    case workerClock = "worker-clock"
    /// Kills a `gaia web`. Pull workers repeat their requests at the other one.
    case webKill = "web-kill"
    /// Kills a pull worker. The next one has another name, so the jobs wait for the end of the lease.
    case sessionKill = "session-kill"
    /// Pauses a pull worker for longer than its lease.
    case sessionFreeze = "session-freeze"

    // The broker.
    case brokerRestart = "broker-restart"
    /// Kills the broker and starts it again.
    case brokerKill = "broker-kill"
    /// Pauses the broker. Connections stay open, but nothing answers.
    case brokerFreeze = "broker-freeze"
    /// The broker accepts no messages, because of its memory alarm.
    case memoryAlarm = "memory-alarm"
    /// The broker closes all connections and rejects every login, as after a password change.
    case loginRefused = "login-refused"
    /// The broker's acknowledgement timeout is shorter than some jobs. It closes their channels and delivers the jobs again.
    case consumerTimeout = "consumer-timeout"
    /// The queue of jobs is deleted with its messages.
    case queueDelete = "queue-delete"
    /// Kills the broker and starts it with an empty disk.
    case brokerDiskLost = "broker-disk-lost"

    // A broker of several nodes.
    case nodeKill = "node-kill"
    case nodeFreeze = "node-freeze"
    /// One node cannot reach the others: packets between them are dropped or rejected. Clients still reach all nodes.
    case nodePartition = "node-partition"
    /// Kills a majority of the nodes and starts them again.
    case majorityLoss = "majority-loss"

    // The database.
    case databaseRestart = "database-restart"
    /// Stops the database without a checkpoint. It recovers from the write-ahead log.
    case databaseCrash = "database-crash"
    /// Ends server processes while they write a commit to disk. Their clients do not know the outcome.
    case commitCut = "commit-cut"
    /// Locks the table of jobs exclusively.
    case databaseLock = "database-lock"
    /// Delays every commit by 100 ms.
    case commitDelay = "commit-delay"
    /// Closes the fleet's connections and uses up all connections of the server.
    case connectionsFull = "connections-full"
    /// Fills the volume of the write-ahead log. PostgreSQL ends with a panic.
    case databaseDiskFull = "database-disk-full"
    /// Pauses all processes of the server. Connections stay open, but nothing answers.
    case databaseStop = "database-stop"
    /// Stops the fleet and restores the database from a dump that is some seconds old.
    case databaseRestore = "database-restore"
    /// Kills the database and promotes an asynchronous standby that lacks the last commits.
    case databaseFailover = "database-failover"
    /// Stops the database and promotes a synchronous standby.
    case databaseSwitch = "database-switch"
    /// An application calls the fleet's SQL functions and does not commit.
    case openTransaction = "open-transaction"
    /// An operator switches a subsystem between `fifo` and `fair` three times. So later faults meet it in the other mode.
    case modeSwitch = "mode-switch"

    // The network between one process and its servers.
    /// Blocks one direction. The data arrive later, as when TCP repeats lost packets.
    case linkMute = "link-mute"
    /// Resets the connections.
    case linkReset = "link-reset"
    /// Delays data by 500 ms in each direction.
    case linkDelay = "link-delay"
    /// Blocks all data between a worker and the database for longer than its lease. The connections stay open.
    case databaseMute = "database-mute"
    /// Resets a worker's connections to the database, including the one with its liveness lock. The server does not notice, and
    /// keeps the sessions and their locks for a while.
    case livenessReset = "liveness-reset"

    /// The part of the system that a fault affects. A part never has two faults at once, because their effects could not be told
    /// apart.
    package enum Part: Sendable, Hashable, Codable {
        case worker(Int)
        case dispatcher(Int)
        case web(Int)
        case session(Int)
        case leader
        case broker
        case database
    }

    /// The kind of part that it affects.
    enum Target { case worker, dispatcher, web, session, leader, process, broker, database }

    var target: Target {
        switch self {
        case .workerKill, .workerPause, .workerFreeze, .workerDrain, .workerDiskFull, .workerClock, .databaseMute,
            .livenessReset:
            .worker
        case .leaderKill, .leaderFreeze, .leaderCut: .leader
        case .webKill: .web
        case .sessionKill, .sessionFreeze: .session
        case .dispatcherDrain: .dispatcher
        case .brokerRestart, .brokerKill, .brokerFreeze, .memoryAlarm, .loginRefused, .consumerTimeout, .queueDelete,
            .brokerDiskLost, .nodeKill, .nodeFreeze, .nodePartition, .majorityLoss:
            .broker
        case .databaseRestart, .databaseCrash, .commitCut, .databaseLock, .commitDelay, .connectionsFull,
            .databaseDiskFull, .databaseStop, .databaseRestore, .databaseFailover, .databaseSwitch, .openTransaction,
            .modeSwitch:
            .database
        case .linkMute, .linkReset, .linkDelay: .process
        }
    }

    /// Whether no other fault can be active at the same time. A restore stops all processes, so others would have no target.
    var isExclusive: Bool { self == .databaseRestore }

    /// Whether it needs a broker of several nodes (true) or of one node (false); nil if both are possible.
    var needsCluster: Bool? {
        switch self {
        case .nodeKill, .nodeFreeze, .nodePartition, .majorityLoss: true
        case .brokerRestart, .brokerKill, .brokerFreeze, .memoryAlarm, .loginRefused, .consumerTimeout, .queueDelete,
            .brokerDiskLost:
            false
        default: nil
        }
    }

    /// How long it lasts, in milliseconds; 0 if it has no duration.
    func milliseconds(_ pace: ChaosOptions.Pace) -> ClosedRange<Int> {
        let isBrisk = pace == .brisk
        return switch self {
        case .workerKill, .workerDrain, .leaderKill, .dispatcherDrain, .brokerRestart, .brokerKill, .queueDelete,
            .databaseRestart, .databaseCrash, .linkReset, .commitCut, .databaseDiskFull, .webKill, .sessionKill,
            .leaderCut, .brokerDiskLost, .databaseSwitch:
            0...0
        case .databaseRestore, .databaseFailover, .openTransaction: isBrisk ? 1_000...3_000 : 8_000...30_000
        case .nodeKill, .majorityLoss: 500...2_000
        case .workerPause: 300...(isBrisk ? 1_500 : 3_000)
        case .workerFreeze, .sessionFreeze: isBrisk ? 6_000...7_000 : 6_000...12_000
        case .leaderFreeze: 1_500...4_000
        case .workerDiskFull, .workerClock: isBrisk ? 2_000...4_000 : 5_000...15_000
        case .brokerFreeze, .nodeFreeze: isBrisk ? 1_000...4_000 : 1_000...12_000
        case .memoryAlarm: isBrisk ? 3_000...4_000 : 60_000...60_000
        case .loginRefused: isBrisk ? 1_000...3_000 : 1_000...15_000
        case .consumerTimeout: isBrisk ? 6_000...8_000 : 10_000...20_000
        case .nodePartition: isBrisk ? 3_000...12_000 : 3_000...60_000
        case .databaseLock: 500...3_000
        case .commitDelay, .modeSwitch: 1_000...4_000
        case .connectionsFull: isBrisk ? 1_500...2_500 : 1_500...10_000
        case .linkMute: isBrisk ? 1_000...4_000 : 1_000...15_000
        case .linkDelay: 1_000...4_000
        case .databaseMute: isBrisk ? 6_000...7_000 : 6_000...20_000
        case .livenessReset: isBrisk ? 2_000...4_000 : 2_000...10_000
        case .databaseStop: isBrisk ? 2_000...6_000 : 2_000...15_000
        }
    }

    /// How long the part takes to recover, on a machine with two cores. The schedule has no other fault for it in this time.
    var recoverySeconds: Int {
        switch self {
        case .brokerRestart, .brokerKill: 9
        case .nodeKill, .majorityLoss: 9
        case .nodePartition, .nodeFreeze: 6
        case .databaseRestart, .databaseCrash, .databaseDiskFull, .connectionsFull: 4
        case .workerDiskFull, .workerClock: 3
        case .leaderCut, .openTransaction: 10
        case .brokerDiskLost, .databaseRestore, .databaseFailover, .databaseSwitch: 20
        // No other fault must disturb the measured time until another worker claims its jobs.
        case .workerKill: 4
        case .brokerFreeze, .memoryAlarm, .loginRefused, .consumerTimeout: 4
        case .queueDelete, .databaseMute, .databaseStop: 6
        default: 2
        }
    }
}

/// One scheduled fault.
package struct Injection: Sendable, Codable, Hashable {
    package let number: Int
    /// Milliseconds after the start of the load.
    package let at: Int
    package let fault: Fault
    package let part: Fault.Part
    package let milliseconds: Int
    /// A random number for other choices: a direction, a link, a node.
    package let choice: Int

    /// When its part should have recovered.
    var end: Int { at + milliseconds + fault.recoverySeconds * 1_000 }

    func with(number: Int, at: Int) -> Injection {
        Injection(number: number, at: at, fault: fault, part: part, milliseconds: milliseconds, choice: choice)
    }

    package var line: String {
        let seconds = Double(at) / 1_000
        let length = milliseconds > 0 ? " for \(milliseconds) ms" : ""
        return "\(number)  \(Seconds.text(seconds))  \(fault.rawValue) \(part.name)\(length)"
    }
}

extension Fault.Part {
    package var name: String {
        switch self {
        case .worker(let number): "worker-\(number)"
        case .dispatcher(let number): "dispatcher-\(number)"
        case .web(let number): "web-\(number)"
        case .session(let number): "session-\(number)"
        case .leader: "the leader"
        case .broker: "broker"
        case .database: "database"
        }
    }

    /// Faults of one group never overlap. All dispatchers are one group, since the leader is not known in advance.
    var group: String {
        switch self {
        case .worker, .web, .session: name
        case .dispatcher, .leader: "dispatchers"
        case .broker: "broker"
        case .database: "database"
        }
    }
}

/// Formats seconds with three decimals, for schedules and timelines.
enum Seconds {
    static func text(_ seconds: Double) -> String {
        let milliseconds = Int((seconds * 1_000).rounded())
        let rest = "\(milliseconds % 1_000)"
        return "\(milliseconds / 1_000)." + String(repeating: "0", count: 3 - rest.count) + rest + " s"
    }
}

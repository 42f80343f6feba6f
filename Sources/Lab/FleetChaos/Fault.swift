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

    /// The kind of part that it affects. `broker` has one node, and `cluster` has several.
    enum Target { case worker, dispatcher, web, session, leader, process, broker, cluster, database }

    /// What the schedule must know about a fault.
    struct Traits {
        let target: Target
        /// How long it lasts, in milliseconds; 0 if it has no duration.
        var brisk: ClosedRange<Int> = 0...0
        /// The same at the full pace, if that differs.
        var full: ClosedRange<Int>?
        /// How long the part takes to recover, on a machine with two cores. The schedule has no other fault for it in this time.
        var recoverySeconds = 2
    }

    var traits: Traits {
        switch self {
        // No other fault must disturb the measured time until another worker claims its jobs.
        case .workerKill: Traits(target: .worker, recoverySeconds: 4)
        case .workerPause: Traits(target: .worker, brisk: 300...1_500, full: 300...3_000)
        case .workerFreeze: Traits(target: .worker, brisk: 6_000...7_000, full: 6_000...12_000)
        case .workerDrain: Traits(target: .worker)
        case .leaderKill: Traits(target: .leader)
        case .leaderFreeze: Traits(target: .leader, brisk: 1_500...4_000)
        case .leaderCut: Traits(target: .leader, recoverySeconds: 10)
        case .dispatcherDrain: Traits(target: .dispatcher)
        case .workerDiskFull, .workerClock:
            Traits(target: .worker, brisk: 2_000...4_000, full: 5_000...15_000, recoverySeconds: 3)
        case .webKill: Traits(target: .web)
        case .sessionKill: Traits(target: .session)
        case .sessionFreeze: Traits(target: .session, brisk: 6_000...7_000, full: 6_000...12_000)
        case .brokerRestart, .brokerKill: Traits(target: .broker, recoverySeconds: 9)
        case .brokerFreeze: Traits(target: .broker, brisk: 1_000...4_000, full: 1_000...12_000, recoverySeconds: 4)
        case .memoryAlarm: Traits(target: .broker, brisk: 3_000...4_000, full: 60_000...60_000, recoverySeconds: 4)
        case .loginRefused: Traits(target: .broker, brisk: 1_000...3_000, full: 1_000...15_000, recoverySeconds: 4)
        case .consumerTimeout: Traits(target: .broker, brisk: 6_000...8_000, full: 10_000...20_000, recoverySeconds: 4)
        case .queueDelete: Traits(target: .broker, recoverySeconds: 6)
        case .brokerDiskLost: Traits(target: .broker, recoverySeconds: 20)
        case .nodeKill, .majorityLoss: Traits(target: .cluster, brisk: 500...2_000, recoverySeconds: 9)
        case .nodeFreeze: Traits(target: .cluster, brisk: 1_000...4_000, full: 1_000...12_000, recoverySeconds: 6)
        case .nodePartition: Traits(target: .cluster, brisk: 3_000...12_000, full: 3_000...60_000, recoverySeconds: 6)
        case .databaseRestart, .databaseCrash, .databaseDiskFull: Traits(target: .database, recoverySeconds: 4)
        case .commitCut: Traits(target: .database)
        case .databaseLock: Traits(target: .database, brisk: 500...3_000)
        case .commitDelay, .modeSwitch: Traits(target: .database, brisk: 1_000...4_000)
        case .connectionsFull: Traits(target: .database, brisk: 1_500...2_500, full: 1_500...10_000, recoverySeconds: 4)
        case .databaseStop: Traits(target: .database, brisk: 2_000...6_000, full: 2_000...15_000, recoverySeconds: 6)
        case .databaseRestore, .databaseFailover:
            Traits(target: .database, brisk: 1_000...3_000, full: 8_000...30_000, recoverySeconds: 20)
        case .databaseSwitch: Traits(target: .database, recoverySeconds: 20)
        case .openTransaction:
            Traits(target: .database, brisk: 1_000...3_000, full: 8_000...30_000, recoverySeconds: 10)
        case .linkMute: Traits(target: .process, brisk: 1_000...4_000, full: 1_000...15_000)
        case .linkReset: Traits(target: .process)
        case .linkDelay: Traits(target: .process, brisk: 1_000...4_000)
        case .databaseMute: Traits(target: .worker, brisk: 6_000...7_000, full: 6_000...20_000, recoverySeconds: 6)
        case .livenessReset: Traits(target: .worker, brisk: 2_000...4_000, full: 2_000...10_000)
        }
    }

    /// Whether no other fault can be active at the same time. A restore stops all processes, so others would have no target.
    var isExclusive: Bool { self == .databaseRestore }
}

/// One scheduled fault.
package struct Injection: Sendable, Codable, Hashable {
    package var number: Int
    /// Milliseconds after the start of the load.
    package var at: Int
    package let fault: Fault
    package let part: Fault.Part
    package let milliseconds: Int
    /// A random number for other choices: a direction, a link, a node.
    package let choice: Int

    /// When its part should have recovered.
    var end: Int { at + milliseconds + fault.traits.recoverySeconds * 1_000 }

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
        case .worker, .web, .session, .broker, .database: name
        case .dispatcher, .leader: "dispatchers"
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

/// A kind of problem that `gaia doctor` can find. Features can add their own.
package struct Fault: Sendable, Hashable {
    package enum Level: String, Sendable, CaseIterable {
        /// Jobs are lost or stuck, or will be soon.
        case error
        /// The fleet works, but is less safe than it could be, or will soon run into a limit.
        case warning
    }

    /// It never changes.
    package let code: String
    package let level: Level
    /// The problem and its consequence, in one sentence.
    package let summary: String
    /// Whether an ``Alarm`` reports it too.
    package let hasAlarm: Bool

    package init(_ code: String, _ level: Level, _ summary: String, hasAlarm: Bool = false) {
        (self.code, self.level, self.summary, self.hasAlarm) = (code, level, summary, hasAlarm)
    }
}

extension Fault {
    package static let ofEngine: [Fault] = [
        .exchangeMissing, .exchangeKind, .alternateExchangeMissing, .queueMissing, .queueKind, .bindingMissing,
        .deliveryLimitMissing, .deliveryLimitLow, .deadLetterExchange, .deadLetterStrategy, .overflowDrops,
        .queueUnlimited, .queueExpires, .messagesExpire, .jobsExpire, .queueUnavailable, .queueFull,
        .resultsUnpublished, .moveUnfinished,
        .userShared, .permissionMissing, .permissionWide, .tagWide, .guestPassword, .brokerVersion,
        .featureFlag, .consumerTimeoutShort, .memoryAlarm, .memoryHigh, .diskAlarm, .diskLow,
        .nodeDown, .clusterPartition, .queueSingleMember, .queueMembersFew, .brokerWithoutTLS, .managementWithoutTLS,
        .databaseWithoutTLS, .clockApart, .workerAbsent, .leaderAbsent, .consumerMissing, .claimsStalled,
        .queueUnserved, .rootDifferent, .rootUnreadable, .rootUnserved,
        .webAbsent, .deadMany, .unroutableMany, .scheduledOverdue, .programUserShared,
        .programUnconfined, .programArgumentsFree, .schemaBehind,
        .schemaAhead, .databaseVersion, .databaseStandby, .databaseEncoding, .fsyncOff, .fullPageWritesOff,
        .synchronousCommitOff, .standbyAsynchronous, .autovacuumOff, .connectionsNearLimit, .transactionOld,
        .databaseDiskFull, .tableLocked, .keepaliveSlow, .databaseRoleShared, .databaseRoleWide, .grantMissing,
    ]

    // MARK: Exchanges and queues

    package static let exchangeMissing = Fault(
        "exchange-missing", .error, "An exchange of the fleet is missing: messages to it are rejected.")
    package static let exchangeKind = Fault(
        "exchange-kind", .error, "An exchange has the wrong type, or is not durable.")
    package static let alternateExchangeMissing = Fault(
        "alternate-exchange-missing", .error,
        "gaia.jobs has no alternate exchange: jobs that match no queue are silently dropped.")
    package static let queueMissing = Fault(
        "queue-missing", .error, "A queue of the fleet is missing: its messages go to gaia.unroutable, or are lost.")
    package static let queueKind = Fault(
        "queue-kind", .error,
        "A queue is not a quorum queue, so it is lost with its node. Or gaia.ordered does not keep its order.")
    package static let moveUnfinished = Fault(
        "move-unfinished", .error,
        "gaia topology apply has not finished the move of a queue: its messages are safe, but nobody gets them.")
    package static let bindingMissing = Fault(
        "binding-missing", .error, "A queue is not bound to its exchange: it receives no messages.")
    package static let deliveryLimitMissing = Fault(
        "delivery-limit-missing", .error,
        "A queue has no delivery limit: a message that crashes workers is delivered again and again.")
    package static let deliveryLimitLow = Fault(
        "delivery-limit-low", .warning, "A delivery limit is too low: if several workers die, healthy jobs exceed it.")
    package static let deadLetterExchange = Fault(
        "dead-letter-exchange", .error,
        "A queue does not dead-letter to gaia.dead: messages that the broker dead-letters are lost.")
    package static let deadLetterStrategy = Fault(
        "dead-letter-strategy", .error,
        "A queue dead-letters at most once: a message can be lost on its way to gaia.dead.")
    package static let overflowDrops = Fault(
        "overflow-drops", .error, "A full queue drops messages instead of rejecting them.", hasAlarm: true)
    package static let queueUnlimited = Fault(
        "queue-unlimited", .warning,
        "A queue has no length limit: a backlog can fill the disk, and the disk alarm then blocks all publishers.")
    package static let queueExpires = Fault(
        "queue-expires", .error,
        "A queue has expires: while nobody consumes it, the broker deletes it with its messages.",
        hasAlarm: true)
    package static let messagesExpire = Fault(
        "messages-expire", .error, "A queue has message-ttl, and deletes the messages that wait for longer.",
        hasAlarm: true)
    package static let jobsExpire = Fault(
        "jobs-expire", .warning, "A queue has message-ttl: jobs that wait for longer are dead-lettered and do not run.",
        hasAlarm: true)
    package static let queueUnavailable = Fault(
        "queue-unavailable", .error,
        "A worker reaches the broker but cannot consume from a queue, for example because the queue has no majority.",
        hasAlarm: true)
    package static let queueFull = Fault(
        "queue-full", .error, "A queue of the fleet has reached its length limit, and refuses messages.", hasAlarm: true
    )
    package static let resultsUnpublished = Fault(
        "results-unpublished", .warning,
        "The broker refuses results or replies, for example because a subscriber's queue is full.", hasAlarm: true)

    // MARK: Users and rights

    package static let userShared = Fault(
        "user-shared", .warning, "Workers, dispatchers or gaia web share a broker user, and so their permissions.")
    package static let permissionMissing = Fault(
        "permission-missing", .error, "A user lacks a permission that its role needs.")
    package static let permissionWide = Fault(
        "permission-wide", .warning, "A user has more permissions than its role needs.")
    package static let tagWide = Fault("tag-wide", .warning, "A user has a tag that its role does not need.")
    package static let guestPassword = Fault(
        "guest-password", .warning, "The user guest can log in with its default password.")

    // MARK: The broker's nodes

    package static let brokerVersion = Fault(
        "broker-version", .error, "RabbitMQ is older than 3.10: it cannot dead-letter at least once.")
    package static let featureFlag = Fault(
        "feature-flag", .warning, "A stable feature flag is disabled: the next version of RabbitMQ may not start.")
    package static let consumerTimeoutShort = Fault(
        "consumer-timeout-short", .error,
        "The consumer timeout is below two minutes: the broker can take back a message and close the worker's channel."
    )
    package static let memoryAlarm = Fault(
        "memory-alarm", .error, "A node is out of memory: all publishers are blocked.", hasAlarm: true)
    package static let memoryHigh = Fault("memory-high", .warning, "A node is close to its memory limit.")
    package static let diskAlarm = Fault(
        "disk-alarm", .error, "A node is out of disk space: all publishers are blocked.", hasAlarm: true)
    package static let diskLow = Fault("disk-low", .warning, "A node is low on disk space.")
    package static let nodeDown = Fault("node-down", .error, "A node of the cluster is down.")
    package static let clusterPartition = Fault(
        "cluster-partition", .error, "Nodes of the cluster have lost contact with each other.")
    package static let queueSingleMember = Fault(
        "queue-single-member", .error, "A queue in a cluster has only one member: it stops when that node is down.")
    package static let queueMembersFew = Fault(
        "queue-members-few", .warning, "A queue has fewer members than the cluster could provide.")

    // MARK: Links

    package static let brokerWithoutTLS = Fault(
        "broker-without-tls", .warning, "Jobs and passwords are sent over the network unencrypted.")
    package static let managementWithoutTLS = Fault(
        "management-without-tls", .warning, "The management user's password is sent over the network unencrypted.")
    package static let databaseWithoutTLS = Fault(
        "database-without-tls", .warning, "The contents of the ledger are sent over the network unencrypted.")
    package static let clockApart = Fault(
        "clock-apart", .warning,
        "Two clocks differ: times in logs and results are misleading, and certificates may fail.")

    // MARK: The fleet at work

    package static let workerAbsent = Fault(
        "worker-absent", .error, "No worker is running: no jobs run.", hasAlarm: true)
    package static let leaderAbsent = Fault(
        "leader-absent", .error, "There is no leader: retries, scheduled jobs and jobs of dead workers are stuck.",
        hasAlarm: true)
    package static let consumerMissing = Fault(
        "consumer-missing", .error, "A process is running but does not consume from its queue.", hasAlarm: true)
    package static let claimsStalled = Fault(
        "claims-stalled", .error, "A worker has received jobs and has free slots, but claims none.", hasAlarm: true)
    package static let queueUnserved = Fault(
        "queue-unserved", .error, "A queue or a backlog has jobs, but no worker serves it.", hasAlarm: true)
    package static let rootDifferent = Fault(
        "root-different", .error,
        "A worker's root is another directory or bucket than the fleet's, so it runs none of that root's jobs.",
        hasAlarm: true)
    package static let rootUnreadable = Fault(
        "root-unreadable", .error, "A worker cannot read one of its roots, so it runs none of that root's jobs.",
        hasAlarm: true)
    package static let rootUnserved = Fault(
        "root-unserved", .error,
        "Jobs wait for a root, a credential, a command or a key that no live worker for their type has.", hasAlarm: true
    )
    package static let webAbsent = Fault(
        "web-absent", .error, "A subsystem that gaia web serves has jobs in its queue, but no gaia web takes them.",
        hasAlarm: true)
    package static let deadMany = Fault(
        "dead-many", .warning, "There are many dead-lettered messages in gaia.dead.", hasAlarm: true)
    package static let unroutableMany = Fault(
        "unroutable-many", .warning, "There are many messages in gaia.unroutable.", hasAlarm: true)
    package static let scheduledOverdue = Fault(
        "scheduled-overdue", .warning, "Scheduled jobs or retries are overdue.", hasAlarm: true)
    package static let programUserShared = Fault(
        "program-user-shared", .warning,
        "Programs started by jobs run as the same user as the worker or its browsers, so they are not fully separated.",
        hasAlarm: true)
    package static let programUnconfined = Fault(
        "program-unconfined", .warning,
        "A worker runs programs without Landlock, so they can use all files that their user can.", hasAlarm: true)
    package static let programArgumentsFree = Fault(
        "program-arguments-free", .warning,
        "A command takes free arguments or a free directory, so whoever can send its jobs can probably run any code there.",
        hasAlarm: true)

    // MARK: The database

    package static let schemaBehind = Fault(
        "schema-behind", .error, "The database schema is missing or older than this program.")
    package static let schemaAhead = Fault("schema-ahead", .warning, "The database schema is newer than this program.")
    package static let databaseVersion = Fault("database-version", .error, "PostgreSQL is older than 15.")
    package static let databaseStandby = Fault(
        "database-standby", .error, "The database is a read-only standby.", hasAlarm: true)
    package static let databaseEncoding = Fault(
        "database-encoding", .error, "The database's encoding is not UTF8: payloads cannot be stored.")
    package static let fsyncOff = Fault(
        "fsync-off", .error, "fsync is off: if the machine crashes, the ledger can be destroyed.")
    package static let fullPageWritesOff = Fault(
        "full-page-writes-off", .error,
        "full_page_writes is off: if the machine crashes, pages of the ledger can be corrupted.")
    package static let synchronousCommitOff = Fault(
        "synchronous-commit-off", .warning,
        "synchronous_commit is off: a crash can undo your own transactions, with the jobs that they enqueue. The fleet's sessions turn it on."
    )
    package static let standbyAsynchronous = Fault(
        "standby-asynchronous", .warning,
        "A standby is asynchronous: if it is promoted, the last commits are lost and finished jobs run again.")
    package static let autovacuumOff = Fault(
        "autovacuum-off", .warning, "autovacuum is off: the ledger grows without limit.")
    package static let connectionsNearLimit = Fault(
        "connections-near-limit", .warning, "The database is close to its connection limit.", hasAlarm: true)
    package static let transactionOld = Fault(
        "transaction-old", .warning,
        "A transaction has been open for a long time: vacuum cannot remove rows that it might still read.")
    package static let databaseDiskFull = Fault(
        "database-disk-full", .error, "The database's disk is full: jobs cannot start or end.", hasAlarm: true)
    package static let tableLocked = Fault(
        "table-locked", .error, "Another session has locked a table of the fleet: jobs wait until it ends.",
        hasAlarm: true)
    package static let keepaliveSlow = Fault(
        "keepalive-slow", .warning, "If a machine disappears, the database keeps its session and locks for a long time."
    )
    package static let databaseRoleShared = Fault(
        "database-role-shared", .warning, "Workers, dispatchers or gaia web share a database role.")
    package static let databaseRoleWide = Fault(
        "database-role-wide", .warning, "A role has more privileges than it needs, such as changing the schema.")
    package static let grantMissing = Fault(
        "grant-missing", .error, "A role lacks a privilege on a table or function of the fleet.")
}

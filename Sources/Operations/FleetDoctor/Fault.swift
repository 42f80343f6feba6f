/// Every problem that `gaia doctor` can find. The raw value is its code, which never changes.
package enum Fault: String, Sendable, CaseIterable {
    // Exchanges and queues
    case exchangeMissing = "exchange-missing"
    case exchangeKind = "exchange-kind"
    case alternateExchangeMissing = "alternate-exchange-missing"
    case queueMissing = "queue-missing"
    case queueKind = "queue-kind"
    case bindingMissing = "binding-missing"
    case deliveryLimitMissing = "delivery-limit-missing"
    case deliveryLimitLow = "delivery-limit-low"
    case deadLetterExchange = "dead-letter-exchange"
    case deadLetterStrategy = "dead-letter-strategy"
    case overflowDrops = "overflow-drops"
    case queueUnlimited = "queue-unlimited"
    // Users and rights
    case userShared = "user-shared"
    case permissionMissing = "permission-missing"
    case permissionWide = "permission-wide"
    case tagWide = "tag-wide"
    case guestPassword = "guest-password"
    // The broker's nodes
    case brokerVersion = "broker-version"
    case featureFlag = "feature-flag"
    case consumerTimeoutShort = "consumer-timeout-short"
    case consumerTimeoutTight = "consumer-timeout-tight"
    case memoryAlarm = "memory-alarm"
    case memoryHigh = "memory-high"
    case diskAlarm = "disk-alarm"
    case diskLow = "disk-low"
    case nodeDown = "node-down"
    case clusterPartition = "cluster-partition"
    case queueSingleMember = "queue-single-member"
    case queueMembersFew = "queue-members-few"
    // Links
    case brokerWithoutTLS = "broker-without-tls"
    case managementWithoutTLS = "management-without-tls"
    case databaseWithoutTLS = "database-without-tls"
    case clockApart = "clock-apart"
    // The fleet at work
    case workerAbsent = "worker-absent"
    case leaderAbsent = "leader-absent"
    case consumerMissing = "consumer-missing"
    case claimsStalled = "claims-stalled"
    case queueUnserved = "queue-unserved"
    case webAbsent = "web-absent"
    case offersStuck = "offers-stuck"
    case sessionWaiting = "session-waiting"
    case deadMany = "dead-many"
    case unroutableMany = "unroutable-many"
    case scheduledOverdue = "scheduled-overdue"
    case programUserShared = "program-user-shared"
    // The database
    case schemaBehind = "schema-behind"
    case schemaAhead = "schema-ahead"
    case databaseVersion = "database-version"
    case databaseStandby = "database-standby"
    case databaseEncoding = "database-encoding"
    case fsyncOff = "fsync-off"
    case fullPageWritesOff = "full-page-writes-off"
    case synchronousCommitOff = "synchronous-commit-off"
    case standbyAsynchronous = "standby-asynchronous"
    case autovacuumOff = "autovacuum-off"
    case connectionsNearLimit = "connections-near-limit"
    case transactionOld = "transaction-old"
    case keepaliveSlow = "keepalive-slow"
    case databaseRoleShared = "database-role-shared"
    case databaseRoleWide = "database-role-wide"
    case grantMissing = "grant-missing"

    package var code: String { rawValue }
    package var level: Level { facts.level }
    /// The problem and its consequence, in one sentence.
    package var summary: String { facts.summary }

    private var facts: (level: Level, summary: String) {
        switch self {
        case .exchangeMissing: (.error, "An exchange of the fleet is missing: messages to it are rejected.")
        case .exchangeKind: (.error, "An exchange has the wrong type, or is not durable.")
        case .alternateExchangeMissing:
            (.error, "gaia.jobs has no alternate exchange: jobs that match no queue are silently dropped.")
        case .queueMissing:
            (.error, "A queue of the fleet is missing: its messages go to gaia.unroutable, or are lost.")
        case .queueKind: (.error, "A queue is not a quorum queue: it is lost with its node, and has no delivery limit.")
        case .bindingMissing: (.error, "A queue is not bound to its exchange: it receives no messages.")
        case .deliveryLimitMissing:
            (.error, "A queue has no delivery limit: a message that crashes workers is delivered again and again.")
        case .deliveryLimitLow:
            (.warning, "A delivery limit is too low: if several workers die, healthy jobs exceed it.")
        case .deadLetterExchange:
            (.error, "A queue does not dead-letter to gaia.dead: messages that the broker dead-letters are lost.")
        case .deadLetterStrategy:
            (.error, "A queue dead-letters at most once: a message can be lost on its way to gaia.dead.")
        case .overflowDrops: (.error, "A full queue drops messages instead of rejecting them.")
        case .queueUnlimited:
            (
                .warning,
                "A queue has no length limit: a backlog can fill the disk, and the disk alarm then blocks all publishers."
            )
        case .userShared: (.warning, "Workers, dispatchers or gaia web share a broker user, and so their permissions.")
        case .permissionMissing: (.error, "A user lacks a permission that its role needs.")
        case .permissionWide: (.warning, "A user has more permissions than its role needs.")
        case .tagWide: (.warning, "A user has a tag that its role does not need.")
        case .guestPassword: (.warning, "The user guest can log in with its default password.")
        case .brokerVersion: (.error, "RabbitMQ is older than 3.10: it cannot dead-letter at least once.")
        case .featureFlag:
            (.warning, "A stable feature flag is disabled: the next version of RabbitMQ may not start.")
        case .consumerTimeoutShort:
            (
                .error,
                "The consumer timeout is shorter than the longest job: the broker redelivers it and closes the worker's channel."
            )
        case .consumerTimeoutTight:
            (
                .warning,
                "The consumer timeout is too short for a job that first waits for a long job and then runs as long."
            )
        case .memoryAlarm: (.error, "A node is out of memory: all publishers are blocked.")
        case .memoryHigh: (.warning, "A node is close to its memory limit.")
        case .diskAlarm: (.error, "A node is out of disk space: all publishers are blocked.")
        case .diskLow: (.warning, "A node is low on disk space.")
        case .nodeDown: (.error, "A node of the cluster is down.")
        case .clusterPartition: (.error, "Nodes of the cluster have lost contact with each other.")
        case .queueSingleMember: (.error, "A queue in a cluster has only one member: it stops when that node is down.")
        case .queueMembersFew: (.warning, "A queue has fewer members than the cluster could provide.")
        case .brokerWithoutTLS: (.warning, "Jobs and passwords are sent over the network unencrypted.")
        case .managementWithoutTLS: (.warning, "The management user's password is sent over the network unencrypted.")
        case .databaseWithoutTLS: (.warning, "The contents of the ledger are sent over the network unencrypted.")
        case .clockApart:
            (.warning, "Two clocks differ: times in logs and results are misleading, and certificates may fail.")
        case .workerAbsent: (.error, "No worker is running: no jobs run.")
        case .leaderAbsent:
            (.error, "There is no leader: retries, scheduled jobs and jobs of dead workers are stuck.")
        case .consumerMissing: (.error, "A process is running but does not consume from its queue.")
        case .claimsStalled: (.error, "A worker has received jobs and has free slots, but claims none.")
        case .queueUnserved: (.error, "A queue has jobs, but no worker serves it.")
        case .webAbsent: (.error, "A pull subsystem has jobs in its queue, but no gaia web offers them.")
        case .offersStuck: (.error, "Jobs wait for a pull worker, but no live worker can take them.")
        case .sessionWaiting: (.warning, "A session has asked a question and waits for a person.")
        case .deadMany: (.warning, "There are many dead-lettered messages in gaia.dead.")
        case .unroutableMany: (.warning, "There are many messages in gaia.unroutable.")
        case .scheduledOverdue: (.warning, "Scheduled jobs or retries are overdue.")
        case .programUserShared:
            (
                .warning,
                "Programs started by jobs run as the same user as the worker or its browsers, and can read their files."
            )
        case .schemaBehind: (.error, "The database schema is missing or older than this program.")
        case .schemaAhead: (.warning, "The database schema is newer than this program.")
        case .databaseVersion: (.error, "PostgreSQL is older than 15.")
        case .databaseStandby: (.error, "The database is a read-only standby.")
        case .databaseEncoding: (.error, "The database's encoding is not UTF8: payloads cannot be stored.")
        case .fsyncOff: (.error, "fsync is off: if the machine crashes, the ledger can be destroyed.")
        case .fullPageWritesOff:
            (.error, "full_page_writes is off: if the machine crashes, pages of the ledger can be corrupted.")
        case .synchronousCommitOff:
            (.error, "synchronous_commit is off: a crash can lose the result of a finished job, which then runs again.")
        case .standbyAsynchronous:
            (
                .warning,
                "A standby is asynchronous: if it is promoted, the last commits are lost and finished jobs run again."
            )
        case .autovacuumOff: (.warning, "autovacuum is off: the ledger grows without limit.")
        case .connectionsNearLimit: (.warning, "The database is close to its connection limit.")
        case .transactionOld:
            (
                .warning,
                "A transaction has been open for a long time: vacuum cannot remove rows that it might still read."
            )
        case .keepaliveSlow:
            (.warning, "If a machine disappears, the database keeps its session and locks for a long time.")
        case .databaseRoleShared: (.warning, "Workers, dispatchers or gaia web share a database role.")
        case .databaseRoleWide: (.warning, "A role has more privileges than it needs, such as changing the schema.")
        case .grantMissing: (.error, "A role lacks a privilege on a table or function of the fleet.")
        }
    }
}

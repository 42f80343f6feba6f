import AMQPClient
import FleetBroker
import FleetModel
import FleetStack
import PostgresClient

/// Faults that the fleet must work around. Each lasts until the fleet has done so, and that time is its recovery.
extension Injector {
    func cutLeader(_ probes: ProbeJobs, silently: Bool) async throws -> FaultOutcome {
        let supervisor = try await leader()
        let process = supervisor.process
        for link in supervisor.brokerLinks {
            if silently { link.set(FaultyLink.Impairment(muted: [.outbound, .inbound])) } else { link.setDown(true) }
        }
        defer { for link in supervisor.brokerLinks { link.set(FaultyLink.Impairment()) } }
        let began = clock.now
        // Only a leader with a broker can publish this job.
        try await probes.enqueue("due")
        let stuck = try await probes.awaitEnd()
        return FaultOutcome(
            "\(process) cut off from the broker, its connections \(silently ? "muted" : "reset")",
            recovery: stuck.isEmpty ? clock.now - began : nil, stuck: stuck)
    }

    /// More jobs than the leader publishes in one round. A leader that repeats its round for ever does not reach the last ones.
    private static let unrelatedJobs = 600

    /// Calls each SQL function for applications in a transaction of its own, and leaves them all open.
    func leaveTransactionsOpen(_ probes: ProbeJobs, committing: Bool, for length: Duration) async throws -> FaultOutcome
    {
        let (calls, held) = try await prepareCalls(probes)
        var outcome = FaultOutcome(
            "\(calls.count + 1) transactions left open, then \(committing ? "committed" : "rolled back")")
        try await withOpenTransactions(calls[...], committing: committing) {
            try await withApplication { session in
                let delayed = try await cancelDelayedJob(probes, in: session)
                // The claim of this message meets the row that an open transaction has inserted.
                let twin = try Job(ProbeWork(), key: "\(probes.prefix)new")
                try await AMQPPublisher.publishInsisting([twin.message()], observer.amqp, logger: observer.logger)
                probes.openGate()
                try await chaosEventually("the delayed job to be due") {
                    try await !observer.insist(
                        "select from gaia.job where \(probes.named()) and key = '\(delayed)' and not_before < now()"
                    ).isEmpty
                }
                let began = clock.now
                try await probes.enqueue("unrelated", count: Self.unrelatedJobs)
                outcome.stuck = try await probes.awaitEnd(except: held + [delayed])
                if outcome.stuck.isEmpty { outcome.recovery = clock.now - began }
                try await Task.sleep(for: length)
                try await session.script(committing ? "commit" : "rollback")
            }
        }
        return outcome
    }

    /// Brings probe jobs and locks into the states that the functions need.
    ///
    /// - Returns: the calls, and the keys of the unfinished jobs that they lock.
    private func prepareCalls(_ probes: ProbeJobs) async throws -> (calls: [String], held: [String]) {
        let (prefix, subsystem, type) = (probes.prefix, ProbeJobs.subsystem, ProbeWork.type)
        for end in ["discarded", "indeterminate"] { try await probes.enqueue(end, payload: #"{"end": "\#(end)"}"#) }
        try await probes.finish()
        try await probes.hold(2 * ProbeJobs.slots)
        guard let running = try await probes.tokens("running").keys.min(),
            let queued = try await probes.tokens("queued").keys.max(),
            let upstream = try await probes.tokens("queued").keys.min()
        else { throw ChaosError("no probe job runs, or none is queued") }
        // One job waits for the job that is cancelled, and one for an unrelated job.
        for (name, key) in [("blocked", queued), ("released", upstream)] {
            _ = try await observer.insist(
                """
                select gaia.enqueue_after(
                    '[{"job": "\(subsystem)/\(key)", "always": true}]', '\(type)', '{}', '\(prefix)\(name)')
                """)
        }
        // These locks have their own names, because a job that needs one of them would be right to wait.
        func lock(_ name: String) async throws -> String {
            let sql = "select gaia.lock_queue('\(prefix)\(name)', 'chaos', '1 hour', '1 hour')"
            return "'\(prefix)\(name)', \(try await observer.insist(sql).single().get(0, as: Int64.self))"
        }
        let calls = [
            "enqueue('\(type)', '{}', '\(prefix)new')",
            #"enqueue_after('["\#(subsystem)/\#(upstream)"]', '\#(type)', '{}', '\#(prefix)after')"#,
            "cancel('\(subsystem)', '\(running)')", "cancel('\(subsystem)', '\(queued)')",
            "cancel('\(subsystem)', '\(prefix)absent')", "retry('\(subsystem)', '\(prefix)discarded-1')",
            "resolve('\(subsystem)', '\(prefix)indeterminate-1', 'succeeded')",
            "lock_try('\(prefix)try', 'chaos', '1 s')", "lock_queue('\(prefix)queue', 'chaos', '1 s', '1 s')",
            "lock_poll(\(try await lock("poll")))", "lock_renew(\(try await lock("renew")), '1 s')",
            "lock_release(\(try await lock("release")))", "lock_check(\(try await lock("check")))",
        ]
        return (calls, [running, queued, "\(prefix)blocked"])
    }

    /// Cancels a delayed job before it is due, and leaves the transaction open. Tries a longer delay if it was too late.
    ///
    /// - Returns: the job's key.
    private func cancelDelayedJob(_ probes: ProbeJobs, in session: PostgresSession) async throws -> String {
        for seconds in [1, 4, 16, 64] {
            try await probes.enqueue("delayed-\(seconds)", delay: .seconds(seconds))
            let key = "\(probes.prefix)delayed-\(seconds)-1"
            try await session.script("begin; select gaia.cancel('\(ProbeJobs.subsystem)', '\(key)')")
            if try await probes.tokens("scheduled")[key] != nil { return key }
            try await session.script("rollback")
        }
        throw ChaosError("no delayed job could be cancelled before it was due")
    }

    private func withOpenTransactions(
        _ calls: ArraySlice<String>, committing: Bool, _ body: () async throws -> Void
    ) async throws {
        guard let call = calls.first else { return try await body() }
        try await withApplication { session in
            try await session.script("begin; select gaia.\(call)")
            try await withOpenTransactions(calls.dropFirst(), committing: committing, body)
            try await session.script(committing ? "commit" : "rollback")
        }
    }

    /// Runs `body` with a new session of the database.
    func withApplication<Value>(_ body: (PostgresSession) async throws -> Value) async throws -> Value {
        var configuration = try Observer.configuration(stack.database.url)
        configuration.applicationName = "chaos application"
        let connection = PostgresDedicated(configuration: configuration, logger: observer.logger)
        return try await withCleanup({ try await body(connection.connect()) }, cleanup: connection.close)
    }
}

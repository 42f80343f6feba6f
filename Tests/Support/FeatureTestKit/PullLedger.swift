import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

/// A ledger with an intake, a leader and a credential, for tests of pull workers.
package struct PullLedger: Sendable {
    package let ledger: Ledger
    package let intake: WorkerEpoch
    package let term: Int64
    package let token: PullCredential

    package init(ledger: Ledger, intake: WorkerEpoch, term: Int64, token: PullCredential) {
        (self.ledger, self.intake, self.term, self.token) = (ledger, intake, term, token)
    }

    package var store: FleetStore { ledger.store }

    /// Tests make tasks older instead of waiting.
    package static let affinityWait: Duration = .seconds(3_600)
    package static let plugins = PullPlugins(
        choosers: [SessionTask.chooser(affinityWait: affinityWait)], members: [SessionsFeature().pullMembers])

    package static func with(isAlone: Bool = false, _ body: @Sendable (PullLedger) async throws -> Void) async throws {
        try await Ledger.with(isAlone: isAlone) { ledger in
            let store = ledger.store
            // A claim stops picking tasks after a second, and would return fewer on a slow machine.
            try await ledger.pool.script(
                """
                do $$ begin execute replace(
                    pg_get_functiondef('gaia.pick'::regproc), $t$interval '1 second'$t$, $t$interval '1 hour'$t$);
                end $$
                """)
            let intake = try await store.register(
                WorkerRegistration(
                    name: "web", host: "here", processID: 1, subsystems: ["session"], slots: 1, mode: .intake),
                lease: .seconds(3_600))
            let token = PullCredential(principal: "token:t:0", scopes: ["session", "test"])
            try await body(
                PullLedger(ledger: ledger, intake: intake, term: try await store.beginTerm(name: "d"), token: token))
        }
    }

    @discardableResult
    package func offer(
        _ key: String, lesson: String? = nil, priority: Int? = nil, capabilities: [String]? = nil,
        paths: [String]? = nil
    ) async throws -> String {
        var job = try Job(SessionTask(title: key, lesson: lesson, capabilities: capabilities, paths: paths), key: key)
        job.priority = priority ?? 0
        return try await offer(job)
    }

    /// Stores a job as the intake does.
    @discardableResult
    package func offer(_ job: Job) async throws -> String {
        let request = ClaimRequest(job: job, payload: try RawJSON(job.payload).text, attemptsMax: job.attemptsMax ?? 0)
        return try await store.store([request], by: intake)[0].word
    }

    /// Stores jobs of the subsystem `test`, in this order. Call `serveByPull` first.
    package func offer(_ keys: [String], type: JobType = "test.work.v1") async throws {
        for key in keys { try await offer(Job(type: type, key: key, payload: Array("{}".utf8))) }
    }

    /// Registers a worker of the subsystem `test`.
    package func worker(_ name: String, configure: (inout PullProfile) -> Void = { _ in }) async throws -> PullCaller {
        try await session(name) {
            ($0.subsystems, $0.continues) = (["test"], false)
            configure(&$0)
        }
    }

    package func session(_ name: String, configure: (inout PullProfile) -> Void = { _ in }) async throws -> PullCaller {
        var profile = PullProfile(name: name, host: "here", subsystems: ["session"])
        (profile.slots, profile.continues) = (100, true)
        configure(&profile)
        return PullCaller(
            token, owner: try await store.register(profile, with: token, lease: noTimeLimit).owner)
    }

    package func claim(_ caller: PullCaller, atMost count: Int = 100, request: String? = nil) async throws -> [ClaimID]
    {
        let request = PullRequest(caller, id: request ?? "\(UInt64.random(in: 0 ... .max))", jobsMax: count)
        return try await store.claim(request, plugins: Self.plugins).claims
    }

    /// Makes a claim that must get no job, as the first try of a request that then waits.
    package func waiting(_ caller: PullCaller) async throws -> WaitingWorker {
        let answer = try await store.claim(PullRequest(caller, id: "\(UInt64.random(in: 0 ... .max))", jobsMax: 1))
        try #require(answer.jobs.isEmpty)
        return answer.worker
    }

    package func keys(_ caller: PullCaller, atMost count: Int = 100) async throws -> [String] {
        try await claim(caller, atMost: count).map(\.identity.key)
    }

    /// Asks a person about a task, and returns the number of the task's last question.
    @discardableResult
    package func ask(_ question: String, _ claim: ClaimID, by caller: PullCaller) async throws -> Int {
        _ = try await store.extend([(claim, nil, nil)], additions: [ReportAddition(question: question)], by: caller)
        return try await store.questions(ofTask: claim.identity.key).last?.number ?? 0
    }

    /// Ends an attempt as `gaia web` does without a broker: the leader publishes the result.
    ///
    /// - Parameter verb: nil for the one that goes with the outcome.
    /// - Returns: the job's new state; nil if the claim is stale.
    @discardableResult
    package func settle(
        _ claim: ClaimID, _ outcome: Outcome = .succeeded(output: "1"), by caller: PullCaller, verb: String? = nil,
        note: String? = nil
    ) async throws -> JobState? {
        let usual: PullVerb =
            switch outcome {
            case .succeeded, .succeededWithoutOutput: .complete
            case .handedBack: .release
            case .snoozed: .snooze
            case .suspended: .suspend
            default: .fail
            }
        let report = PullReport(
            verb.flatMap(PullVerb.init) ?? usual, [PulledOutcome(claim, outcome, note: note)], by: caller)
        let receipt = try await store.complete(report, retryAgeMax: RetryPolicy.ageDefault)[0]
        if let delivery = receipt.delivery(isPublished: false, verb: report.verb) {
            try await store.settle(pulled: [delivery])
        }
        return receipt.state
    }

    /// The leader's check of all backlogs.
    ///
    /// - Returns: how many deliveries it has ended.
    @discardableResult
    package func sweep() async throws -> Int {
        try await value(
            "select coalesce(sum(gaia.sweep_backlog(name)), 0)::int8 from (select name from gaia.subsystem order by name) s"
        )
    }

    /// Does what the leader does after a lease without a renewal.
    package func expireLease(of caller: PullCaller) async throws {
        let renewal = try await store.workerLiveness().first { $0.owner == caller.owner }?.renewedAt
        #expect(try await store.endEpoch(of: caller.owner, since: renewal, term: term))
        try await sweep()
    }

    /// Makes all offers older than the affinity wait.
    package func passAffinityWait() async throws {
        try await ledger.pool.script(
            "select fixture.age('task entered', '2 hours'), fixture.age('task ready', '2 hours')")
    }

    package func record(_ key: String) async throws -> JobRecord {
        try #require(try await store.job(key, subsystem: nil).first)
    }

    /// The first column of the first row.
    package func value<Value: PostgresDecodable>(_ sql: String) async throws -> Value {
        try await ledger.pool.execute(PostgresStatement(name: "test-\(sql.hashValue)", sql: sql)).single().get(0)
    }
}

/// The code with which the ledger refuses a request; nil if it does not.
package func refusal(_ request: () async throws -> some Any) async throws -> PullRefusal.Code? {
    do { _ = try await request() } catch let refusal as PullRefusal { return refusal.code }
    return nil
}

extension Array {
    /// The first element. Unlike `[0]`, it fails only one test if there is none.
    package func head(sourceLocation: SourceLocation = #_sourceLocation) throws -> Element {
        try #require(!isEmpty, sourceLocation: sourceLocation)
        return self[0]
    }
}

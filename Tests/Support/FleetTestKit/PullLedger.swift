import FleetModel
import FleetStore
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

    package static func with(_ body: @Sendable (PullLedger) async throws -> Void) async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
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
        let job = try Job(
            SessionTask(title: key, lesson: lesson, priority: priority, capabilities: capabilities, paths: paths),
            key: key)
        let request = ClaimRequest(job: job, payload: try RawJSON(job.payload).text, attemptsMax: 1)
        return try await store.offer([request], by: intake, types: [SessionTask.pullType])[0].word
    }

    package func session(_ name: String, configure: (inout PullProfile) -> Void = { _ in }) async throws -> PullCaller {
        var profile = PullProfile(name: name, host: "here", subsystems: ["session"])
        profile.slots = 100
        configure(&profile)
        return PullCaller(
            token, owner: try await store.register(profile, with: token, lease: noTimeLimit).owner)
    }

    package func claim(_ caller: PullCaller, atMost count: Int = 100, request: String? = nil) async throws -> [ClaimID]
    {
        var request = PullRequest(caller, id: request ?? "\(UInt64.random(in: 0 ... .max))", jobsMax: count)
        request.timeLimit = .seconds(600)
        return try await store.claim(request, affinityWait: Self.affinityWait).jobs.map { text in
            let job = try JSONValue(Array(text.utf8))
            return ClaimID(
                try #require(job["id"]?.string.flatMap { JobIdentity($0) }), token: Int64(job["token"]?.int ?? 0))
        }
    }

    package func keys(_ caller: PullCaller, atMost count: Int = 100) async throws -> [String] {
        try await claim(caller, atMost: count).map(\.identity.key)
    }

    /// - Returns: the job's new state; nil if the claim is stale.
    @discardableResult
    package func settle(
        _ claim: ClaimID, _ outcome: Outcome = .succeeded(output: "1"), by caller: PullCaller, verb: String = "end"
    ) async throws -> JobState? {
        try await store.settle(
            [PulledOutcome(claim, outcome)], verb: verb, by: caller, retryAgeMax: RetryPolicy.ageDefault)[0].state
    }

    /// Does what the leader does after a lease without a renewal.
    package func expireLease(of caller: PullCaller) async throws {
        let renewal = try await store.workerLiveness().first { $0.owner == caller.owner }?.renewedAt
        #expect(try await store.endEpoch(of: caller.owner, since: renewal, term: term))
        _ = try await store.rescueClaims(term: term)
    }

    /// Makes all offers older than the affinity wait.
    package func passAffinityWait() async throws {
        try await ledger.pool.script(
            "update gaia.offer set since = since - interval '2 hours', offered_at = offered_at - interval '2 hours'")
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

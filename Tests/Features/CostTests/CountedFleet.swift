import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

/// A way that one job takes through the ledger.
enum JobPath: CaseIterable {
    case plainJob, jobAndItsRepeat, jobFromSQL, retry, fairJob, jobInGroup, stepAndSignal, pulledJob, sessionTask
    /// Only one session has its capabilities.
    case taskForOneSession

    /// Raise a number only if the path cannot do without it, and lower it when you can.
    var budget: (roundTrips: Int, statements: Int) {
        switch self {
        case .plainJob: (2, 2)
        case .jobAndItsRepeat: (6, 6)
        case .jobFromSQL: (8, 9)
        case .retry: (8, 10)
        case .fairJob: (7, 11)
        case .jobInGroup: (6, 10)
        case .stepAndSignal: (12, 19)
        case .pulledJob, .sessionTask, .taskForOneSession: (6, 14)
        }
    }
}

/// Something that can grow in a fleet. Finished jobs come first, because PostgreSQL rightly reads a tiny table whole.
enum Crowd: CaseIterable {
    case finishedJobs, workers, waitingPullWorkers, workersOfOtherSubsystems, waitingSessions, subjects, groups,
        sleepingJobs, types
}

/// A ledger with the subsystems `test` (mode fifo), `fair`, `pull` and `session`, and a worker for each. It has no processes, so
/// nothing but the test uses the database.
struct CountedFleet {
    private let meter: CostMeter
    private let pull: PullLedger
    private let worker: WorkerEpoch
    private let puller, session: PullCaller
    /// The pull workers and the sessions that wait for a job. The first has waited longest.
    private var waitingPullers: [WaitingWorker]
    private var waitingSessions: [Int64]
    private var lastNumber = 0

    private var store: FleetStore { pull.store }

    static func with(_ body: @Sendable (inout CountedFleet) async throws -> Void) async throws {
        try await PullLedger.with(isAlone: true) { shared in
            try await CostMeter.with(shared.ledger.configuration) { meter in
                var fleet = try await CountedFleet(shared, meter)
                try await body(&fleet)
            }
        }
    }

    private init(_ shared: PullLedger, _ meter: CostMeter) async throws {
        let store = FleetStore(pool: meter.pool)
        self.meter = meter
        pull = PullLedger(
            ledger: Ledger(store: store, pool: meter.pool, configuration: shared.ledger.configuration),
            intake: shared.intake, term: shared.term,
            token: PullCredential(principal: "token:t:0", scopes: ["session", "pull"]))
        try await store.remember(subsystems: ["fair"])
        _ = try await store.setMode(.fair, of: "fair")
        for name in ["pull", "idle"] { try await store.serveByPull(name) }
        worker = try await store.register(
            WorkerRegistration(name: "w", host: "here", processID: 1, subsystems: ["test", "fair"], slots: 5),
            lease: noTimeLimit)
        puller = try await pull.session("puller") { $0.subsystems = ["pull"] }
        session = try await pull.session("session") { ($0.lesson, $0.capabilities) = ("shared", ["docker", "gpu"]) }
        // No session can take this task, so each choice must get past it.
        try await pull.offer("stuck", lesson: "shared", priority: 1, capabilities: ["docker", "tpu"], paths: ["stuck"])
        (waitingPullers, waitingSessions) = ([try await pull.waiting(puller)], [session.owner.worker])
    }

    func analyze() async throws {
        try await meter.pool.script(
            """
            do $$ begin
                execute (select 'analyze ' || string_agg(format('gaia.%I', tablename), ', ') from pg_tables where schemaname = 'gaia');
            end $$
            """)
    }

    /// Makes new plans, as a connection does after `replansAfter`.
    func replan() async throws { try await meter.pool.script("discard plans") }

    /// What a job costs on each path. One job goes ahead, which makes the plans and passes the rows that were deleted. Of the next
    /// two the cheaper one counts, because one in at least 32 picks also pays for the others: see `gaia.skip_old_versions`.
    mutating func costs() async throws -> [(JobPath, Cost)] {
        var costs: [(JobPath, Cost)] = []
        for path in JobPath.allCases {
            try await run(path, key: newKey())
            let (fleet, keys) = (self, (newKey(), newKey()))
            let first = try await meter.cost { try await fleet.run(path, key: keys.0) }
            let second = try await meter.cost { try await fleet.run(path, key: keys.1) }
            costs.append((path, first.blocks <= second.blocks ? first : second))
        }
        return costs
    }

    /// What the request of a busy pull worker costs: it reports the successes of `count` jobs, and claims as many.
    mutating func costOfExchange(jobs count: Int) async throws -> Cost {
        for _ in 0..<2 * count { try await pull.offer(Job(type: "pull.do.v1", key: newKey(), payload: Self.payload)) }
        let outcomes = try await pull.claim(puller, atMost: count).map { PulledOutcome($0, .succeeded(output: "1")) }
        let report = PullReport(.complete, outcomes, by: puller)
        let next = PullRequest(puller, id: newKey(), jobsMax: count)
        return try await meter.cost { [store] in
            let receipts = try await store.complete(together: [report], retryAgeMax: RetryPolicy.ageDefault)[0] ?? []
            let ended = receipts.compactMap { $0.delivery(isPublished: true, verb: .complete) }
            let answer = try await store.claim(together: [next], settling: ended)[0]
            try #require(receipts.map(\.state) == outcomes.map { _ in .succeeded } && answer?.jobs.count == count)
        }
    }

    private mutating func newKey() -> String {
        lastNumber += 1
        return "k-\(lastNumber)"
    }

    // MARK: Crowds

    mutating func add(_ count: Int, _ crowd: Crowd) async throws {
        let names = (0..<count).map { _ in newKey() }
        let eachName = "from unnest('{\(names.joined(separator: ","))}'::text[]) name"
        switch crowd {
        case .workers:
            try await meter.pool.script("select fixture.add_worker(name, '{test,fair}') \(eachName)")
        case .waitingPullWorkers:
            for name in names {
                waitingPullers.append(try await waiting(pull.session(name) { $0.subsystems = ["pull"] }))
            }
        case .workersOfOtherSubsystems:
            // One token can have only 1,000 workers.
            let token = PullCredential(principal: "token:u:0", scopes: ["idle"])
            let other = PullLedger(ledger: pull.ledger, intake: pull.intake, term: pull.term, token: token)
            for name in names {
                waitingPullers.insert(try await waiting(other.session(name) { $0.subsystems = ["idle"] }), at: 0)
            }
        case .waitingSessions:
            for name in names {
                let other = try await pull.session(name) { ($0.lesson, $0.capabilities) = ("shared", ["docker"]) }
                waitingSessions.insert(other.owner.worker, at: 0)
            }
        case .subjects: try await addWaitingJobs(names) { $0.subject = $0.key }
        case .groups: try await addWaitingJobs(names) { $0.group = JobGroup($0.key) }
        case .types:
            // Each of these types has had a job, and so has a lane.
            for name in names.map({ $0.filter(\.isNumber) }) {
                let job = Job(type: try JobType(validating: "fair.kind\(name).v1"), key: name, payload: Self.payload)
                try await runFromBacklog(job)
            }
        case .finishedJobs:
            try await meter.pool.script(
                """
                select fixture.add_job(name, 'succeeded', subsystem, subsystem || '.do.v1')
                \(eachName), unnest('{test,fair,pull,session}'::text[]) subsystem
                """)
        case .sleepingJobs:
            for name in names {
                let claim = try await claim(Ledger.request(name))
                try await write(.sleep(.seconds(86_400)), "sleep", claim, expecting: .waiting)
                try await end(claim, .suspend)
            }
        }
    }

    /// The backlog can have jobs, so the worker is busy during its claim.
    private func waiting(_ caller: PullCaller) async throws -> WaitingWorker {
        let change = "select fixture.set_time('pull worker busy', TIME, '{\(caller.owner.worker)}')"
        try await meter.pool.script(change.replacing("TIME", with: "'infinity'"))
        let worker = try await pull.waiting(caller)
        try await meter.pool.script(change.replacing("TIME", with: "null"))
        return worker
    }

    /// These jobs have a low priority. So they stay in the backlog, and each pick must get past them.
    private func addWaitingJobs(_ keys: [String], _ change: (inout Job) -> Void) async throws {
        for type: JobType in ["fair.do.v1", "pull.do.v1"] {
            let requests = keys.map { key in
                var job = Job(type: type, key: key, payload: Self.payload)
                job.priority = -1
                change(&job)
                return Self.request(job)
            }
            _ = try await store.store(requests, by: pull.intake)
        }
    }

    // MARK: Paths

    private func run(_ path: JobPath, key: String) async throws {
        switch path {
        case .plainJob: try await end(claim(Ledger.request(key)), Self.success)
        case .jobAndItsRepeat:
            try await run(.plainJob, key: key)
            try #require(try await store.claim([Ledger.request(key)], by: worker).first?.result != nil)
        case .jobFromSQL:
            try await meter.pool.execute(Self.enqueue, [.text(key)])
            try await publishAndRun(key)
        case .retry:
            let failure = JobFailure(.transient, code: "busy", message: "try again")
            try await end(claim(Ledger.request(key)), .retry(failure, delay: .zero, spendsAttempt: true))
            try await publishAndRun(key)
        case .fairJob:
            try await runFromBacklog(Job(type: "fair.do.v1", key: key, payload: Self.payload, subject: "ann"))
        case .jobInGroup:
            var job = Job(type: "fair.do.v1", key: key, payload: Self.payload)
            job.group = JobGroup("orders")
            try await runFromBacklog(job)
        case .stepAndSignal:
            let claim = try await claim(Ledger.request(key))
            try await write(.result("1"), "charge", claim, expecting: nil)
            try await write(.signal("shipped", within: nil), "shipped", claim, expecting: .waiting)
            try await end(claim, .suspend)
            _ = try await store.signal(SignalMessage("shipped", to: claim.identity, payload: RawJSON("1"), key: nil))
            _ = try await store.followWakes(atMost: 100, term: pull.term)
            try await publishAndRun(key, hasSteps: true)
        case .pulledJob:
            try await pull.offer(Job(type: "pull.do.v1", key: key, payload: Self.payload))
            try #require(try await store.match(waitingPullers, atMost: 16).workers.first == puller.owner.worker)
            try await runPulled(key, by: puller)
        case .sessionTask, .taskForOneSession:
            let capabilities = path == .sessionTask ? [] : ["docker", "gpu"]
            try await pull.offer(key, lesson: "shared", capabilities: capabilities, paths: [key])
            let chooser = SessionTask.chooser(affinityWait: PullLedger.affinityWait)
            try #require(try await store.match(waitingSessions, atMost: 16, for: chooser).count == 1)
            try await runPulled(key, by: session)
        }
    }

    /// The leader publishes the job, and a worker runs it.
    private func publishAndRun(_ key: String, hasSteps: Bool = false) async throws {
        let due = try await store.normalise(store.due(atMost: 500), term: pull.term)
        try #require(due.map(\.job.key) == [key])
        _ = try await store.staged(due, term: pull.term)
        _ = try await store.nextDue()
        try await end(claim(Self.request(due[0].job)), Self.success, hasSteps: hasSteps)
    }

    private func runFromBacklog(_ job: Job) async throws {
        _ = try await store.store([Self.request(job)], by: worker)
        let pick = Pick(subsystem: "fair", types: nil, owner: worker, id: job.key, wanted: 1)
        let taken = try await store.pick(pick, isRepeat: false).jobs.head()
        try #require(taken.job.key == job.key)
        try await end(claim(Self.request(taken.job)), Self.success)
        try await store.settle([taken.delivery], isPublished: true)
    }

    private func runPulled(_ key: String, by caller: PullCaller) async throws {
        let claim = try await pull.claim(caller, atMost: 1).head()
        try #require(claim.identity.key == key)
        let report = PullReport(.complete, [PulledOutcome(claim, .succeeded(output: "1"))], by: caller)
        let receipt = try await store.complete(report, retryAgeMax: RetryPolicy.ageDefault).head()
        try #require(receipt.state == .succeeded)
        let delivery = try #require(receipt.delivery(isPublished: true, verb: .complete))
        try await store.settle(pulled: [delivery])
    }

    private struct Claim {
        let identity: JobIdentity
        let token: Int64
        let place: PostgresRowAddress?
    }

    private func claim(_ request: ClaimRequest) async throws -> Claim {
        let ownership = try #require(try await store.claim([request], by: worker).first?.ownership)
        return Claim(identity: request.job.identity, token: ownership.token, place: ownership.place)
    }

    private func write(_ write: StepWrite, _ name: String, _ claim: Claim, expecting answer: StepAnswer?) async throws {
        let id = ClaimID(claim.identity, token: claim.token)
        let written = try await StepStore(store).write(write, step: name, of: id)
        try #require(answer == nil || written == answer)
    }

    private func end(_ claim: Claim, _ settlement: Settlement, hasSteps: Bool = false) async throws {
        let completion = Completion(
            identity: claim.identity, owner: worker, token: claim.token, attempt: 1, settlement: settlement,
            hasSteps: hasSteps, place: claim.place)
        try #require(try await store.complete([completion], worker: "w").first != .fenced)
    }

    private static func request(_ job: Job) -> ClaimRequest {
        ClaimRequest(job: job, payload: String(decoding: job.payload, as: UTF8.self), attemptsMax: 5)
    }

    private static let payload = Array("{}".utf8)
    private static let success = Settlement.succeed(output: "1")
    private static let enqueue = PostgresStatement(
        name: "cost-enqueue", sql: "select gaia.enqueue('test.do.v1', '{}', $1)")
}

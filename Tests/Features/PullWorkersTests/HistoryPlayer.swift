import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PullWorkersFeature
import Testing

enum WorkerKind: CaseIterable, Sendable {
    case swiftInFifo, swiftInFair, pull
}

/// Plays histories on the real ledger, one job at a time. It makes the calls that one worker, the leader and an operator would make.
struct HistoryPlayer {
    private let kind: WorkerKind
    private let isRepeatable: Bool
    private let pull: PullLedger
    private var store: FleetStore { pull.store }
    private var owner: WorkerEpoch
    private var isPaused = false

    private var key = ""
    private var runs: [Int] = []
    /// Whether the broker has a message of the job that is not acknowledged.
    private var hasMessage = false
    private var delivery: BacklogDelivery?
    /// The attempt that runs.
    private var ownership: Ownership?
    /// The step that must not be repeated, if it has begun.
    private var unfinished: StepError?
    private var isWaiting = false

    init(_ kind: WorkerKind, isRepeatable: Bool, _ pull: PullLedger) async throws {
        switch kind {
        case .swiftInFifo: break
        case .swiftInFair: try await pull.store.setMode(.fair, of: Ledger.subsystem)
        case .pull: try await pull.store.serveByPull(Ledger.subsystem, isRepeatable: isRepeatable)
        }
        (self.kind, self.isRepeatable, self.pull) = (kind, isRepeatable, pull)
        owner = try await Self.register(kind, pull)
    }

    private static func register(_ kind: WorkerKind, _ pull: PullLedger) async throws -> WorkerEpoch {
        if kind == .pull { return try await pull.worker("w").owner }
        return try await pull.ledger.worker("w")
    }

    private var caller: PullCaller { PullCaller(pull.token, owner: owner) }

    private var request: ClaimRequest {
        let job = Ledger.request(key, deadline: .seconds(3_600))
        return ClaimRequest(
            job: job.job, payload: job.payload, attemptsMax: JobHistory.attemptsMax, isRepeatable: isRepeatable)
    }

    /// - Returns: the end, in the form of ``JobHistory/summary``.
    mutating func play(_ events: [JobHistory.Event], key: String) async throws -> String {
        (self.key, runs, hasMessage) = (key, [], kind == .swiftInFifo)
        (unfinished, isWaiting) = (nil, false)
        if !hasMessage { _ = try await store.store([request], by: pull.intake) }
        for event in events { try await apply(event) }
        if isPaused { try await apply(.pause) }
        do {
            if isWaiting { try await apply(.signal) }
        } catch let refusal as SignalRefusal where refusal.reason == .ended {
            // The end of the history shows whether that is right.
        }
        if ownership == nil { try await apply(.claim) }
        if ownership != nil { try await end(with: .succeeded(output: "1")) }
        try await lead()
        let end: String = try await pull.value(
            """
            select format('%s in attempt %s, crashes %s, errors [%s], steps %s, rows %s', state, attempt, crashes,
                (select string_agg(e ->> 'code', ' ') from jsonb_array_elements(errors) e), steps,
                (select count(*) from gaia.backlog))
            from fixture.job where key = '\(key)'
            """)
        // A scheduled row can outlive its job, and must not count as a message of the next one.
        try await pull.ledger.pool.script("select fixture.lose_scheduled_rows()")
        return "\(end), runs \(runs)"
    }

    private mutating func apply(_ event: JobHistory.Event) async throws {
        switch event {
        case .claim:
            try await pull.ledger.passTime(of: key, hours: 48)
            try await lead()
            try await receive()
        case .cancel: _ = try await store.cancel(Ledger.identity(key), reason: "stop")
        case .snooze: try await end(with: .snoozed(JobSnooze(for: .seconds(60))))
        case .fail: try await end(with: .failed(JobFailure(.transient, code: "busy", message: "")))
        case .die, .restart: try await loseWorker(isRestart: event == .restart)
        case .deadline:
            try await pull.ledger.pool.script("select fixture.expire('job deadline', array['\(key)'])")
        case .pause:
            _ =
                isPaused
                ? try await store.resume(Ledger.subsystem) : try await store.pause(Ledger.subsystem, reason: "")
            isPaused.toggle()
        case .record: _ = try await write(.record(output: "1", took: .zero), step: "recorded")
        case .start:
            _ = try await write(.start(), step: "once")
            unfinished = .indeterminate(step: "once", reason: "")
        case .wait:
            isWaiting = try await write(.signal("go", within: nil), step: "go") == .waiting
            if isWaiting { try await end(with: .suspended) }
        case .signal:
            isWaiting = false
            _ = try await store.signal(SignalMessage("go", to: Ledger.identity(key)))
            _ = try await store.followWakes(atMost: 10, term: pull.term)
        }
    }

    private func write(_ write: StepWrite, step name: String) async throws -> StepAnswer {
        let claim = ClaimID(Ledger.identity(key), token: try #require(ownership, "\(key) does not run").token)
        return try await StepStore(store).write(write, step: name, of: claim)
    }

    // MARK: The leader

    private mutating func lead() async throws {
        let term = pull.term
        _ = try await store.releaseOrphans(term: term)
        try await store.sweepBacklog(of: Ledger.subsystem, term: term)
        _ = try await store.cancelWaiting(term: term, atMost: 10)
        let due = try await store.due(atMost: 10)
        try await store.stageInBacklog(due.filter(\.isForBacklog), term: term)
        let published = due.filter { !$0.isForBacklog }
        if !published.isEmpty {
            hasMessage = true
            _ = try await store.staged(published, term: term)
        }
        try await store.settleEnded(store.endedInBacklog(atMost: 10), term: term)
    }

    // MARK: The worker

    private mutating func receive() async throws {
        switch kind {
        case .swiftInFifo where hasMessage && isPaused:
            hasMessage = false
            _ = try await store.store([request], by: owner)
        case .swiftInFifo where hasMessage: try await claim()
        case .swiftInFifo, .swiftInFair:
            let pick = Pick(subsystem: Ledger.subsystem, types: nil, owner: owner, id: "1", wanted: 1)
            delivery = try await store.pick(pick).jobs.first?.delivery
            if delivery != nil { try await claim() }
        case .pull:
            guard let claim = try await pull.claim(caller, atMost: 1).first else { return }
            let attempt = try await pull.record(key).attempt
            ownership = Ownership(
                token: claim.token, attempt: Int(attempt), attemptsMax: JobHistory.attemptsMax, remaining: nil)
            runs.append(Int(attempt))
        }
    }

    private mutating func claim() async throws {
        guard let owned = try await pull.ledger.claim(request, by: owner).ownership else {
            return try await acknowledge()
        }
        if owned.isSuspect { _ = try await store.runAlone(Ledger.identity(key), token: owned.token) }
        ownership = owned
        runs.append(owned.attempt)
    }

    private mutating func end(with outcome: Outcome) async throws {
        let owned = try #require(ownership, "\(key) does not run")
        ownership = nil
        if kind == .pull {
            try await pull.settle(ClaimID(Ledger.identity(key), token: owned.token), outcome, by: caller)
            return
        }
        let interruption = try await store.cancelledJobs(owner).first.map { Interruption.cancelled($0.reason) }
        var random = SystemRandomNumberGenerator()
        let settlement = Settlement(
            outcome.after(interruption, timeout: .zero, suspension: nil, unfinished: unfinished, undoReason: nil),
            attempt: Int(try await pull.record(key).attempt), attemptsMax: owned.attemptsMax,
            policy: RetryPolicy(), using: &random)
        _ = try await pull.ledger.complete(key, owned, settlement)
        try await acknowledge()
    }

    private mutating func acknowledge() async throws {
        if let delivery { try await store.settle([delivery], isPublished: true) }
        (hasMessage, delivery) = (false, nil)
    }

    private mutating func loseWorker(isRestart: Bool) async throws {
        let lost = owner
        (ownership, delivery) = (nil, nil)
        if isRestart {
            owner = try await Self.register(kind, pull)
            // The registration of a pull worker ends its last epoch. A Swift worker meets its job while that epoch still lives.
            if kind == .pull { return }
            try await receive()
        }
        let renewal = try await store.workerLiveness().first { $0.owner == lost }?.renewedAt
        #expect(try await store.endEpoch(of: lost, since: renewal, term: pull.term))
        if !isRestart { owner = try await Self.register(kind, pull) }
    }
}

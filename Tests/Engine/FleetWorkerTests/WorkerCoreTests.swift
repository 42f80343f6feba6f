import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Testing

/// Tests the decisions of a worker, event by event. `FleetSimulationTests` tests them together.
@Suite("Worker core")
struct WorkerCoreTests {
    /// A worker with three slots, a lease of 30 s and a drain time of 10 s.
    private struct Worker {
        static let first = WorkerEpoch(worker: 1, epoch: 1)
        let began = ContinuousClock.now
        var core: WorkerCore

        init() {
            var settings = WorkerCore.Settings(slots: ["a": 3], lease: .seconds(30), drain: .seconds(10))
            // `PickingTests` covers long jobs.
            settings.handOver = .seconds(3_600)
            core = WorkerCore(
                settings, owner: Self.first,
                askedAt: began, now: began, seed: 1)
        }

        /// - Parameter seconds: since the worker started.
        @discardableResult
        mutating func at(_ seconds: Double, _ event: WorkerCore.Event) -> [WorkerCore.Action] {
            core.handle(event, at: began + .seconds(seconds))
        }

        /// Delivers jobs, answers their claims, and returns their runs.
        mutating func run(_ keys: [String], at seconds: Double = 0, remaining: Duration? = nil) throws -> [Run] {
            let actions = at(seconds, .arrived(try keys.map { try arrival($0) }))
            guard case .claim(let batch, let owner)? = actions.requests.first else { return [] }
            return at(seconds, .claimed(batch, owner, remaining: remaining)).runs
        }
    }

    @Test("A job is claimed, run, completed, published and acknowledged, in that order")
    func way() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        let request = worker.at(1, .ended(run, .succeeded(output: "1"))).requests.first
        guard case .complete(let settledRuns)? = request else {
            Issue.record("\(String(describing: request))")
            return
        }
        #expect(settledRuns.map(\.settlement) == [.succeed(output: "1")])
        var publication = Publication()
        publication.required = [AMQPMessage(exchange: "e", routingKey: "k", body: [])]
        let actions = worker.at(1, .answered(.completed([CompletionResult(run, publication)])))
        guard case .publish(let batch, let lane)? = actions.first else {
            Issue.record("\(actions)")
            return
        }
        #expect(batch.map(\.acknowledge) == [run.arrival.tag.message])
        #expect(worker.core.running.isEmpty)
        let done = worker.at(1, .published(batch, lane, [.confirmed], isOpen: true))
        guard case .conclude(let concluded)? = done.first else {
            Issue.record("\(done)")
            return
        }
        #expect(concluded.map(\.acknowledge) == [run.arrival.tag.message])
    }

    @Test("A redelivery over a new connection replaces the lost delivery; other messages with the same key are repeats")
    func adopted() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        let again = try arrival("k", generation: 2, redelivered: true)
        #expect(worker.at(1, .arrived([again])).requests.isEmpty)
        let other = try arrival("k", generation: 2, number: 2, redelivered: true)
        guard case .classify(let batch, _)? = worker.at(1, .arrived([other])).requests.first else {
            Issue.record("a lost delivery is replaced only once")
            return
        }
        #expect(batch.map(\.tag) == [other.tag])
        _ = worker.at(2, .ended(run, .succeeded(output: "1")))
        let back = worker.at(2, .answered(.completed([CompletionResult(run, nil)]))).requeued
        #expect(back.map(DeliveryTag.message) == [again.tag])
    }

    @Test(
        "If the lease is not renewed, all running jobs are cancelled after four fifths of it, with or without an answer"
    )
    func lease() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        // A renewal is sent and gets no answer.
        #expect(worker.at(5, .tick).requests.contains { if case .renew = $0 { true } else { false } })
        #expect(worker.at(23.9, .tick).cancelled.isEmpty)
        #expect(worker.at(24, .tick).cancelled.map(\.identity.key) == ["k"])
        #expect(worker.core.lease.owner == nil)
        // Other workers can get the job before its outcome is written. This worker begins no new epoch while the job still runs.
        let ended = worker.at(25, .ended(run, .failed(JobFailure(.transient, code: "cancelled", message: ""))))
        #expect(ended.requeued.map(DeliveryTag.message) == [run.arrival.tag])
        #expect(!ended.requests.contains { if case .beginEpoch = $0 { true } else { false } })
        let written = worker.at(26, .answered(.completed([CompletionResult(run, nil)])))
        #expect(written.requests.contains { if case .beginEpoch = $0 { true } else { false } })
        #expect(written.requeued.isEmpty)
    }

    @Test("A renewal that hangs does not hold up the next one, and a late answer still counts")
    func hungRenewal() throws {
        var worker = Worker()
        #expect(try worker.run(["k"]).count == 1)
        #expect([5, 9, 10, 15].map { worker.at($0, .tick).requests.count } == [1, 0, 1, 1])
        worker.at(16, .answered(.renewed(true, Worker.first, asked: worker.began + .seconds(10))))
        #expect(worker.at(33.9, .tick).cancelled.isEmpty)
        #expect(worker.at(34, .tick).cancelled.count == 1)
    }

    @Test("If a handler still runs when the lease ends, the worker ends")
    func overrun() throws {
        var worker = Worker()
        #expect(try worker.run(["k"]).count == 1)
        #expect(worker.at(24, .tick).cancelled.count == 1)
        #expect(worker.at(29.7, .tick).end == nil)
        #expect(worker.at(29.8, .tick).end == .overrun(1))
    }

    @Test("A job whose handler ignores its cancellation gets no outcome, and a drain still ends in time")
    func notStopping() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        #expect(worker.at(1, .cancelled(run.identity, reason: "no")).cancelled.count == 1)
        worker.at(2, .stop(immediately: false))
        #expect(worker.core.running.notStopping(at: worker.began + .seconds(5.9)).isEmpty)
        #expect(worker.core.running.notStopping(at: worker.began + .seconds(6)).count == 1)
        #expect(worker.at(17.8, .tick).end == nil)
        #expect(worker.core.running.active == 1)
        #expect(worker.at(18, .tick).end == .timedOut)
    }

    @Test("Handlers have the same time to end when the leader has ended the epoch")
    func overrunEnded() throws {
        var worker = Worker()
        #expect(try worker.run(["k"]).count == 1)
        let renewals = worker.at(5, .tick).requests
        guard case .renew(let owner, let asked)? = renewals.first else {
            Issue.record("\(renewals)")
            return
        }
        #expect(worker.at(5.1, .answered(.renewed(false, owner, asked: asked))).cancelled.count == 1)
        #expect(worker.at(10.8, .tick).end == nil)
        #expect(worker.at(11, .tick).end == .overrun(1))
    }

    @Test("A stopped worker that only has unwritten outcomes left does not wait for the drain time")
    func stopWithoutDatabase() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        _ = worker.at(1, .ended(run, .succeeded(output: "1")))
        _ = worker.at(2, .stop(immediately: false))
        #expect(worker.at(7.9, .tick).end == nil)
        #expect(worker.at(8.2, .tick).end == .timedOut)
    }

    @Test("A job whose claim is answered after the lease was lost is released and not run")
    func lateClaim() throws {
        var worker = Worker()
        let requests = worker.at(0, .arrived([try arrival("k")])).requests
        guard case .claim(let batch, let owner)? = requests.first else {
            Issue.record("\(requests)")
            return
        }
        _ = worker.at(24, .tick)
        let actions = worker.at(25, .claimed(batch, owner))
        #expect(actions.runs.isEmpty)
        #expect(actions.requeued == batch.compactMap(\.tag.message))
        guard case .complete(let settledRuns)? = actions.requests.first else {
            Issue.record("\(actions)")
            return
        }
        #expect(settledRuns.map(\.settlement) == [.handBack])
    }

    @Test(
        "Without a database a worker returns unclaimed messages and accepts no new ones, until the database answers"
    )
    func contact() throws {
        var worker = Worker()
        let runs = try worker.run(["1"])
        let requests = worker.at(1, .arrived(try ["2", "3", "4"].map { try arrival($0) })).requests
        guard case .claim(let batch, let owner)? = requests.first else {
            Issue.record("\(requests)")
            return
        }
        #expect(batch.map(\.job.key) == ["2", "3"], "there are three slots")
        #expect(worker.core.unclaimed.map(\.key).sorted() == ["2", "3", "4"], "a slow claim is not a lost message")
        _ = worker.at(2, .unanswered(.claim(batch, owner), .noAnswer))
        let lost = worker.at(8.6, .tick)
        #expect(lost.consumed == ["a": 0])
        #expect(lost.requeued.count == 3)
        #expect(lost.cancelled.isEmpty, "running jobs continue while the lease lasts")
        #expect(worker.at(8.8, .arrived([try arrival("5")])).requeued.count == 1)
        // It is unknown whether 2 and 3 were claimed. They are released before the worker accepts new jobs.
        let back = worker.at(9, .answered(.renewed(true, owner, asked: worker.began + .seconds(5))))
        guard
            let disown = back.requests.first(where: { if case .disown = $0 { true } else { false } }),
            case .disown(let identities, _) = disown
        else {
            Issue.record("\(back)")
            return
        }
        #expect(identities.map(\.key).sorted() == ["2", "3"])
        #expect(worker.at(9, .answered(.disowned)).consumed == ["a": 3])
        #expect(try worker.run(["6"], at: 10).count == 1)
        #expect(runs.count == 1)
    }

    @Test(
        "A worker that returns a message has the result published, because its request may have ended the job",
        arguments: ["claim", "waiters", "store", "refusal"])
    func returnedResult(request: String) throws {
        var worker = Worker()
        // A job with a priority is stored in the backlog.
        let message = try arrival("1", priority: request == "store" ? 1 : 0)
        let refusal = RejectedDelivery(
            delivery(message.job.message(), queue: "q"), Rejection(.invalidParameters, "bad"))
        var asked = try #require(
            worker.at(1, request == "refusal" ? .refused([refusal]) : .arrived([message])).requests.first)
        if request == "waiters", case .claim(let batch, let owner) = asked {
            let result = JobResult(
                identity: message.identity, type: message.job.type.name, state: .indeterminate, attempt: 1,
                finishedAt: "",
                output: nil, error: nil)
            asked = try #require(
                worker.at(1, .answered(.claims(batch, [.ended(result)], owner, isRepeat: false))).requests.first)
        }
        _ = worker.at(2, .unanswered(asked, .noAnswer))
        #expect(worker.at(8.6, .tick).requeued.count == 1)
        let owner = try #require(worker.core.lease.owner)
        let back = worker.at(9, .answered(.renewed(true, owner, asked: worker.began + .seconds(5)))).requests
        func publishes(_ request: WorkerCore.Request) -> Bool {
            if case .publishResults([message.identity]) = request { true } else { false }
        }
        let publish = try #require(back.first(where: publishes))
        // The key of a refused message can belong to a job that runs here. That job must not be released.
        #expect(back.contains { if case .disown = $0 { true } else { false } } == (request == "claim"))
        _ = worker.at(9, .unanswered(publish, .locked))
        #expect(worker.at(10.1, .tick).requests.contains(where: publishes))

        // A row can stay locked for hours, so a worker that stops does not wait for it.
        worker.at(10.1, .answered(.disowned))
        worker.at(10.2, .stop(immediately: false))
        let last = worker.at(10.3, .unanswered(publish, .locked)).requests
        #expect(last.contains { if case .release = $0 { true } else { false } })
    }

    @Test("A locked row blocks only its own job")
    func locked() throws {
        var worker = Worker()
        var actions = worker.at(0, .arrived(try ["1", "2"].map { try arrival($0) }))
        var (claimed, tries): ([String], Int) = ([], 0)
        for tenth in 1...25 {
            for case .claim(let batch, let owner) in actions.requests {
                if batch.contains(where: { $0.job.key == "1" }) {
                    tries += 1
                    actions = worker.at(Double(tenth) / 10, .unanswered(.claim(batch, owner), .locked))
                } else {
                    actions = worker.at(Double(tenth) / 10, .claimed(batch, owner))
                    claimed += actions.runs.map(\.identity.key)
                }
            }
            if actions.requests.isEmpty { actions = worker.at(Double(tenth) / 10 + 0.05, .tick) }
        }
        #expect(claimed == ["2"])
        #expect(tries == 4, "once in a batch, once alone, then once a second")
        #expect(worker.core.stall(at: worker.began + .seconds(5)) == nil)
        #expect(worker.core.stall(at: worker.began + .seconds(13)) != nil, "nothing else was claimed for ten seconds")
    }

    @Test("If an outcome cannot be written before the lease is lost, the message is returned to the broker")
    func unwritten() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"]).first)
        _ = worker.at(1, .ended(run, .succeeded(output: "1")))
        #expect(worker.at(23, .tick).requeued.isEmpty)
        #expect(worker.at(24, .tick).requeued.map(DeliveryTag.message) == [run.arrival.tag])
    }

    @Test("A worker accepts no messages while a job waits to run alone; if that is impossible, the job is released")
    func suspects() throws {
        var worker = Worker()
        let requests = worker.at(0, .arrived(try ["1", "2"].map { try arrival($0) })).requests
        guard case .claim(let batch, let owner)? = requests.first else {
            Issue.record("\(requests)")
            return
        }
        let suspicious = ClaimAnswer.claimed(
            Ownership(token: 7, attempt: 1, attemptsMax: 3, remaining: nil, crashes: 2))
        let answered = worker.at(0, .answered(.claims(batch, [suspicious, suspicious], owner, isRepeat: false)))
        guard case .runAlone(let first)? = answered.requests.first else {
            Issue.record("\(answered)")
            return
        }
        #expect(worker.at(0.1, .tick).consumed == ["a": 0] || answered.consumed == ["a": 0])
        #expect(worker.at(0.2, .arrived([try arrival("3")])).requeued.count == 1)
        // The ledger refuses the request, which must not be repeated forever.
        let flawed = worker.at(1, .unanswered(.runAlone(first), .invalidData("22P05")))
        guard case .complete(let settledRuns)? = flawed.requests.first else {
            Issue.record("\(flawed)")
            return
        }
        #expect(settledRuns.map(\.settlement) == [.handBack])
        // The other job waits until that is written. It is released when the lease is lost.
        #expect(worker.at(24, .tick).requeued.count == 2)
    }

    @Test("While a suspect runs, other workers get the messages behind it")
    func behindSuspect() throws {
        var worker = Worker()
        guard case .claim(let batch, let owner)? = worker.at(0, .arrived([try arrival("suspect")])).requests.first
        else {
            Issue.record("no claim")
            return
        }
        worker.at(0, .arrived([try arrival("early")]))
        let suspicious = ClaimAnswer.claimed(
            Ownership(token: 7, attempt: 1, attemptsMax: 3, remaining: nil, crashes: 2))
        let answered = worker.at(0, .answered(.claims(batch, [suspicious], owner, isRepeat: false)))
        #expect(answered.requeued.count == 1)
        let late = worker.at(1, .arrived([try arrival("late")]))
        #expect(late.requeued.count == 1 && late.requests.isEmpty)
    }

    @Test("Waiting deliveries of an old connection are dropped when the broker redelivers them")
    func reconnected() throws {
        var worker = Worker()
        _ = try worker.run(["1", "2", "3"])
        for generation in UInt32(1)...5 {
            _ = worker.at(1, .arrived(try ["4", "5"].map { try arrival($0, generation: generation) }))
        }
        #expect(worker.core.intake.loads(["a": 3])["a"]?.waiting == 2)
    }

    @Test("Events that the broker does not accept are dropped")
    func news() throws {
        var worker = Worker()
        let published = worker.at(0, .events([AMQPMessage(exchange: "gaia.events", routingKey: "e", body: [])]))
        guard case .publish(let batch, let lane)? = published.first else {
            Issue.record("\(published)")
            return
        }
        _ = worker.at(1, .published(batch, lane, [.notSent(reason: "lost")], isOpen: false))
        #expect(worker.core.publishing.total == 0)
    }

    @Test("A job that runs too long is cancelled; it is settled only when its handler has stopped")
    func expiry() throws {
        var worker = Worker()
        let run = try #require(try worker.run(["k"], remaining: .seconds(2)).first)
        #expect(worker.at(1.9, .tick).cancelled.isEmpty)
        #expect(worker.at(2.1, .tick).cancelled.count == 1)
        #expect(worker.at(7.3, .tick).requests.allSatisfy { if case .complete = $0 { false } else { true } })
        #expect(worker.core.running.active == 1)
        #expect(worker.core.running.notStopping(at: worker.began + .seconds(7.3)).count == 1)
        let stopped = Outcome.failed(JobFailure(.transient, code: "cancelled", message: ""))
        let settled = worker.at(7.5, .ended(run, stopped)).requests
        guard let complete = settled.first(where: { if case .complete = $0 { true } else { false } }),
            case .complete(let settledRuns) = complete
        else {
            Issue.record("\(settled)")
            return
        }
        #expect(settledRuns.map(\.settlement.state) == [.discarded])
        #expect(worker.at(8, .ended(run, .succeeded(output: "1"))).requests.isEmpty, "a job is settled only once")
    }

    @Test("A worker stops in time even if no server answers")
    func drain() throws {
        var worker = Worker()
        #expect(try worker.run(["k"]).count == 1)
        let told = worker.at(1, .stop(immediately: false))
        #expect(told.consumed == ["a": 0])
        #expect(worker.at(10.9, .tick).cancelled.isEmpty)
        #expect(worker.at(11.1, .tick).cancelled.count == 1)
        #expect(worker.at(16.9, .tick).end == nil)
        #expect(worker.at(17.1, .tick).end == .timedOut)
        #expect(worker.at(18, .tick).isEmpty)
    }

    @Test("An idle worker releases its lease and stops")
    func leave() {
        var worker = Worker()
        let told = worker.at(1, .stop(immediately: false))
        guard case .release(Worker.first)? = told.requests.first else {
            Issue.record("\(told)")
            return
        }
        #expect(worker.at(1, .answered(.released)).end == .drained)
    }
}

extension WorkerCore.Event {
    /// The ledger has claimed all jobs of a batch.
    fileprivate static func claimed(
        _ batch: [Arrival], _ owner: WorkerEpoch, remaining: Duration? = nil
    ) -> WorkerCore.Event {
        let ownership = Ownership(token: 7, attempt: 1, attemptsMax: 3, remaining: remaining)
        return .answered(.claims(batch, batch.map { _ in .claimed(ownership) }, owner, isRepeat: false))
    }
}

extension [WorkerCore.Action] {
    fileprivate var requests: [WorkerCore.Request] {
        compactMap { if case .ask(let request) = $0 { request } else { nil } }
    }
    fileprivate var runs: [Run] {
        flatMap { action -> [Run] in if case .run(let runs) = action { runs } else { [] } }
    }
    fileprivate var cancelled: [Run] {
        flatMap { action -> [Run] in if case .cancel(let runs) = action { runs } else { [] } }
    }
    fileprivate var requeued: [AMQPDeliveryTag] {
        flatMap { action -> [AMQPDeliveryTag] in if case .requeue(let tags) = action { tags } else { [] } }
    }
    fileprivate var end: WorkerCore.End? { compactMap { if case .end(let end) = $0 { end } else { nil } }.first }
    /// The last number of slots that was set for each subsystem.
    fileprivate var consumed: [String: Int] {
        reduce(into: [:]) { if case .consume(let subsystem, let slots) = $1 { $0[subsystem] = slots } }
    }
}

import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import FleetWorker

/// Performs the core's requests on the model of the ledger, as `Worker` and `FleetStore` do on the real one.
extension SimulatedWorker {
    typealias Reply = (WorkerCore.Response?) -> Void

    /// - Parameter reply: gets the response; nil if it is unknown whether the request took effect.
    func answer(to request: WorkerCore.Request, _ reply: @escaping Reply) {
        let database = world.database
        switch request {
        case .claim(let batch, let owner): claim(batch, owner, reply)
        case .classify(let batch, let owner): classify(batch, owner, isRepeat: true, batch.map { _ in nil }, reply)
        case .handOver(let batch, let owner):
            classify(batch, owner, isRepeat: true, batch.map { _ in nil }) { response in
                reply(
                    response.map {
                        guard case .claims(_, let answers, _, _) = $0 else { return $0 }
                        return .handedOver(batch, answers)
                    })
            }
        case .store(let batch, let owner): store(batch, owner, reply)
        case .backlog(let request): settleAndPick(request, reply)
        case .runAlone(let suspect):
            let (key, token) = (suspect.arrival.identity.number, suspect.ownership.token)
            database.ask(self, .other, { $0.runAlone(key, token: token) }) { reply($0.map { .alone(suspect, $0) }) }
        case .waiters(let finished):
            database.ask(
                self, .other, { ledger in finished.flatMap { ledger.waiters(of: $0.result.identity) } }
            ) { waiters in reply(waiters.map { .finished(Publication.answers(to: finished, $0)) }) }
        case .refuse(let refusal): refuse(refusal, reply)
        case .complete(let settledRuns): complete(settledRuns, reply)
        case .renew(let owner, let asked):
            database.ask(self, .renew, { $0.renew(owner, lease: Timing.lease) }) {
                reply($0.map { .renewed($0, owner, asked: asked) })
            }
        case .beginEpoch(let last, let asked):
            let read = database.ledger.worker(last.worker)?.epoch
            database.ask(self, .other) { [self] ledger -> WorkerEpoch? in
                let epoch = ledger.worker(last.worker)?.epoch
                guard epoch == read || ledger.mutants.contains(.lateRequestEndsEpoch) else { return nil }
                if let owner = core?.lease.owner, owner.worker == last.worker, ledger.isLive(owner) {
                    world.checker.violate(.epochIsKept, nil, "\(owner) ends")
                }
                return ledger.beginEpoch(worker: last.worker, lease: Timing.lease)
            } then: { [self] answer in
                let begun = answer ?? nil
                if let begun { world.note(.epoch, self, number: Int64(begun.epoch)) }
                reply(begun.map { .epochBegan($0, asked: asked) })
            }
        case .disown(let identities, let owner):
            let keys = identities.map(\.number)
            database.ask(self, .other, { $0.owned(keys, by: owner) }) { [self] owned in
                guard let owned, !owned.isEmpty else { return reply(owned.map { _ in .disowned }) }
                database.ask(self, .disown, { $0.disown(owned) }) { reply($0.map { _ in .disowned }) }
            }
        case .publishResults:
            // The simulated broker loses no messages, so the next worker publishes these results.
            database.ask(self, .other, { _ in () }) { reply($0.map { .resultsScheduled }) }
        case .release(let owner):
            database.ask(self, .release(owner), { $0.release(owner) }) { reply($0.map { .released }) }
        }
    }

    // MARK: Claims

    private func claim(_ batch: [Arrival], _ owner: WorkerEpoch, _ reply: @escaping Reply) {
        for arrival in batch where reach(.claiming, arrival.identity.number) { return }
        let questions = batch.map { question($0) }
        let unanswered = world.database.ledger.owned(questions.map(\.key), by: owner)
        world.database.ask(self, .claim(owner), { $0.claim(questions, by: owner, replacing: unanswered) }) {
            [self] answers in
            guard let answers else { return reply(nil) }
            classify(batch, owner, isRepeat: false, answers, reply)
        }
    }

    func question(_ arrival: Arrival) -> ClaimQuestion {
        let job = world.plan.jobs[arrival.identity.number]
        return ClaimQuestion(
            key: arrival.identity.number, content: JobContent(arrival), attemptsMax: job.attemptsMax,
            isRepeatable: job.isRepeatable, replyTo: arrival.job.replyTo.flatMap { Int($0) })
    }

    private func classify(
        _ batch: [Arrival], _ owner: WorkerEpoch, isRepeat: Bool, _ answers: [ModelAnswer?], _ reply: @escaping Reply
    ) {
        let open = answers.indices.filter { answers[$0] == nil }
        if open.isEmpty { return claimed(batch, answers.compactMap(\.self), owner, isRepeat: isRepeat, reply) }
        let questions = open.map { question(batch[$0]) }
        world.database.ask(self, .other, { $0.classify(questions, by: owner) }) { [self] said in
            guard let said else { return reply(nil) }
            var answers = answers
            for (position, answer) in zip(open, said) { answers[position] = answer }
            claimed(batch, answers.compactMap(\.self), owner, isRepeat: isRepeat, reply)
        }
    }

    private func claimed(
        _ batch: [Arrival], _ answers: [ModelAnswer], _ owner: WorkerEpoch, isRepeat: Bool, _ reply: @escaping Reply
    ) {
        for (arrival, answer) in zip(batch, answers) {
            let key = arrival.identity.number
            if case .claimed(let token, _, _, _, _) = answer {
                world.note(.claimed, self, key, number: token)
                if reach(.claimed, key) { return }
            } else {
                world.note(.answered, self, key, number: answer.code)
            }
        }
        let said = zip(batch, answers).map { $1.claimAnswer(to: $0, world.mutants) }
        // The mutant starts jobs although the lease was lost while they were claimed.
        if world.mutants.contains(.lateClaimRuns), core?.lease.owner != owner {
            guard let present = core?.lease.owner else {
                return after(50) { [self] in claimed(batch, answers, owner, isRepeat: isRepeat, reply) }
            }
            return reply(.claims(batch, said, present, isRepeat: isRepeat))
        }
        reply(.claims(batch, said, owner, isRepeat: isRepeat))
    }

    // MARK: Messages that cannot be run

    private func refuse(_ refusal: RejectedDelivery, _ reply: @escaping Reply) {
        let delivery = refusal.delivery
        let aside = WorkerCore.Response.refused(Publication(refusal, worker: name, frameMax: 131_072))
        guard refusal.rejection.reason == .invalidParameters,
            refusal.tag.backlog != nil || !world.mutants.contains(.refusalForgotten),
            let key = delivery.properties.messageID.flatMap({ Int($0) })
        else { return reply(aside) }
        let content = JobContent(type: 0, payload: JobContent.number(String(decoding: delivery.body, as: UTF8.self)))
        let replyTo = delivery.properties.replyTo
        world.database.ask(self, .refuse) { ledger in
            (
                ledger.refuse(key, content, replyTo: replyTo.flatMap { Int($0) }),
                ledger.waiters(of: JobIdentity(number: key))
            )
        } then: { [self] answer in
            guard let (ended, waiters) = answer else { return reply(nil) }
            world.note(.refused, self, key, number: ended == nil ? 0 : 1)
            var publication = Publication()
            publication.settle(refusal.tag)
            guard let ended else { return reply(refusal.tag.backlog == nil ? aside : .refused(publication)) }
            publication.answer(
                with: JobResult(key, ended.state), replyTo: replyTo, correlationID: nil, waiters: waiters)
            reply(.refused(publication))
        }
    }

    // MARK: Completions

    private func complete(_ settledRuns: [SettledRun], _ reply: @escaping Reply) {
        let completions = settledRuns.map {
            ModelCompletion(
                key: $0.run.identity.number, token: $0.run.ownership.token, settlement: $0.settlement)
        }
        if world.mutants.contains(.ackBeforeCommit) {
            world.broker.acknowledge(settledRuns.compactMap(\.run.arrival.tag.message), by: self)
        }
        world.database.ask(
            self, .complete(completions),
            { ledger in (ledger.complete(completions), settledRuns.map { ledger.waiters(of: $0.run.identity) }) }
        ) { [self] answer in
            guard let (answers, waiters) = answer else { return reply(nil) }
            let open = answers.indices.filter { answers[$0] == .fenced }
            if open.isEmpty { return completed(settledRuns, answers, waiters, reply) }
            world.database.ask(self, .other, { ledger in open.map { ledger.readBack(completions[$0]) } }) {
                [self] rows in
                guard let rows else { return reply(nil) }
                var answers = answers
                for (position, row) in zip(open, rows) {
                    // If the row has the expected state, an earlier try wrote it and only the answer was lost.
                    guard let row, row.state == completions[position].settlement.state else { continue }
                    answers[position] = .settled(attempt: row.attempt, waiters: [])
                }
                completed(settledRuns, answers, waiters, reply)
            }
        }
        for settled in settledRuns where reach(.completing, settled.run.identity.number) { return }
    }

    private func completed(
        _ settledRuns: [SettledRun], _ answers: [ModelCompletionAnswer], _ waiters: [[Waiter]], _ reply: Reply
    ) {
        for settled in settledRuns where reach(.completed, settled.run.identity.number) { return }
        reply(
            .completed(
                zip(zip(settledRuns, answers), waiters).map { pair, waiters in
                    let (settled, answer) = pair
                    let key = settled.run.identity.number
                    let publication = Publication(
                        settled, finishedAt: "", attempt: 1, settled.settlement.state.isFinal ? waiters : [],
                        worker: name,
                        slow: .seconds(1_000))
                    if case .fenced = answer {
                        world.note(.fenced, self, key, number: settled.run.ownership.token)
                        let isPublished = world.mutants.contains(.fencedOutcomePublished)
                        return CompletionResult(settled.run, isPublished ? publication : nil, isFenced: true)
                    }
                    world.note(.settled, self, key, number: settled.run.ownership.token)
                    if case .handBack = settled.settlement { return CompletionResult(settled.run, nil) }
                    return CompletionResult(settled.run, publication)
                }))
    }
}

// MARK: Conversions between the fleet's types and the model's

extension JobIdentity {
    /// Keys are numbers in the simulation.
    init(number: Int) { self.init(subsystem: "test", key: "\(number)") }
    var number: Int { Int(key) ?? -1 }
}

extension JobContent {
    init(_ arrival: Arrival) { self.init(type: 0, payload: Self.number(arrival.payload)) }

    /// The number in a payload such as `{"n":1}`.
    static func number(_ payload: String) -> Int { Int(payload.dropFirst(5).dropLast()) ?? 0 }
}

extension JobResult {
    init(_ key: Int, _ state: JobState) {
        self.init(
            identity: JobIdentity(number: key), type: SimulatedJob.type.name, state: state, attempt: 1, finishedAt: "",
            output: nil, error: nil)
    }
}

extension LedgerModel {
    func waiters(of identity: JobIdentity) -> [Waiter] {
        waiters[identity.number].sorted().map {
            Waiter(identity: identity, replyTo: "\($0)", correlationID: identity.key)
        }
    }
}

extension ModelAnswer {
    func claimAnswer(to arrival: Arrival, _ mutants: Set<Mutant>) -> ClaimAnswer {
        switch self {
        case .claimed(let token, let attempt, let attemptsMax, let crashes, let age):
            .claimed(
                Ownership(
                    token: token, attempt: attempt,
                    attemptsMax: mutants.contains(.attemptsWithoutEnd) ? .max : attemptsMax, remaining: nil,
                    age: .milliseconds(age), crashes: mutants.contains(.suspectRunsWithOthers) ? 0 : crashes))
        case .ended(let state, _): .ended(JobResult(arrival.identity.number, state))
        case .finished(let state, _): .finished(JobResult(arrival.identity.number, state))
        case .parked: .parked
        case .conflict: .conflict(type: "other")
        case .again: .again
        case .fenced: .fenced
        }
    }

    /// The code in the history.
    var code: Int64 {
        switch self {
        case .claimed: 0
        case .ended: 1
        case .finished: 2
        case .parked: 3
        case .conflict: 4
        case .again: 5
        case .fenced: 6
        }
    }
}

extension JobDelivery {
    func message(_ tag: AMQPDeliveryTag) -> AMQPDelivery {
        var properties = AMQPProperties(messageID: "\(key)", type: SimulatedJob.type.name)
        properties.replyTo = replyTo.map { "\($0)" }
        if returns > 0 { properties.headers["x-delivery-count"] = .int(Int64(returns)) }
        let body = Array(#"{"n":\#(content.payload)}"#.utf8)
        return AMQPDelivery(
            tag: tag, queue: "q", exchange: FleetBroker.jobsExchange, routingKey: SimulatedJob.type.name,
            redelivered: isRedelivered, properties: properties, body: body, bodyBytes: UInt64(body.count))
    }
}

extension SimulatedMessage {
    /// - Parameter delivery: the delivery that caused the message.
    init(_ message: AMQPMessage, _ delivery: JobDelivery?, _ mutants: Set<Mutant>) {
        let parts = (message.properties.messageID ?? "").split(separator: "/")
        if message.exchange == FleetBroker.deadExchange, let delivery {
            self = .deadLetter(delivery)
        } else if message.exchange == FleetBroker.jobsExchange, let key = parts.first.flatMap({ Int($0) }) {
            let payload = JobContent.number(String(decoding: message.body, as: UTF8.self))
            let replyTo = message.properties.replyTo.flatMap { Int($0) }
            self = .job(JobDelivery(key: key, content: JobContent(payload: payload), replyTo: replyTo, origin: nil))
        } else if parts.count == 3, let key = Int(parts[1]),
            let state = JobState(rawValue: String(parts[2].prefix { $0 != "-" }))
        {
            if message.exchange == FleetBroker.resultsExchange {
                let isOdd = mutants.contains(.resultIdFromDelivery)
                self = .result(
                    key: key, state: state,
                    id: isOdd ? "\(key)/\(delivery?.returns ?? 0)" : message.properties.messageID ?? "")
            } else {
                self = .reply(key: key, state: state, to: Int(message.routingKey) ?? -1)
            }
        } else {
            self = .event
        }
    }
}

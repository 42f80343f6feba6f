import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging
import Synchronization
import SystemThreads

/// Turns messages and picked jobs into arrivals. That runs the application's `init(from:)` and `validate()`, which can crash the
/// process. The job is not claimed yet, so its row cannot count the crash. The table `gaia.decoding` does:
///
/// | the message comes | the worker | if it dies |
/// |---|---|---|
/// | for the first time | decodes it at once | the broker, or the leader's sweep, marks the message as redelivered |
/// | again | notes the whole batch in the ledger, decodes it, and deletes the notes | the notes stay |
/// | with a note | notes this message alone, and decodes it | that counts against this message |
/// | after two such deaths | rejects it without decoding | |
///
/// Crash table: "while it decodes or validates a payload".
extension Worker {
    /// One is no proof: something else can kill a worker while it waits for the ledger, and a good job would be rejected.
    private static let deathsAloneMax = 2

    func receive() async {
        await consumer.receive(on: handlerThreads) { [self] batch in
            consumerCheck.noteDeliveries(batch)
            guard let parsed = await parse(batch) else {
                state.withLock { $0.returnedAt = .now }
                return consumer.reject(batch.map(\.tag), requeue: true)
            }
            var arrivals: [Arrival] = []
            var refusals: [RejectedDelivery] = []
            arrivals.reserveCapacity(batch.count)
            for (delivery, result) in zip(batch, parsed) {
                switch result {
                case .success(let arrival): arrivals.append(arrival)
                case .failure(let rejection):
                    if let marker = QueueMarker(delivery) {
                        brokerHints.add(marker)
                        consumer.acknowledge([delivery.tag])
                    } else {
                        refusals.append(RejectedDelivery(delivery, rejection))
                    }
                }
            }
            if !refusals.isEmpty { feed(.refused(refusals)) }
            if !arrivals.isEmpty { InlineExecutor.runTasks { feed(.arrived(arrivals)) } }
        }
    }

    /// - Returns: nil if the messages must go back, because the ledger is needed and this worker can claim no jobs anyway.
    private func parse(_ batch: [AMQPDelivery]) async -> [Result<Arrival, Rejection>]? {
        let names = batch.map { delivery in
            delivery.redelivered
                ? DecodingName(
                    FleetBroker.subsystem(ofQueue: delivery.queue), delivery.properties.messageID, delivery.body)
                : nil
        }
        var failures = 0
        while true {
            do {
                try await store.refresh(configuration.shared, for: batch.map(\.bodyBytes))
                return try await decode(names, describing: { batch[$0] }) { index, ignoresStrays throws(Rejection) in
                    try parse(batch[index], ignoringStrays: ignoresStrays)
                }
            } catch {
                // The pool logs outages.
                logger.debug("redelivered messages wait for the ledger: \(error)")
                failures += 1
                let pause = RetryLoop(initial: .milliseconds(200), cap: .seconds(2)).pause(afterFailure: failures)
                guard state.withLock({ $0.core?.canClaim == true }),
                    (try? await Task.sleep(for: pause)) != nil
                else { return nil }
            }
        }
    }

    private func parse(_ delivery: AMQPDelivery, ignoringStrays: Bool) throws(Rejection) -> Arrival {
        let number = decoding.begin(queue: delivery.queue, key: delivery.properties.messageID ?? "")
        defer { decoding.end(number) }
        let bytesMax = configuration.payloadBytesMax
        let arrival = try Arrival(
            delivery, definitions: definitions, metrics: jobMetrics, payloadBytesMax: bytesMax,
            ignoringStrays: ignoringStrays)
        if roots?.rootsIfLacking(for: arrival) == nil { return arrival }
        return try Arrival(
            delivery, definitions: definitions, metrics: jobMetrics, payloadBytesMax: bytesMax, isForOtherWorker: true,
            ignoringStrays: ignoringStrays)
    }

    /// - Throws: if the ledger does not answer.
    func parse(_ jobs: [TakenJob]) async throws -> [Result<Arrival, Rejection>] {
        let names = jobs.map { $0.wasAbandoned ? DecodingName($0.job.type.subsystem, $0.job.key, $0.job.payload) : nil }
        return try await decode(names, describing: { AMQPDelivery(describing: jobs[$0].job) }) {
            index, ignoresStrays throws(Rejection) in
            let job = jobs[index].job
            let number = decoding.begin(queue: FleetBroker.jobsQueue(job.type.subsystem), key: job.key)
            defer { decoding.end(number) }
            return try Arrival(
                jobs[index], definitions: definitions, metrics: jobMetrics, ignoringStrays: ignoresStrays)
        }
    }

    /// Parses each index, and once more without its stray members if a release has removed them.
    private func decode(
        _ names: [DecodingName?], describing delivery: (Int) -> AMQPDelivery,
        _ parse: (Int, _ ignoresStrays: Bool) throws(Rejection) -> Arrival
    ) async throws -> [Result<Arrival, Rejection>] {
        var results = try await decode(names) { index throws(Rejection) in try parse(index, false) }
        var judge = MemberJudge(store)
        var again: [Int] = []
        for (index, result) in results.enumerated() {
            guard case .failure(let rejection) = result, rejection.reason == .invalidParameters else { continue }
            if try await verdict(onStraysIn: delivery(index), &judge) == .run { again.append(index) }
        }
        if again.isEmpty { return results }
        let repeated = try await decode(again.map { names[$0] }) { index throws(Rejection) in
            try parse(again[index], true)
        }
        for (index, result) in zip(again, repeated) { results[index] = result }
        return results
    }

    /// Calls `parse` for each index, as the table above says.
    ///
    /// - Parameter names: nil for a message that comes for the first time.
    private func decode(
        _ names: [DecodingName?], _ parse: (Int) throws(Rejection) -> Arrival
    ) async throws -> [Result<Arrival, Rejection>] {
        func result(_ index: Int) -> Result<Arrival, Rejection> { Result { () throws(Rejection) in try parse(index) } }
        let noted = names.compactMap(\.self)
        if noted.isEmpty { return names.indices.map(result) }
        guard let worker = owner?.worker else { throw ClaimLost("this worker has no lease") }
        let deaths = try await store.beginDecoding(noted, by: worker)
        var results = names.indices.map { index in names[index].flatMap { deaths[$0] } == nil ? result(index) : nil }
        try await store.endDecoding(noted.filter { deaths[$0] == nil })
        for (index, name) in names.enumerated() {
            guard let name, let count = deaths[name] else { continue }
            results[index] =
                count < Self.deathsAloneMax
                ? try await decodeAlone(name, by: worker) { result(index) } : .failure(Self.crashing)
        }
        return results.compactMap(\.self)
    }

    private static let crashing = Rejection(
        .crashesWorkers,
        "workers died or hung while they decoded or validated this payload; their logs show where. "
            + "Correct the payload, or deploy corrected code and retry it")

    /// One at a time in this worker. Otherwise the crash of one suspect would also be blamed on that of another queue.
    private func decodeAlone(
        _ name: DecodingName, by worker: Int64, _ parse: () -> Result<Arrival, Rejection>
    ) async throws -> Result<Arrival, Rejection> {
        try await decoding.turn.withPermit(within: configuration.lease) {
            try await store.decodeAlone(name, by: worker)
            let result = parse()
            try await store.endDecoding([name])
            return result
        }
    }
}

/// The payloads that a worker decodes right now, so that it can report one that takes too long.
final class DecodingWatch: Sendable {
    private typealias Entry = (queue: String, key: String, since: ContinuousClock.Instant)

    private static let patience: Duration = .seconds(10)

    /// Two tasks of each subsystem can wait for it: one for its messages, and one for its picks.
    let turn = AsyncSemaphore(permits: 1, waitingMax: .max)
    private let state = Mutex<(last: Int, entries: [Int: Entry])>((0, [:]))

    /// - Returns: the number for ``end(_:)``.
    func begin(queue: String, key: String) -> Int {
        state.withLock { state in
            state.last += 1
            state.entries[state.last] = (queue, key, .now)
            return state.last
        }
    }

    func end(_ number: Int) { state.withLock { $0.entries[number] = nil } }

    func stuckKey(of subsystem: String) -> String? {
        let queue = FleetBroker.jobsQueue(subsystem)
        return state.withLock { $0.entries.values.first { $0.queue == queue && .now - $0.since >= Self.patience }?.key }
    }
}

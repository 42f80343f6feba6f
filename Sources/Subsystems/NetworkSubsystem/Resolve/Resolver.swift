import AddressPolicy
import FleetModel
import Synchronization
import SystemThreads

/// Asks the system for the addresses of names, and caches its answers. Concurrent callers for one name share a lookup.
///
/// A lookup blocks and cannot be interrupted, so it runs on another thread. A cancelled caller does not wait for it.
package final class Resolver: Sendable {
    package struct Answer: Sendable {
        package let addresses: [IPAddress]
        package let expires: ContinuousClock.Instant
        package var isCached = false
    }

    /// The system does not tell the TTL of an answer. libcurl keeps the addresses for downloads equally long.
    static let lifetime: Duration = .seconds(60)
    /// For the answer that a name has no address.
    static let negativeLifetime: Duration = .seconds(10)
    /// How many names and addresses together make a generation of the cache.
    static let generationSize = 30_000
    static let threadsMax = 256
    /// How many names can wait for a thread.
    static let queueMax = 10_000

    private typealias Caller = AsyncThrowingStream<Answer, any Error>.Continuation

    private struct State {
        /// The cache has two generations. When the young one is full, it replaces the old one.
        var young: [String: Answer] = [:], old: [String: Answer] = [:]
        var youngSize = 0
        /// The callers of each name that is queued or being looked up.
        var callers: [String: [Caller]] = [:]
        var queue: [String] = []
        var threads = 0

        mutating func store(_ answer: Answer, for name: String) {
            if youngSize >= Resolver.generationSize { (old, young, youngSize) = (young, [:], 0) }
            old[name] = nil
            let replaced = young.updateValue(answer, forKey: name)
            youngSize += answer.addresses.count - (replaced?.addresses.count ?? -1)
        }
    }

    private let state = Mutex(State())
    private let metrics: NetworkMetrics
    private let lookUp: @Sendable (String) throws -> [IPAddress]

    init(metrics: NetworkMetrics, lookUp: @escaping @Sendable (String) throws -> [IPAddress] = IPAddress.lookUp) {
        self.metrics = metrics
        self.lookUp = lookUp
    }

    /// - Parameter fresh: ignores the cached answer, but stores the new one.
    /// - Throws: `JobFailure` and `CancellationError`.
    package func resolve(_ name: String, fresh: Bool = false, now: ContinuousClock.Instant = .now) async throws
        -> Answer
    {
        let name = name.lowercased()
        if !fresh, var answer = state.withLock({ $0.young[name] ?? $0.old[name] }), answer.expires > now {
            metrics.asked(answer.addresses.isEmpty ? .negativeHit : .hit)
            answer.isCached = true
            return answer
        }
        let (answers, caller) = AsyncThrowingStream.makeStream(of: Answer.self)
        metrics.asked(try add(caller, for: name))
        for try await answer in answers { return answer }
        throw CancellationError()
    }

    private func add(_ caller: Caller, for name: String) throws -> NetworkMetrics.NameSource {
        try state.withLock { state in
            if state.callers[name]?.append(caller) != nil { return .joined }
            guard state.queue.count < Self.queueMax else {
                throw JobFailure.overloaded("\(Self.queueMax) names already wait for a lookup; try again later")
            }
            if state.threads < Self.threadsMax {
                do { try SystemThread.start("names") { self.serve() } } catch {
                    throw JobFailure(.transient, code: "network.system", message: "\(error)")
                }
                state.threads += 1
            }
            state.callers[name] = [caller]
            state.queue.append(name)
            return .miss
        }
    }

    /// Looks up names until the queue is empty.
    private func serve() {
        while let name = nextName() {
            let begin = ContinuousClock.now
            let result = Result<Answer, any Error> {
                let addresses = try lookUp(name)
                return Answer(
                    addresses: addresses, expires: .now + (addresses.isEmpty ? Self.negativeLifetime : Self.lifetime))
            }.mapError { JobFailure(.transient, code: "network.no-answer", message: "\($0)") as any Error }
            let answer: Answer? = if case .success(let answer) = result { answer } else { nil }
            let (callers, entries) = state.withLock { state in
                if let answer { state.store(answer, for: name) }
                return (state.callers.removeValue(forKey: name) ?? [], state.young.count + state.old.count)
            }
            metrics.lookedUp(in: .now - begin, isAnswered: answer != nil, cacheEntries: entries)
            for caller in callers { caller.yield(with: result) }
        }
    }

    /// The calling thread must end if there is none.
    private func nextName() -> String? {
        state.withLock { state in
            guard state.queue.isEmpty else { return state.queue.removeFirst() }
            state.threads -= 1
            return nil
        }
    }
}

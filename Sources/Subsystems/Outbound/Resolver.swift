import AddressPolicy
import CurlClient
import FleetModel
import Metrics
import Synchronization
import SystemThreads

/// Asks the system for the addresses of names, and caches its answers. Concurrent callers for one name share a lookup. A worker has one,
/// for its calls, its downloads and its lookup jobs.
///
/// A lookup blocks and cannot be interrupted, so it runs on another thread. A cancelled caller does not wait for it.
package final class Resolver: Subsystem {
    package struct Answer: Sendable {
        package let addresses: [IPAddress]
        package let expires: ContinuousClock.Instant
        package var isCached = false
    }

    /// The longest time to keep the answer that a name has no address.
    package static let negativeLifetimeMax: Duration = .seconds(10)
    /// How many names and addresses together make a generation of the cache.
    package static let generationSize = 30_000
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
    private let lifetime: Duration
    private let metrics: NameMetrics
    private let lookUp: @Sendable (String) throws -> [IPAddress]

    /// - Parameter lifetime: how long to keep an answer. The system does not tell its TTL.
    package init(
        lifetime: Duration, metrics: any MetricsFactory,
        lookUp: @escaping @Sendable (String) throws -> [IPAddress] = IPAddress.lookUp
    ) {
        self.lifetime = lifetime
        self.metrics = NameMetrics(metrics)
        self.lookUp = lookUp
    }

    package var definitions: [JobDefinition] { [] }

    /// Its threads end by themselves, when they have nothing to look up.
    package func close() async {}

    /// - Parameter fresh: ignores the cached answer, but stores the new one.
    /// - Throws: `CurlError` and `CancellationError`.
    package func resolve(
        _ name: String, fresh: Bool = false, within limit: Duration? = nil, now: ContinuousClock.Instant = .now
    ) async throws -> Answer {
        let name = name.lowercased()
        if !fresh, var answer = state.withLock({ $0.young[name] ?? $0.old[name] }), answer.expires > now {
            metrics.asked(answer.addresses.isEmpty ? .negativeHit : .hit)
            answer.isCached = true
            return answer
        }
        let (answers, caller) = AsyncThrowingStream.makeStream(of: Answer.self)
        metrics.asked(try add(caller, for: name))
        let timer = limit.map { limit in
            startTimer(limit) {
                caller.finish(throwing: CurlError(.timeout, "\(name): timed out after \(limit) during the DNS lookup"))
            }
        }
        defer { timer?.cancel() }
        for try await answer in answers { return answer }
        throw CancellationError()
    }

    /// Gives a request the addresses of its host, and takes the time for that from its time limit. The client still checks the address
    /// of each connection.
    ///
    /// - Parameter hasProxy: whether the worker has a proxy, which can know names that this machine does not.
    /// - Throws: `CurlError` and `CancellationError`.
    package func addAddresses(to request: inout CurlRequest, for url: CurlURL, hasProxy: Bool) async throws {
        // libcurl never asks the system for a name under localhost (RFC 6761).
        guard IPAddress(url.host) == nil, !url.host.hasSuffix(".localhost") else { return }
        let begin = ContinuousClock.now
        let limit = min(request.timeout, hasProxy ? OutboundProxy.lookupTimeout : request.connectTimeout)
        var addresses: [IPAddress] = []
        do { addresses = try await resolve(url.host, within: limit).addresses } catch let error as CurlError
            where hasProxy && [.resolve, .timeout].contains(error.kind)
        {
            // The address policy decides whether a host without known addresses can go to the proxy.
        }
        request.timeout = max(request.timeout - (ContinuousClock.now - begin), .milliseconds(1))
        // libcurl knows localhost, also if this machine's hosts file does not.
        if addresses.isEmpty, !url.needsLookup { return }
        guard hasProxy || !addresses.isEmpty else {
            throw CurlError(.resolve, "\(url.origin): the host has no address")
        }
        request.addresses = addresses
    }

    private func add(_ caller: Caller, for name: String) throws -> NameMetrics.Source {
        try state.withLock { state in
            if state.callers[name]?.append(caller) != nil { return .joined }
            guard state.queue.count < Self.queueMax else {
                throw CurlError(.overloaded, "\(Self.queueMax) names already wait for a lookup; try again later")
            }
            if state.threads < Self.threadsMax {
                do { try SystemThread.start("names") { self.serve() } } catch {
                    throw CurlError(.system, "\(error)")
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
                let time = addresses.isEmpty ? min(lifetime, Self.negativeLifetimeMax) : lifetime
                return Answer(addresses: addresses, expires: .now + time)
            }.mapError { CurlError(.resolve, "\($0)") as any Error }
            let answer: Answer? = if case .success(let answer) = result { answer } else { nil }
            let (callers, entries) = state.withLock { state in
                if let answer, lifetime > .zero { state.store(answer, for: name) }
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

internal import Synchronization

/// Settings of a ``Resolver``.
package struct ResolverConfiguration: Sendable {
    /// The name servers, in the order in which they are tried; at least one.
    package var servers: [Endpoint]
    /// The timeout of one try. A repetition over TCP gets the same time again.
    package var tryTimeout: Duration
    /// The total number of tries, over all servers.
    package var tries: Int
    /// Maximum number of concurrent queries to servers.
    package var exchangesMax: Int
    /// Maximum number of callers that wait for an answer. More get an error.
    package var waitingMax: Int
    package var cache: DNSCache.Limits
    /// The clock for the cache's TTLs.
    package var now: @Sendable () -> ContinuousClock.Instant
    /// Called for each event, on any thread.
    package var observe: @Sendable (ResolverEvent) -> Void

    package init(
        servers: [Endpoint], tryTimeout: Duration = .seconds(2), tries: Int = 3, exchangesMax: Int = 256,
        waitingMax: Int = 20_000, cache: DNSCache.Limits = DNSCache.Limits(),
        now: @escaping @Sendable () -> ContinuousClock.Instant = { .now },
        observe: @escaping @Sendable (ResolverEvent) -> Void = { _ in }
    ) {
        precondition(
            !servers.isEmpty && tries > 0 && exchangesMax > 0 && waitingMax > 0,
            "a resolver needs a server, and positive limits")
        self.servers = servers
        self.tryTimeout = tryTimeout
        self.tries = tries
        self.exchangesMax = exchangesMax
        self.waitingMax = waitingMax
        self.cache = cache
        self.now = now
        self.observe = observe
    }
}

/// Something that happened in a ``Resolver``.
package enum ResolverEvent: Sendable, Equatable {
    /// The cache had the answer.
    case hit(isNegative: Bool)
    /// The same query was already running, and its answer was shared.
    case joined
    /// A server had to be queried.
    case missed
    /// One try with one server has ended.
    case asked(Duration, isAnswered: Bool)
    /// The query had to be repeated over TCP.
    case retriedOverTCP
    /// This many answers were removed because the cache was full.
    case evicted(Int)
}

/// An answer and where it came from.
package struct Resolution: Sendable, Equatable {
    package enum Source: Sendable {
        case cache
        /// The answer to the same query, which was already running.
        case joined
        case server
    }

    package let question: DNSQuestion
    package let answer: DNSAnswer
    /// How much longer the cache keeps it; zero if it does not.
    package let remaining: Duration
    package let source: Source
}

/// Answers queries from a cache. If several callers ask the same at once, only one query is sent.
package final class Resolver: Sendable {
    private typealias Outcome = Result<(DNSAnswer, Duration), NetworkError>

    /// What a caller must do for its answer.
    private enum Role {
        case known(DNSAnswer, Duration)
        /// Query a server, and share the answer with waiting callers.
        case lead
        /// Return the outcome of another caller's query, or an error.
        case answered(Outcome)
    }

    private struct State {
        var cache: DNSCache
        /// The callers that wait for a running query. Each running query has an entry.
        var running: [DNSQuestion: [(id: UInt64, continuation: CheckedContinuation<Role, Never>)]] = [:]
        var waiting = 0
        var lastID: UInt64 = 0
    }

    private let configuration: ResolverConfiguration
    private let exchange: DNSExchange
    private let semaphore: Semaphore
    private let state: Mutex<State>

    /// Maximum number of queries for the targets of aliases, if a server does not follow them itself.
    static let aliasQueriesMax = 8

    package init(_ configuration: ResolverConfiguration, _ readiness: Readiness) {
        self.configuration = configuration
        exchange = DNSExchange(
            servers: configuration.servers, tryTimeout: configuration.tryTimeout, tries: configuration.tries,
            readiness: readiness, observe: configuration.observe)
        semaphore = Semaphore(permits: configuration.exchangesMax, waitingMax: configuration.waitingMax)
        state = Mutex(State(cache: DNSCache(limits: configuration.cache)))
    }

    /// The number of cached answers, and the memory that they take in bytes.
    package var cached: (answers: Int, bytes: Int) { state.withLock { ($0.cache.count, $0.cache.bytes) } }

    /// Callers that wait for another caller's query.
    package var waiting: Int { state.withLock { $0.waiting } }

    /// Answers a query.
    ///
    /// - Parameter fresh: ignores the cached answer, but stores the new one.
    package func resolve(_ question: DNSQuestion, fresh: Bool = false) async throws(NetworkError) -> Resolution {
        switch try await role(question, fresh: fresh) {
        case .known(let answer, let remaining):
            configuration.observe(.hit(isNegative: answer.status != .found))
            return Resolution(question: question, answer: answer, remaining: remaining, source: .cache)
        case .answered(let outcome):
            let (answer, remaining) = try outcome.get()
            configuration.observe(.joined)
            return Resolution(question: question, answer: answer, remaining: remaining, source: .joined)
        case .lead:
            configuration.observe(.missed)
            let (answer, remaining) = try await lead(question)
            return Resolution(question: question, answer: answer, remaining: remaining, source: .server)
        }
    }

    /// The addresses of a host, in the order in which to try them. IP addresses are returned as they are, `localhost` is this
    /// machine (RFC 6761), and all other names are resolved.
    ///
    /// - Returns: IPv4 before IPv6; empty if the name does not exist or has no address.
    /// - Throws: ``NetworkError``.
    package func addresses(of host: String, port: UInt16) async throws -> [Endpoint] {
        if let literal = Endpoint(address: host, port: port) { return [literal] }
        let name = try DNSName(host)
        if name == Self.localhost { return ["127.0.0.1", "::1"].compactMap { Endpoint(address: $0, port: port) } }
        async let v4 = resolve(DNSQuestion(name, .a))
        async let v6 = resolve(DNSQuestion(name, .aaaa))
        let records = try await v4.answer.records + v6.answer.records
        return records.compactMap { record in
            if case .address(let bytes) = record.data { Endpoint(bytes: bytes, port: port) } else { nil }
        }
    }

    private static let localhost = DNSName(checkedWire: [9] + Array("localhost".utf8) + [0])

    // MARK: Sharing queries

    private func role(_ question: DNSQuestion, fresh: Bool) async throws(NetworkError) -> Role {
        let id = state.withLock { state in
            state.lastID += 1
            return state.lastID
        }
        let cancelled = Role.answered(.failure(NetworkError(.cancelled, "the task was cancelled")))
        let role: Role = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let role = state.withLock { state -> Role? in
                    if Task.isCancelled { return cancelled }
                    if !fresh, let (answer, remaining) = state.cache.lookup(question, now: configuration.now()) {
                        return .known(answer, remaining)
                    }
                    guard state.running[question] != nil else {
                        state.running[question] = []
                        return .lead
                    }
                    guard state.waiting < configuration.waitingMax else {
                        let message = "\(state.waiting) callers already wait for DNS answers; try again later"
                        return .answered(.failure(NetworkError(.overloaded, message)))
                    }
                    state.waiting += 1
                    state.running[question]?.append((id, continuation))
                    return nil
                }
                if let role { continuation.resume(returning: role) }
            }
        } onCancel: {
            let waiter = state.withLock { state -> CheckedContinuation<Role, Never>? in
                guard let place = state.running[question]?.firstIndex(where: { $0.id == id }) else { return nil }
                state.waiting -= 1
                return state.running[question]?.remove(at: place).continuation
            }
            waiter?.resume(returning: cancelled)
        }
        return role
    }

    private func lead(_ question: DNSQuestion) async throws(NetworkError) -> (DNSAnswer, Duration) {
        let outcome: Outcome
        do {
            let answer = try await semaphore.withPermit { try await followAliases(question) }
            outcome = .success((answer, store(answer, question)))
        } catch let error as NetworkError where error.kind == .cancelled {
            // Only this caller was cancelled, so the next waiting one sends the query.
            handOver(question)
            throw error
        } catch let error as NetworkError {
            outcome = .failure(error)
        } catch {
            outcome = .failure(NetworkError(.system, "\(error)"))
        }
        let waiters = state.withLock { state in
            let waiters = state.running.removeValue(forKey: question) ?? []
            state.waiting -= waiters.count
            return waiters
        }
        for waiter in waiters { waiter.continuation.resume(returning: .answered(outcome)) }
        return try outcome.get()
    }

    private func handOver(_ question: DNSQuestion) {
        let next = state.withLock { state -> CheckedContinuation<Role, Never>? in
            guard let line = state.running[question], !line.isEmpty else {
                state.running[question] = nil
                return nil
            }
            state.waiting -= 1
            return state.running[question]?.removeFirst().continuation
        }
        next?.resume(returning: .lead)
    }

    private func store(_ answer: DNSAnswer, _ question: DNSQuestion) -> Duration {
        let (remaining, evicted) = state.withLock { state in
            let before = state.cache.evictions
            let remaining = state.cache.store(answer, for: question, now: configuration.now())
            return (remaining, state.cache.evictions - before)
        }
        if evicted > 0 { configuration.observe(.evicted(evicted)) }
        return remaining
    }

    /// Queries a server, and follows aliases if the server did not. These extra queries are not shared, because two chains of
    /// aliases that lead into each other would wait for each other forever.
    private func followAliases(_ question: DNSQuestion) async throws(NetworkError) -> DNSAnswer {
        var whole = DNSAnswer(status: .found, aliases: [], records: [], ttl: nil)
        var next = question
        var seen: Set<DNSName> = [question.name]
        for _ in 0...Self.aliasQueriesMax {
            let reply = try await exchange.ask(next)
            switch reply {
            case .answer(let answer):
                whole.status = answer.status
                whole.aliases += answer.aliases
                whole.records = answer.records
                // If a part cannot be cached, the whole answer cannot either.
                whole.ttl = answer.ttl.map { ttl in min(ttl, whole.ttl ?? ttl) }
                return whole
            case .alias(let answer):
                whole.aliases += answer.aliases
                whole.ttl = answer.ttl.map { ttl in min(ttl, whole.ttl ?? ttl) }
                next = DNSQuestion(answer.canonicalName(of: next), question.type)
                guard whole.aliases.count <= DNSReply.aliasesMax, seen.insert(next.name).inserted else {
                    throw NetworkError(.noAnswer, "the aliases of \(question.name) form a loop, or there are too many")
                }
            case .ignored, .caseChanged, .truncated, .ednsRefused, .refused:
                throw NetworkError(.noAnswer, "no usable answer for \(question)")
            }
        }
        throw NetworkError(.noAnswer, "\(question.name) has too many aliases")
    }
}

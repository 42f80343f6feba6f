import FleetModel
import Logging
import Synchronization

/// Keeps a copy fresh. One read runs at a time and serves all who wait for it, so strangers cannot cause more reads.
final class Refresher: Sendable {
    private typealias Waiter = AsyncThrowingStream<Never, any Error>.Continuation

    private struct State {
        var waiters: [Waiter] = []
        /// Those of the read that is running.
        var served: [Waiter] = []
        var failure: (any Error)?
    }

    private struct TooManyWaiters: Error {}

    /// So many gather only while a read hangs. Their clients may have disconnected, so the connections do not bound them.
    private static let waitersMax = 2_000

    private let state = Mutex(State())
    private let wanted = AsyncSignal()

    /// Returns after a read that began after this call. While reads fail, it throws their error at once.
    func awaitRead() async throws {
        try await wait { state, waiter in
            state.waiters.append(waiter)
            wanted.notify()
        }
    }

    /// Waits for the read that somebody else waits for, if there is one.
    func awaitRequestedRead() async throws {
        try await wait { state, waiter in
            if !state.waiters.isEmpty { return state.waiters.append(waiter) }
            if state.served.isEmpty { waiter.finish() } else { state.served.append(waiter) }
        }
    }

    private func wait(_ join: (inout State, Waiter) -> Void) async throws {
        let (done, waiter) = AsyncThrowingStream.makeStream(of: Never.self)
        try state.withLock { state in
            if let failure = state.failure { throw failure }
            guard state.waiters.count + state.served.count < Self.waitersMax else { throw TooManyWaiters() }
            join(&state, waiter)
        }
        for try await _ in done {}
        try Task.checkCancellation()
    }

    /// Reads until it is cancelled.
    ///
    /// - Parameters:
    ///   - what: for the log.
    ///   - period: between reads that nobody has asked for.
    ///   - pause: the least time between reads.
    ///   - retry: the time between a read that has failed and the next.
    func run(
        _ what: String, period: Duration, pause: Duration, retry: Duration, logger: Logger,
        read: () async throws -> Void
    ) async {
        while !Task.isCancelled {
            state.withLock { ($0.served, $0.waiters) = ($0.waiters, []) }
            var failure: (any Error)?
            do { try await read() } catch { failure = error }
            let wasFailing = end(failure)
            if Task.isCancelled { break }
            if let failure, !wasFailing {
                logger.warning("cannot read \(what); the last copy stays in use: \(failure)")
            }
            if failure == nil, wasFailing { logger.info("can read \(what) again") }
            // Only a cancellation ends it early, and the loop checks that.
            try? await Task.sleep(for: failure == nil ? pause : retry)
            if failure == nil { _ = await wanted.wait(atMost: period) }
        }
        _ = end(CancellationError())
    }

    /// - Returns: whether the read before had failed.
    private func end(_ failure: (any Error)?) -> Bool {
        let (wasFailing, waiters) = state.withLock { state in
            let later = failure == nil ? [] : exchange(&state.waiters, with: [])
            return (exchange(&state.failure, with: failure) != nil, exchange(&state.served, with: []) + later)
        }
        for waiter in waiters { waiter.finish(throwing: failure) }
        return wasFailing
    }
}

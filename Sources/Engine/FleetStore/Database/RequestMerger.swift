import PostgresClient
import Synchronization

/// Sends requests that arrive together to the ledger in shared statements, one batch at a time. Under a light load, a request that finds
/// no batch in progress does not wait. The task of the first request of each batch runs it.
///
/// One request must not harm the others. So a batch waits only a moment for a lock, and if it fails, each request is sent alone.
package final class RequestMerger<Request: Sendable, Answer: Sendable>: Sendable {
    private typealias Waiter = (request: Request, turn: CheckedContinuation<Turn, Never>)

    private enum Turn {
        case run
        case answered(Result<Answer, any Error>)
        case alone
    }

    /// Nil while no batch is in progress. The web host, or the slots of a worker, bound the number of requests.
    private let waiting = Mutex<[Waiter]?>(nil)

    /// Until then the load counts as high.
    private let busyUntil = Mutex(ContinuousClock.now)

    private static var batchMax: Int { 64 }
    /// A statement costs much more than a further request in it. So under load, a batch waits this long for more.
    private static var linger: Duration { .milliseconds(2) }

    package init() {}

    /// All requests must pass the same closures.
    ///
    /// - Parameter together: answers nil for a request that must be sent alone.
    package func send(
        _ request: Request, together: ([Request]) async throws -> [Answer?], alone: (Request) async throws -> Answer
    ) async throws -> Answer {
        var turn = await withCheckedContinuation { (turn: CheckedContinuation<Turn, Never>) in
            let isFirst = waiting.withLock { waiting in
                let isFirst = waiting == nil
                if isFirst { waiting = [] } else { waiting?.append((request, turn)) }
                return isFirst
            }
            if isFirst { turn.resume(returning: .run) }
        }
        if case .run = turn {
            let others = await gather()
            let turns = await run([request] + others.map(\.request), together)
            startNextBatch()
            for (other, turn) in zip(others, turns.dropFirst()) { other.turn.resume(returning: turn) }
            turn = turns[0]
        }
        if case .answered(let answer) = turn { return try answer.get() }
        return try await retryingOnce { try await alone(request) }
    }

    private func run(_ batch: [Request], _ together: ([Request]) async throws -> [Answer?]) async -> [Turn] {
        do {
            return try await together(batch).map { $0.map { .answered(.success($0)) } ?? .alone }
        } catch let error as PostgresError where error.isOutage && !Task.isCancelled {
            // The requests that wait must not sit through one timeout after the other.
            let turn: Turn = error.kind == .unavailable ? .answered(.failure(error)) : .alone
            for waiter in waiting.withLock({ exchange(&$0, with: []) }) ?? [] { waiter.turn.resume(returning: turn) }
            return batch.map { _ in .answered(.failure(error)) }
        } catch {
            // The request that has caused the error gets it again.
            return batch.map { _ in .alone }
        }
    }

    /// Takes the other requests of the batch that starts now.
    private func gather() async -> [Waiter] {
        // `try?`: a cancelled request must still hand over to the next batch.
        if busyUntil.withLock({ .now < $0 }) { try? await Task.sleep(for: Self.linger) }
        let others = waiting.withLock { waiting in
            let others = Array(waiting?.prefix(Self.batchMax - 1) ?? [])
            waiting?.removeFirst(others.count)
            return others
        }
        if others.count >= 3 { busyUntil.withLock { $0 = .now + Self.linger * 25 } }
        return others
    }

    private func startNextBatch() {
        let first = waiting.withLock { waiting -> Waiter? in
            if waiting?.isEmpty == false { return waiting?.removeFirst() }
            waiting = nil
            return nil
        }
        first?.turn.resume(returning: .run)
    }
}

extension PostgresError {
    /// Whether another statement would only wait, and then fail in the same way.
    package var isOutage: Bool { sqlState == nil && ![.connectionLost, .outcomeUnknown, .decoding].contains(kind) }
}

/// Repeats a statement once if its connection was lost. The statement must be safe to repeat. The pool itself waits
/// for a connection.
package func retryingOnce<Value: Sendable>(_ body: () async throws -> Value) async throws -> Value {
    do {
        return try await body()
    } catch let error as PostgresError where error.kind == .connectionLost || error.kind == .outcomeUnknown {
        return try await body()
    }
}

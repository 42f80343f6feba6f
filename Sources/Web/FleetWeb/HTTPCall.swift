import FleetModel
import HTTPTypes
import Hummingbird
import NIOCore
import Synchronization

/// A request that has passed the checks of its ``RouteGroup`` and ``Route``.
///
/// It is a class, because a request that waits would keep many copies of a struct.
package final class HTTPCall: Sendable {
    package let method: HTTPRequest.Method
    package let target: RequestTarget
    package let headers: HTTPFields
    /// The trace context for the jobs that it enqueues.
    package let traceparent: String?
    /// The query parameter `wait`, limited by `http.wait_ms`. Nil if the client does not wait.
    package let wait: Duration?
    /// Nil if the route needs no token.
    let knownCaller: Caller?
    package let channel: any Channel
    /// The segments of the route's path.
    let pattern: [String]
    /// The body that is still to be read, if the route streams it.
    let stream: RequestBody?
    private let received = Mutex<[UInt8]>([])
    package let disconnect = ClientDisconnect()

    init(
        _ head: HTTPRequest, _ target: RequestTarget, traceparent: String?, wait: Duration?, caller: Caller?,
        channel: any Channel, pattern: [String], stream: RequestBody?
    ) {
        self.stream = stream
        (method, self.target, headers, self.traceparent) = (head.method, target, head.headerFields, traceparent)
        (self.wait, knownCaller, self.channel, self.pattern) = (wait, caller, channel, pattern)
    }

    package internal(set) var body: [UInt8] {
        get { received.withLock { $0 } }
        set { received.withLock { $0 = newValue } }
    }

    /// The decoded segment of the path that the route calls `{name}`. It can be any text, also an empty one.
    package func parameter(_ name: String) -> String {
        guard let index = pattern.firstIndex(of: "{\(name)}") else { preconditionFailure("the route has no {\(name)}") }
        return index == pattern.count - 1 ? target.segments[index...].joined(separator: "/") : target.segments[index]
    }

    /// The members of the body, which must be a JSON object. If you read one that has the wrong type, the answer is 422.
    ///
    /// - Parameters:
    ///   - what: what the body describes, for error messages, such as "a note".
    ///   - known: the members that it can have.
    package func fields(of what: String, known: [String]) throws -> DocumentFields {
        try DocumentFields(json(), of: what, known: known)
    }

    /// The body. If it is not JSON, the answer is 400.
    package func json(hasJobs: Bool = false) throws(Problem) -> RawJSON {
        do { return try hasJobs ? RawJSON(jobs: body) : RawJSON(body) } catch { throw .badRequest(error.description) }
    }

    package var caller: Caller {
        guard let knownCaller else { preconditionFailure("a route for anyone has no caller") }
        return knownCaller
    }

    package func sleep(for time: Duration) async throws { try await channel.sleep(for: time) }
}

extension Channel {
    /// Like `Task.sleep`, for time limits that are usually cancelled. A cancelled `Task.sleep` keeps memory until its time is over.
    package func sleep(for time: Duration) async throws {
        let (over, continuation) = AsyncStream.makeStream(of: Never.self)
        let timer = eventLoop.scheduleTask(in: .milliseconds(time.milliseconds)) { continuation.finish() }
        defer { timer.cancel() }
        for await _ in over {}
        try Task.checkCancellation()
    }
}

/// Tells a waiting request that its client has disconnected, or that its token has ended.
package final class ClientDisconnect: Sendable {
    private let state = Mutex<(hasHappened: Bool, end: (@Sendable () -> Void)?)>((false, nil))

    package var hasHappened: Bool { state.withLock(\.hasHappened) }

    func happened() {
        let end = state.withLock { state in
            state.hasHappened = true
            return state.end
        }
        end?()
    }

    /// - Parameter end: called when the client disconnects; at once if it already has.
    package func whenHappened(_ end: @escaping @Sendable () -> Void) {
        let isOver = state.withLock { state in
            state.end = end
            return state.hasHappened
        }
        if isOver { end() }
    }
}

import FleetModel
import FleetStore
import HTTPTypes
import NIOCore
import Synchronization

/// A request that has passed the checks of its ``RouteGroup`` and ``Route``.
package struct HTTPCall: Sendable {
    package let method: HTTPRequest.Method
    package let target: RequestTarget
    package let headers: HTTPFields
    /// The trace context for the jobs that it enqueues.
    package let traceparent: String?
    /// The query parameter `wait`, limited by `http.wait_ms`. Nil if the client does not wait.
    package let wait: Duration?
    /// Nil if the client has sent another credential.
    package let accessToken: AccessToken?
    package let channel: any Channel
    /// The segments of the route's path.
    let pattern: [String]
    package internal(set) var body: [UInt8] = []
    package let disconnect = ClientDisconnect()

    /// The decoded segment of the path that the route calls `{name}`. It can be any text, also an empty one.
    package func parameter(_ name: String) -> String {
        guard let index = pattern.firstIndex(of: "{\(name)}") else { preconditionFailure("the route has no {\(name)}") }
        return target.segments[index]
    }

    /// The members of the body, which must be a JSON object. If you read one that has the wrong type, the answer is 422.
    ///
    /// - Parameters:
    ///   - what: what the body describes, for error messages, such as "a note".
    ///   - known: the members that it can have.
    package func fields(of what: String, known: [String]) throws -> DocumentFields {
        let json: RawJSON
        do { json = try RawJSON(body) } catch { throw Problem.badRequest(error.description) }
        return try DocumentFields(json, of: what, known: known)
    }

    /// The client for which a proxy sends this request. Trust it only as far as the credential of the request.
    package func principal() throws(Problem) -> String {
        let principals = headers[values: .principal]
        guard principals.count == 1, !principals[0].isEmpty, Job.flaw(inShortText: principals[0]) == nil else {
            throw Problem(.forbidden, "this request needs a principal; send a key, or a token with a short claim 'sub'")
        }
        return principals[0]
    }

    /// Like `Task.sleep`, for time limits that are usually cancelled. A cancelled `Task.sleep` keeps memory until its time is over.
    package func sleep(for time: Duration) async throws {
        let (over, continuation) = AsyncStream.makeStream(of: Never.self)
        let timer = channel.eventLoop.scheduleTask(in: .milliseconds(time.milliseconds)) { continuation.finish() }
        defer { timer.cancel() }
        for await _ in over {}
        try Task.checkCancellation()
    }
}

extension HTTPField.Name {
    // It is a valid name, so it cannot be nil.
    package static let principal = Self("X-Gaia-Principal")!
}

/// Tells a waiting request that its client has disconnected.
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

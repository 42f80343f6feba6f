import AMQPClient
import FleetModel
import FleetWeb
import FoundationEssentials
import NIOCore
import Synchronization

/// The HTTP requests of this process that wait for a job to end, and the signals that wake them.
final class WaitRegistry: Sendable {
    /// Why a waiting request should read the ledger.
    enum Wake: Sendable, Equatable {
        /// The job's result has arrived.
        case result
        /// A worker refused a message with this key.
        case refused(Refusal)
        /// The connection to the broker was lost and is back. A message may have been missed.
        case reconnected
        /// The job was not stored when the request last looked, a short time ago.
        case pauseEnded
    }

    /// Why a worker refused a message.
    struct Refusal: Sendable, Equatable {
        let reason: String
        let message: String
    }

    /// One waiting request. Its `wakes` end when its time is over, the client has disconnected, or the process stops.
    struct Wait: Sendable {
        let identity: JobIdentity
        /// Unique for each request. So two requests that wait for the same job have separate rows in the ledger.
        let correlationID: String
        /// The connection of the request.
        let channel: any Channel
        let wakes: AsyncStream<Wake>
        fileprivate let continuation: AsyncStream<Wake>.Continuation

        func finish() { continuation.finish() }

        func wake(after pause: Duration) async throws {
            try await channel.sleep(for: pause)
            continuation.yield(.pauseEnded)
        }
    }

    private struct State {
        /// The waits for each job, by their correlation ids.
        var waits: [JobIdentity: [String: Wait]] = [:]
        var isConnected = false
        var isEnding = false

        var all: [Wait] { waits.values.flatMap { $0.values } }
    }

    private let state = Mutex(State())
    private let linked = AsyncSignal()
    /// The maximum number of signals to buffer while a request reads the ledger.
    private static let wakesKept = 8

    func begin(_ identity: JobIdentity, on channel: any Channel) throws(Problem) -> Wait {
        let (wakes, continuation) = AsyncStream.makeStream(
            of: Wake.self, bufferingPolicy: .bufferingNewest(Self.wakesKept))
        let wait = Wait(
            identity: identity, correlationID: UUID().uuidString.lowercased(), channel: channel, wakes: wakes,
            continuation: continuation)
        let isAdded = state.withLock { state -> Bool in
            guard state.isConnected else { return false }
            state.waits[identity, default: [:]][wait.correlationID] = wait
            if state.isEnding { wait.finish() }
            return true
        }
        if isAdded { return wait }
        throw Problem.unavailable("waiting needs a connection to the broker; try again later. Nothing was changed")
    }

    func end(_ wait: Wait) {
        wait.finish()
        state.withLock { state in
            state.waits[wait.identity]?[wait.correlationID] = nil
            if state.waits[wait.identity]?.isEmpty == true { state.waits[wait.identity] = nil }
        }
    }

    // MARK: Waking

    /// A message has arrived in the reply queue.
    func arrived(_ delivery: AMQPDelivery) {
        guard let (identity, wake) = Self.meaning(of: delivery) else { return }
        let waiting = state.withLock { $0.waits[identity] } ?? [:]
        for wait in waiting.values { wait.continuation.yield(wake) }
    }

    func noteLink(_ event: AMQPLinkEvent) {
        switch event {
        case .connected:
            // Results that were sent while the connection was down are lost.
            let waiting = state.withLock { state in
                state.isConnected = true
                return state.all
            }
            for wait in waiting { wait.continuation.yield(.reconnected) }
            linked.notify()
        case .disconnected: state.withLock { $0.isConnected = false }
        default: break
        }
    }

    /// Waits until there is a connection to the broker, but not longer than `limit`. Can only be called once.
    ///
    /// - Returns: whether there is a connection now.
    func awaitLink(within limit: Duration) async -> Bool {
        await linked.wait(atMost: limit)
        return state.withLock { $0.isConnected }
    }

    /// Ends all waits, because the process stops. The requests then answer at once.
    func endAll() {
        let waiting = state.withLock { state in
            state.isEnding = true
            return state.all
        }
        for wait in waiting { wait.finish() }
    }

    // MARK: Reading

    /// The message id of a result is ``JobResult/id``. Only the key can contain a slash.
    private static func meaning(of delivery: AMQPDelivery) -> (JobIdentity, Wake)? {
        if delivery.properties.type == "gaia.job.rejected" { return refusal(in: delivery.body) }
        guard let id = delivery.properties.messageID, let last = id.utf8.lastIndex(of: UInt8(ascii: "/")),
            let identity = JobIdentity(String(id[..<last]))
        else { return nil }
        return (identity, .result)
    }

    private static func refusal(in body: [UInt8]) -> (JobIdentity, Wake)? {
        struct Event: Decodable {
            struct Failure: Decodable { let code, message: String }
            struct Content: Decodable {
                let type, key: String
                let error: Failure
            }
            let data: Content
        }
        // Ignore messages in another format.
        guard let data = try? JSONDecoder().decode(Event.self, from: Data(body)).data,
            let subsystem = data.type.split(separator: ".").first
        else { return nil }
        return (
            JobIdentity(subsystem: String(subsystem), key: data.key),
            .refused(Refusal(reason: data.error.code, message: data.error.message))
        )
    }
}

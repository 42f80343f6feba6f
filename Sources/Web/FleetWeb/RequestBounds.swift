import FleetModel
import FleetObservability
import HTTPTypes
import Hummingbird
import NIOCore
import PostgresClient
import Synchronization

/// Keeps the requests of one client from using up what all clients need (docs/security.md). ``Listener`` does that for connections.
final class RequestBounds: Sendable {
    private let requests, waits, bodies: Share
    private let batches = BatchQueue()
    private let bodyTimeout: Duration
    /// The most JSON values in a body. Parsing needs about 100 bytes for each, however short it is.
    private let valuesMax: Int

    /// While a request waits, it also has its body as text, as a payload and as a job.
    private static let copies = 3
    /// So much of each body is not charged, so that heartbeats and sign-ins always pass. The number of connections bounds it.
    private static let freeBytes = 4 << 10

    init(_ configuration: HTTPConfiguration) {
        func share(_ what: String, _ total: Int, strangers: Int, _ setting: String) -> Share {
            Share(what, total: total, perPrincipal: (total + 1) / 2, perStranger: strangers, setting: setting)
        }
        let (connections, bytes) = (configuration.connectionsMax, configuration.bodyBudget)
        // A stranger's request needs only its connection.
        requests = share("requests in progress", connections, strangers: 0, "http.connections")
        waits = share("waiting requests", configuration.waitsMax, strangers: 0, "http.waits")
        bodies = share("bytes of request bodies", bytes, strangers: bytes / 64, "http.body_bytes")
        bodyTimeout = configuration.bodyTimeout
        // Every payload fits.
        valuesMax = max(configuration.bodyBytesMax / 8, configuration.payloadBytesMax / 2 + 100)
    }

    var samples: [MetricSample] {
        [("requests", requests), ("waits", waits), ("bodies", bodies)].map { name, share in
            MetricSample(
                "gaia_web_utilisation", .gauge,
                help: "Share in use of the bounds for requests in progress, waiting requests and bodies, 0 to 1.",
                [("bound", name)], value: share.utilisation)
        }
    }

    /// Charges a request, its connection and its statements to the caller.
    ///
    /// - Parameter body: gets the portion to which ``read(_:on:atMost:charging:)`` charges. It is held until the answer is ready.
    func serve(
        _ caller: Caller?, on channel: any Channel, disconnect: ClientDisconnect? = nil,
        _ body: (Share.Portion) async throws -> Response
    ) async throws -> Response {
        if let caller { channel.assign(to: caller.principal) { disconnect?.happened() } }
        let request = try requests.take(caller == nil ? 0 : 1, for: caller)
        defer { request.giveBack() }
        let bytes = try bodies.take(0, for: caller)
        defer { bytes.giveBack() }
        return try await PostgresPool.$client.withValue(caller?.principal ?? "") { try await body(bytes) }
    }

    /// Lets a request with its whole body wait, or do its work.
    func admit(_ call: HTTPCall, charging bytes: Share.Portion, _ body: () async throws -> Response) async throws
        -> Response
    {
        guard call.body.count <= valuesMax || Self.values(in: call.body) <= valuesMax else {
            throw Problem.tooLarge(
                "a request can have at most \(valuesMax) JSON values (http.body_bytes); send less at a time")
        }
        guard call.wait == nil else {
            try bytes.grow(by: Self.copies * (call.body.count - Self.freeBytes))
            let wait = try waits.take(for: call.knownCaller)
            defer { wait.giveBack() }
            return try await body()
        }
        return try await batches.inTurn(call, patience: bodyTimeout, body)
    }

    /// Counts without parsing: each value in an array or an object follows a comma or the opening bracket.
    private static func values(in json: [UInt8]) -> Int {
        var (count, index, isInString) = (0, 0, false)
        while index < json.count {
            switch json[index] {
            case UInt8(ascii: "\""): isInString.toggle()
            case UInt8(ascii: "\\"): index += 1
            case UInt8(ascii: ","), UInt8(ascii: "["), UInt8(ascii: "{"): if !isInString { count += 1 }
            default: break
            }
            index += 1
        }
        return count
    }

    /// Reads a body, and charges its bytes as they arrive.
    func read(_ request: Request, on channel: any Channel, atMost limit: BodyLimit, charging portion: Share.Portion)
        async throws -> [UInt8]
    {
        let tooLarge = limit.refusal
        let declared = request.headers[.contentLength].flatMap { Int($0) }
        guard declared ?? 0 <= limit.bytes else { throw tooLarge }
        channel.acceptBody()
        let bytes = try await withThrowingTaskGroup(of: [UInt8]?.self) { group in
            group.addTask {
                var bytes: [UInt8] = []
                for try await piece in request.body {
                    let count = bytes.count + piece.readableBytes
                    guard count <= limit.bytes else { throw tooLarge }
                    try portion.grow(by: min(piece.readableBytes, count - Self.freeBytes))
                    piece.withUnsafeReadableBytes { bytes.append(contentsOf: $0) }
                }
                return bytes
            }
            group.addTask {
                try await channel.sleep(for: self.bodyTimeout)
                return nil
            }
            defer { group.cancelAll() }
            do { return try await group.next() ?? nil } catch let problem as Problem { throw problem } catch {
                throw Problem.badRequest("the body is malformed or incomplete; send the request again")
            }
        }
        guard let bytes else {
            throw Problem(.requestTimeout, "the body did not arrive within \(bodyTimeout); send the request again")
        }
        guard bytes.count == declared ?? bytes.count else {
            throw Problem.badRequest(
                "only \(bytes.count) of \(declared ?? 0) bytes of the body arrived; send the request again")
        }
        return bytes
    }
}

/// Lets the large requests of a principal take turns. One body can have a thousand jobs, and the publisher sends all messages in
/// the order in which it gets them.
private final class BatchQueue: Sendable {
    private struct Entry {
        let bytes: Int
        let signal = AsyncSignal()
        var hasTurn = false
    }

    /// For each principal, in the order of arrival.
    private let queues = Mutex<[String: [Entry]]>([:])

    /// How many bytes of a principal's requests are worked on at once. A larger request runs alone.
    private static let bytesMax = 1 << 20
    /// Heartbeats must not wait behind the batches of their own token.
    private static let smallBytes = 1 << 10

    func inTurn(_ call: HTTPCall, patience: Duration, _ body: () async throws -> Response) async throws -> Response {
        guard call.body.count > Self.smallBytes, let principal = call.knownCaller?.principal else {
            return try await body()
        }
        let entry = Entry(bytes: call.body.count)
        change(principal) { $0.append(entry) }
        defer { change(principal) { $0.removeAll { $0.signal === entry.signal } } }
        call.disconnect.whenHappened { entry.signal.notify() }
        await entry.signal.wait(atMost: patience)
        guard queues.withLock({ $0[principal]?.first { $0.signal === entry.signal }?.hasTurn }) == true else {
            throw Problem.tooMany(
                "this token has too many large requests in progress; nothing was changed: send fewer at a time",
                retryAfter: 1)
        }
        return try await body()
    }

    private func change(_ principal: String, _ edit: (inout [Entry]) -> Void) {
        let starting = queues.withLock { queues in
            var queue = queues.removeValue(forKey: principal) ?? []
            edit(&queue)
            var (bytes, starting) = (0, [AsyncSignal]())
            for index in queue.indices {
                bytes += queue[index].bytes
                if index > 0, bytes > Self.bytesMax { break }
                if !exchange(&queue[index].hasTurn, with: true) { starting.append(queue[index].signal) }
            }
            if !queue.isEmpty { queues[principal] = queue }
            return starting
        }
        for signal in starting { signal.notify() }
    }
}

import CurlClient
import FleetHost
import FleetModel
import FleetStore
import Foundation

/// The client side of the pull protocol, for `gaia mcp`, benchmarks and fault injection.
///
/// Every request can be repeated. So after a lost connection, a status of 429 or 5xx, or a proxy's answer, the client sends the same request again.
package struct PullClient: Sendable {
    /// The response to a registration.
    package struct Registration: Sendable {
        package let owner: WorkerEpoch
        package let lease, heartbeat: Duration
        /// The jobs that a worker with this name already had.
        package let jobs: [JSONValue]
    }

    /// The server answered with an error.
    package struct Failure: Error, CustomStringConvertible {
        package let status: Int
        package let code: PullRefusal.Code?
        package let description: String

        /// Whether the worker must stop its jobs and register again.
        package var isLeaseLost: Bool { code == .staleEpoch || code == .unknownWorker }
    }

    private let urls: [String]
    private let token: String
    private let curl: CurlMulti
    /// How long to repeat a request; nil for as long as its task runs.
    package var patience: Duration?
    /// How long one try can take, in addition to the time that a claim waits.
    package var timeout: Duration = .seconds(10)

    /// - Parameter urls: the addresses of one or more `gaia web` processes. Each repeat goes to the next one.
    package init(urls: [String], token: String, curl: CurlMulti, patience: Duration? = nil) {
        precondition(!urls.isEmpty, "a client needs an address")
        self.urls = urls.map { $0.hasSuffix("/") ? String($0.dropLast()) : $0 }
        (self.token, self.curl, self.patience) = (token, curl, patience)
    }

    package func register(_ profile: PullProfile) async throws -> Registration {
        let answer = try await send("/v1/workers", Array(try JSONEncoder().encode(profile)))
        guard let worker = answer["worker"]?.int, let epoch = answer["epoch"]?.int, let lease = answer["lease_ms"]?.int,
            let heartbeat = answer["heartbeat_ms"]?.int
        else { throw Failure(status: 200, code: nil, description: "the server is not gaia web; check its address") }
        return Registration(
            owner: WorkerEpoch(worker: Int64(worker), epoch: Int32(clamping: epoch)), lease: .milliseconds(lease),
            heartbeat: .milliseconds(heartbeat), jobs: answer["jobs"]?.array ?? [])
    }

    /// Sends a request of a registered worker.
    ///
    /// - Parameters:
    ///   - members: the body, without `epoch`.
    ///   - wait: for a claim, how many seconds to wait for a job.
    /// - Throws: ``Failure`` or `CurlError`.
    @discardableResult
    package func send(
        _ verb: PullVerb, as owner: WorkerEpoch, _ members: [String: JSONValue] = [:], wait: Int = 0
    ) async throws -> JSONValue {
        let body = JSONValue.object(members.merging(["epoch": .number(Double(owner.epoch))]) { $1 })
        return try await send("/v1/workers/\(owner.worker)/\(verb)", Array(body.text().utf8), wait: wait)
    }

    /// Sends a request about one job that a claim has returned.
    ///
    /// - Returns: the job's entry in the response, with its `state`.
    @discardableResult
    package func send(
        _ verb: PullVerb, as owner: WorkerEpoch, job: JSONValue, _ members: [String: JSONValue] = [:]
    ) async throws -> JSONValue {
        let entry = members.merging(["id": job["id"] ?? .null, "token": job["token"] ?? .null]) { $1 }
        return try await send(verb, as: owner, ["jobs": .array([.object(entry)])])["jobs"]?[0] ?? .null
    }

    /// Does one thing with a step of a job that a claim has returned.
    ///
    /// - Parameter action: `record`, `start`, `forget`, `sleep`, `signal` or `call`.
    /// - Returns: the step, with its `state`.
    @discardableResult
    package func step(
        _ action: String, _ name: String, as owner: WorkerEpoch, job: JSONValue, _ members: [String: JSONValue] = [:]
    ) async throws -> JSONValue {
        let own: [String: JSONValue] = [
            "epoch": .number(Double(owner.epoch)), "id": job["id"] ?? .null, "token": job["token"] ?? .null,
            "action": .string(action), "name": .string(name),
        ]
        let body = JSONValue.object(members.merging(own) { $1 })
        return try await send("/v1/workers/\(owner.worker)/step", Array(body.text().utf8))
    }

    /// All live sessions and their tasks.
    package func sessions() async throws -> [JSONValue] { try await send("/v1/sessions", nil)["sessions"]?.array ?? [] }

    /// Sends any request with the token.
    ///
    /// - Parameter method: nil for POST, or for GET if there is no body.
    package func send(_ path: String, _ body: [UInt8]?, method: String? = nil, wait: Int = 0) async throws -> JSONValue
    {
        var tries = 0
        var headers = [
            (name: "Authorization", value: "Bearer \(token)"), (name: "Content-Type", value: "application/json"),
        ]
        // The requests of a worker are fenced by its epoch and its tokens.
        if !path.hasPrefix("/v1/workers") { headers.append((ChangeID.header, ChangeID().description)) }
        return try await RetryLoop(cap: .seconds(1), limit: patience)(
            isHopeless: {
                ($0 as? Failure).map {
                    $0.status < 500 && (![408, 429].contains($0.status) || $0.code == .tooManyWorkers)
                } ?? false
            },
            {
                let url = urls[tries % urls.count] + path + (wait > 0 ? "?wait=\(wait)" : "")
                tries += 1
                let response = try await curl.perform(
                    CurlRequest(
                        method: method ?? (body == nil ? "GET" : "POST"), url: url, headers: headers, body: body,
                        timeout: timeout + .seconds(wait)))
                guard response.isFromFleet, let json = try? JSONValue(response.body) else {
                    throw Failure(
                        status: 502, code: nil,
                        description: "\(path) got the status \(response.status), but no answer from gaia web")
                }
                if (200..<300).contains(response.status) { return json }
                throw Failure(
                    status: response.status, code: json["code"]?.string.flatMap(PullRefusal.Code.init),
                    description: json["detail"]?.string ?? "\(path) got the status \(response.status)")
            })
    }
}

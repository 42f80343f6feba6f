import Credentials
import CurlClient
import FleetModel
import FleetStore
import GAIAFleetClient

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

    package typealias Failure = WebConnection.Failure

    package var web: WebConnection

    /// - Parameters:
    ///   - urls: the addresses of one or more `gaia web` processes.
    ///   - patience: how long to repeat a request; nil for as long as its task runs.
    ///   - readToken: reads the token's file again after a refusal.
    package init(
        urls: [String], token: String, curl: CurlMulti, patience: Duration? = nil,
        readToken: (@Sendable () throws -> String)? = nil
    ) {
        let token = Credential(token, read: readToken)
        web = WebConnection(urls: urls, token: token, curl: curl, patience: patience, timeout: .seconds(10)) { error in
            (error as? Failure).map { !$0.isTemporary || $0.code == .tooManyWorkers } ?? false
        }
    }

    package func register(_ profile: PullProfile) async throws -> Registration {
        let answer = try await send("/v1/workers", Array(try PayloadCoding.encode(profile, snakeCase: true).utf8))
        guard let worker = answer["worker"]?.int, let epoch = answer["epoch"]?.int, let lease = answer["lease_ms"]?.int,
            let heartbeat = answer["heartbeat_ms"]?.int
        else { throw CurlError(.badAnswer, "the server is not gaia web; check its address") }
        return Registration(
            owner: WorkerEpoch(worker: Int64(worker), epoch: epoch), lease: .milliseconds(lease),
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

    /// Sends any request with the token.
    ///
    /// - Parameter method: nil for POST, or for GET if there is no body.
    package func send(_ path: String, _ body: [UInt8]?, method: String? = nil, wait: Int = 0) async throws -> JSONValue
    {
        let answer = try await web.send(method ?? (body == nil ? "GET" : "POST"), path, body: body, wait: wait)
        return try JSONValue(Array(answer.text.utf8))
    }
}

extension WebConnection.Failure {
    package var code: PullRefusal.Code? { problem?["code"]?.string.flatMap(PullRefusal.Code.init) }

    /// Whether the worker must stop its jobs and register again.
    package var isLeaseLost: Bool { code == .staleEpoch || code == .unknownWorker }
}

import Digests
import FleetDispatcher
import FleetModel
import FleetStore
import FleetWeb
import FoundationEssentials
import HTTPTypes
import Hummingbird
import JobsAPIFeature
import Logging

/// The registry, and what a gateway requests for its clients. They are not trusted: they see only their own jobs, and no address
/// or worker.
package final class GatewayAPI: WebPart {
    /// For all routes under `/gateway`.
    package let credential: Credential
    private let registry: RegistryAPI
    /// Nil if there is no API for jobs. Then clients cannot run any.
    private let jobs: JobAPI?
    private let status: CachedRead<[UInt8]>
    private let waitMax: Duration
    private let logger: Logger

    init(_ context: WebContext, _ settings: RegistrySettings) throws {
        // It is in HAProxy's files, so it works only for `/gateway/…` and does not reveal `http.token`.
        let token = try BearerToken(context.configuration.token.signer.mac("gateway"))
        credential = .custom { request, _ in
            guard token.verdict(on: request.headers) == .valid else {
                throw Problem.unauthorized(
                    "only gaia gateway can use this path; it needs the same http.token as gaia web")
            }
        }
        registry = RegistryAPI(store: context.store, settings: settings, watchersMax: context.configuration.waitsMax)
        status = CachedRead { [store = context.store] in try await Self.readStatus(store) }
        (jobs, waitMax, logger) = (context.part(JobAPI.self), context.configuration.waitMax, context.logger)
    }

    package var openAPI: String? { EmbeddedText.openapi_json }

    package var routes: [RouteGroup] {
        var routes = [Route(.get, "status") { _ in .json(.ok, try await self.status.value()) }]
        if let jobs {
            routes += [
                Route(.post, "run/{type}", query: ["wait"]) { try await self.run($0, jobs) },
                Route(.get, "jobs/{subsystem}/{key}", query: ["wait"]) { try await self.show($0, jobs) },
            ]
        }
        // A gateway needs its connection for the next request.
        let forClients = RouteGroup(
            "/gateway", credential: credential, keepsConnections: true, notFound: { _ in Self.pathAdvice }, routes)
        return [registry.routes, forClients]
    }

    private static let pathAdvice = "this path does not exist; check the job's type or its Location"

    package var notifications: [String: AsyncSignal] { [FleetStore.gatewayChannel: registry.changed] }
    package func run() async throws { try await registry.run() }
    package func beginShutdown() { registry.close() }
}

// These are valid names, so they cannot be nil.
extension HTTPField.Name {
    fileprivate static let gatewayWait = Self("X-Gaia-Wait")!
    fileprivate static let idempotencyKey = Self("Idempotency-Key")!
}

/// A job of a principal.
private struct ClientJob {
    let principal, key: String
    /// Its key begins with a hash of the principal, so the same key of another principal names another job.
    let identity: JobIdentity

    private static let keyBytesMax = 128

    init(subsystem: String, key: String, _ call: HTTPCall) throws {
        (principal, self.key) = (try call.principal(), key)
        // It must pass through proxies unchanged, as a segment of a path.
        guard key.utf8.count <= Self.keyBytesMax, key.allSatisfy(ServiceInstance.isInName),
            key.contains(where: { $0 != "." })
        else {
            throw Problem.badRequest("an idempotency key must have 1 to \(Self.keyBytesMax) letters, digits and _ . -")
        }
        identity = JobIdentity(subsystem: subsystem, key: "gw-\(Digest.sha256(principal).prefix(32))-\(key)")
    }

    /// - Parameter record: nil if the job was just enqueued.
    func response(_ record: JobRecord?) throws -> Response {
        let location = "/api/jobs/\(identity.subsystem)/\(key)"
        guard let record, JobState(rawValue: record.state)?.isFinal == true else {
            let text = #"{"key":"\#(key)","state":"\#(record?.state ?? "queued")","location":"\#(location)"}"#
            return .json(.accepted, Array(text.utf8), [.location: location])
        }
        if record.state == JobState.succeeded.rawValue {
            return .json(.ok, Array((record.output ?? "null").utf8), [.contentLocation: location])
        }
        let error = try RawJSON(record.errors).elements?.last
        // Not 5xx: a proxy would count that against this process, and a client would repeat the request.
        var problem = Problem(.unprocessableContent, error?["message"]?.string ?? "the job is \(record.state)")
        problem.members = [("key", key), ("outcome", record.state), ("code", error?["code"]?.string ?? record.state)]
        throw problem
    }
}

extension GatewayAPI {
    private func show(_ call: HTTPCall, _ jobs: JobAPI) async throws -> Response {
        guard JobType.isSubsystem(call.parameter("subsystem")) else { throw Problem(.notFound, Self.pathAdvice) }
        let job = try ClientJob(subsystem: call.parameter("subsystem"), key: call.parameter("key"), call)
        guard let known = try await jobs.record(job.identity) else {
            throw Problem(.notFound, "you have no job with this key; use the Location from the response 202")
        }
        guard let limit = call.wait else { return try job.response(known) }
        return try await jobs.waiting(for: job.identity, call) { wait in
            _ = try await jobs.end(of: wait, within: limit, isSubscribed: false, nil)
            return try job.response(await jobs.record(job.identity))
        }
    }

    private func run(_ call: HTTPCall, _ jobs: JobAPI) async throws -> Response {
        let type: JobType
        do { type = try JobType(validating: call.parameter("type")) } catch {
            throw Problem(.notFound, error.description)
        }
        // The gateway's route says how long to wait. The client can only shorten that.
        let seconds = min(
            try call.target.number("wait", HTTPConfiguration.waitRange) ?? .max,
            call.headers[.gatewayWait].flatMap { Int($0) } ?? 0)
        // The header can be a quoted string (RFC 8941).
        let key = call.headers[.idempotencyKey]?.filter { $0 != "\"" } ?? UUID().uuidString.lowercased()
        let job = try ClientJob(subsystem: type.subsystem, key: key, call)
        let payload: String
        do { payload = try RawJSON(call.body).text } catch { throw Problem.badRequest(error.description) }
        let document = JobDocument(
            job: Job(type: type, key: job.identity.key, payload: Array(payload.utf8), subject: job.principal),
            payload: payload, delay: nil)
        /// The ledger does not know a job that is only in a queue, so its Location would give 404. A delay stores it there.
        func stored() async throws -> JobRecord? {
            let delayed = JobDocument(job: document.job, payload: payload, delay: .milliseconds(1))
            try check(await jobs.one(delayed, call, newTo: nil), job)
            return try await jobs.record(job.identity)
        }
        guard seconds > 0 else { return try job.response(await stored()) }
        let limit = min(.seconds(seconds), waitMax)
        return try await jobs.waiting(for: job.identity, call) { wait in
            let line = await jobs.one(document, call, newTo: jobs.replyQueue)
            try check(line, job)
            if let refusal = try await jobs.end(of: wait, within: limit, isSubscribed: line.status == .queued, document)
            {
                throw refusal.reason == "conflict" ? Self.keyInUse : Problem(.unprocessableContent, refusal.message)
            }
            if let record = try await jobs.record(job.identity) { return try job.response(record) }
            return try job.response(await stored())
        }
    }

    private static let keyInUse = Problem(
        .conflict, "you have used this Idempotency-Key for another job; choose another")

    private func check(_ line: EnqueueResult, _ job: ClientJob) throws(Problem) {
        switch line.status {
        case .queued, .scheduled, .duplicate: return
        case .conflict: throw Self.keyInUse
        case .invalid: throw Problem(.unprocessableContent, line.message ?? "")
        case .failed, .unknown:
            // The message can contain the addresses of servers.
            logger.debug("a job from the gateway was not enqueued: \(line.message ?? "")")
            var problem = Problem.unavailable(
                "the job was not confirmed; send it again with 'Idempotency-Key: \(job.key)'")
            problem.members = [("key", job.key)]
            throw problem
        }
    }

    /// The answer to `GET /api/status`.
    private static func readStatus(_ store: FleetStore) async throws -> [UInt8] {
        let (services, fleet) = try await retryingOnce { try await (store.services(), store.fleetState()) }
        var json = JSONWriter()
        json.beginObject()
        json.beginObject("services")
        for service in services {
            let counts = ["up", "draining", "doubtful", "failing"].map { health in
                "\"\(health)\":\(service.instances.count { service.health(of: $0) == health })"
            }
            json.member(named: service.name, json: "{\(counts.joined(separator: ","))}")
        }
        json.endObject()
        json.beginObject("fleet")
        json.member("workers", fleet.workers)
        json.member("workers_late", fleet.workersLate)
        json.member("jobs_scheduled", fleet.scheduledJobs)
        json.member("jobs_overdue", fleet.overdue)
        json.member("jobs_discarded", fleet.discardedJobs)
        json.endObject()
        json.endObject()
        return json.bytes
    }
}

import Digests
import FleetDispatcher
import FleetModel
import FleetStore
import FoundationEssentials
import HTTPTypes
import Hummingbird

/// What a gateway requests for its clients. They are not trusted: they see only their own jobs, and no address or worker.
enum GatewayResource: Sendable, Equatable {
    case run(JobType)
    /// With the key that the client knows.
    case job(subsystem: String, key: String)
    case status

    /// - Parameter segments: of the path after `/gateway`.
    init(_ segments: [String]) throws(Problem) {
        switch (segments.first, segments.count) {
        case ("status", 1): self = .status
        case ("jobs", 3) where JobType.isSubsystem(segments[1]): self = .job(subsystem: segments[1], key: segments[2])
        case ("run", 2):
            do { self = .run(try JobType(validating: segments[1])) } catch {
                throw Problem(.notFound, error.description)
            }
        default: throw Problem(.notFound, "this path does not exist; check the job's type or its Location")
        }
    }
}

// These are valid names, so they cannot be nil.
extension HTTPField.Name {
    static let gatewayWait = Self("X-Gaia-Wait")!
    static let principal = Self("X-Gaia-Principal")!
    fileprivate static let idempotencyKey = Self("Idempotency-Key")!
}

extension Call {
    /// The client for which a gateway sends this request.
    func principal() throws(Problem) -> String {
        let principals = headers[values: .principal]
        guard principals.count == 1, !principals[0].isEmpty, Job.flaw(inShortText: principals[0]) == nil else {
            throw Problem(.forbidden, "this request needs a principal; send a key, or a token with a short claim 'sub'")
        }
        return principals[0]
    }
}

/// A job of a principal.
private struct ClientJob {
    let principal, key: String
    /// Its key begins with a hash of the principal, so the same key of another principal names another job.
    let identity: JobIdentity

    private static let keyBytesMax = 128

    init(subsystem: String, key: String, _ call: Call) throws {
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

extension JobAPI {
    func answer(_ resource: GatewayResource, _ call: Call, _ body: [UInt8]) async throws -> Response {
        switch resource {
        case .status: return .json(.ok, try await status.value())
        case .run(let type): return try await run(type, call, body)
        case .job(let subsystem, let key):
            let job = try ClientJob(subsystem: subsystem, key: key, call)
            guard let known = try await record(job.identity) else {
                throw Problem(.notFound, "you have no job with this key; use the Location from the response 202")
            }
            guard let limit = call.wait else { return try job.response(known) }
            return try await waiting(for: job.identity, call) { wait in
                _ = try await end(of: wait, within: limit, isSubscribed: false, nil)
                return try job.response(await record(job.identity))
            }
        }
    }

    private func run(_ type: JobType, _ call: Call, _ body: [UInt8]) async throws -> Response {
        // The header can be a quoted string (RFC 8941).
        let key = call.headers[.idempotencyKey]?.filter { $0 != "\"" } ?? UUID().uuidString.lowercased()
        let job = try ClientJob(subsystem: type.subsystem, key: key, call)
        let payload: String
        do { payload = try RawJSON(body).text } catch { throw Problem.badRequest(error.description) }
        let document = JobDocument(
            job: Job(type: type, key: job.identity.key, payload: Array(payload.utf8), subject: job.principal),
            payload: payload, delay: nil)
        /// The ledger does not know a job that is only in a queue, so its Location would give 404. A delay stores it there.
        func stored() async throws -> JobRecord? {
            let delayed = JobDocument(job: document.job, payload: payload, delay: .milliseconds(1))
            try check(await one(delayed, call, newTo: nil), job)
            return try await record(job.identity)
        }
        guard let limit = call.wait else { return try job.response(await stored()) }
        return try await waiting(for: job.identity, call) { wait in
            let line = await one(document, call, newTo: replyQueue)
            try check(line, job)
            if let refusal = try await end(of: wait, within: limit, isSubscribed: line.status == .queued, document) {
                throw refusal.reason == "conflict" ? Self.keyInUse : Problem(.unprocessableContent, refusal.message)
            }
            if let record = try await record(job.identity) { return try job.response(record) }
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
    static func readStatus(_ store: FleetStore) async throws -> [UInt8] {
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

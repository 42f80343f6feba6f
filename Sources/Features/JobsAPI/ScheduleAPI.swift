import FleetModel
import FleetStore
import FleetWeb
import Foundation
import HTTPTypes
import Hummingbird

/// The requests under `/v1/schedules`. A schedule is added like a job, with `POST /v1/jobs`.
extension JobAPI {
    var scheduleRoutes: RouteGroup {
        RouteGroup(
            "/v1/schedules", credential: .httpToken,
            [
                Route(.get, query: ["after", "limit"]) { try await self.schedules($0) },
                Route(.get, "{name}") { try await self.showSchedule(Self.name($0)) },
                Route(.delete, "{name}") { try await self.removeSchedule(Self.name($0)) },
                Route(.post, "{name}/run") { try await self.runSchedule(Self.name($0), $0.body) },
            ])
    }

    private static func name(_ call: HTTPCall) throws(Problem) -> String {
        let name = call.parameter("name")
        if let flaw = Job.flaw(inKey: name) { throw .badRequest(flaw) }
        guard name.utf8.count <= CronSchedule.nameBytesMax else {
            throw .badRequest("the name of a schedule can have at most \(CronSchedule.nameBytesMax) bytes")
        }
        return name
    }

    private static var noSchedule: Problem {
        Problem(.notFound, "no schedule has this name; GET /v1/schedules lists them")
    }

    private static let pageRange = 1...100

    private func schedules(_ call: HTTPCall) async throws -> Response {
        let after = call.target.text("after") ?? ""
        guard !after.utf8.contains(0), after.unicodeScalars.count <= CronSchedule.nameBytesMax else {
            throw Problem.badRequest(
                "'after' must be the name of a schedule, with at most \(CronSchedule.nameBytesMax) characters")
        }
        let limit = try call.target.number("limit", Self.pageRange) ?? Self.pageRange.upperBound
        let records = try await retryingOnce { try await store.schedules(after: after, atMost: limit) }
        return .json(
            .ok, Array(#"{"schedules":[\#(records.map { Self.text($0) }.joined(separator: ","))]}"#.utf8))
    }

    private func showSchedule(_ name: String) async throws -> Response {
        guard let record = try await retryingOnce({ try await store.schedule(named: name) }) else {
            throw Self.noSchedule
        }
        let skipped = try await retryingOnce { try await store.skippedTicks(of: name) }
        return .json(.ok, Array(Self.text(record, skipped).utf8))
    }

    private static func text(_ record: CronRecord, _ skipped: [SkippedTick]? = nil) -> String {
        var json = JSONWriter()
        json.beginObject()
        json.member("name", record.name)
        json.member("every", record.expression)
        json.member("zone", record.zone)
        json.member("catch_up", record.catchUp)
        json.member("overlap", record.overlap)
        json.member("type", record.type)
        json.member("payload", json: record.payload)
        if let deadline = record.deadline { json.member("deadline_ms", deadline.milliseconds) }
        if let attemptsMax = record.attemptsMax { json.member("max_attempts", attemptsMax) }
        if let backoff = record.backoff { json.member("backoff", backoff) }
        if record.isUrgent { json.member("urgent", json: "true") }
        if let replyTo = record.replyTo { json.member("reply_to", replyTo) }
        if let correlationID = record.correlationID { json.member("correlation_id", correlationID) }
        if let subject = record.subject { json.member("subject", subject) }
        json.member("state", record.state)
        json.member("paused", json: record.paused ? "true" : "false")
        if let fault = record.fault { json.member("fault", fault) }
        if let job = record.waitsFor { json.member("waits_for", job) }
        json.member("next_at", record.nextAt)
        if let last = record.lastAt { json.member("last_at", last) }
        json.member("skipped", record.skipped)
        if let skipped { json.member("skipped_ticks", json: "[\(skipped.map(text(ofTick:)).joined(separator: ","))]") }
        json.endObject()
        return json.text
    }

    private static func text(ofTick tick: SkippedTick) -> String {
        var json = JSONWriter()
        json.beginObject()
        json.member("tick", tick.tick)
        json.member("reason", tick.reason.rawValue)
        if let job = tick.job { json.member("job", job.description) }
        json.endObject()
        return json.text
    }

    private static func runRequest(_ body: [UInt8]) throws(Problem) -> (id: String, isForced: Bool) {
        let text: String
        do { text = try RawJSON(body).text } catch { throw .badRequest("\(error); send {} for the defaults") }
        do throws(InvalidJobDocument) {
            let fields = try DocumentFields(
                text[...].utf8, of: "a run", known: ["id", "force"], otherwise: "a run must be a JSON object")
            let id = try fields.string("id") ?? UUID().uuidString.lowercased()
            guard CronRunAnswer.isID(id) else { throw InvalidJobDocument(CronRunAnswer.idRule) }
            let force = fields["force"].map { String(Substring($0)) } ?? "false"
            guard let isForced = Bool(force) else { throw InvalidJobDocument("'force' must be true or false") }
            return (id, isForced)
        } catch {
            throw Problem(.unprocessableContent, error.description)
        }
    }

    private func runSchedule(_ name: String, _ body: [UInt8]) async throws -> Response {
        let (id, isForced) = try Self.runRequest(body)
        let answer = try await retryingOnce { try await store.runSchedule(name, id: id, ignoresOverlap: isForced) }
        guard let answer else { throw Self.noSchedule }
        let job = answer.job
        switch answer.outcome {
        case .conflict: throw Problem(.conflict, "another producer has used the key \(job); choose another 'id'")
        case .overlap:
            throw Problem(.conflict, "\(job) has not ended, and the schedule allows no overlap; wait, or set 'force'")
        case .scheduled, .duplicate:
            var json = JSONWriter()
            json.beginObject()
            json.member("subsystem", job.subsystem)
            json.member("key", job.key)
            json.member("status", answer.outcome.rawValue)
            json.endObject()
            return .json(
                answer.outcome == .duplicate ? .ok : .accepted, json.bytes,
                [.location: "/v1/jobs/\(job.subsystem)/\(Self.encoded(job.key))"])
        }
    }

    private func removeSchedule(_ name: String) async throws -> Response {
        guard try await retryingOnce({ try await store.removeSchedule(name) }) else { throw Self.noSchedule }
        var json = JSONWriter()
        json.beginObject()
        json.member("name", name)
        json.member("outcome", "removed")
        json.endObject()
        return .json(.ok, json.bytes)
    }
}

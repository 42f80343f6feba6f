import FleetJobs

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension FleetClient {
    /// Adds a schedule, or changes the one of this name. The same schedule changes nothing. It needs a running dispatcher.
    ///
    /// Use it for schedules that you learn of at run time, such as one for each customer. Declare the others in a `JobDefinition`.
    ///
    /// - Throws: like ``send(_:key:options:)``.
    public func schedule<Parameters: JobParameters>(_ schedule: JobSchedule<Parameters>) async throws {
        var draft = schedule.draft
        draft.middleware = middleware
        do {
            try await draft.send(producer: name, payloadBytesMax: payloadBytesMax) {
                try await transport.put(schedule: $0)
            }
        } catch let error as ScheduleRefusal {
            throw FleetClientError.invalid(error.description)
        }
    }

    /// All schedules of the fleet, sorted by name. It needs `WebAccess` with the grant `view`.
    public func schedules() async throws -> [ScheduleStatus] { try await transport.schedules() }

    /// Removes a schedule. The jobs that it has created stay. It needs `WebAccess` with the grant `operate`.
    ///
    /// If a `JobDefinition` still declares the schedule, the next worker that starts adds it again.
    ///
    /// - Returns: false if there was no schedule of this name.
    @discardableResult
    public func removeSchedule(_ name: String) async throws -> Bool {
        guard name.utf8.count <= CronRequest.nameBytesMax, Job.flaw(inKey: name) == nil else {
            throw FleetClientError.invalid(
                "the name of a schedule must be 1 to \(CronRequest.nameBytesMax) bytes of printable text")
        }
        return try await transport.removeSchedule(name)
    }
}

/// What the fleet knows of a schedule.
public struct ScheduleStatus: Sendable {
    /// The name of the schedule.
    public let name: String
    /// The type of its jobs.
    public let type: JobType
    /// When it ticks, such as `30 7 * * mon-fri`.
    public let cron: String
    /// The time zone of ``cron``.
    public let zone: String
    /// Which missed ticks still create a job.
    public let catchUp: CronCatchUp
    /// What a tick does while an earlier run has not ended.
    public let overlap: CronOverlap
    /// `active`, `waiting`, `failing`, `overdue`, `paused` or `invalid`.
    public let state: String
    /// Nil in a `JobRecorder`, where no schedule ticks.
    public let nextTick: Date?
    /// All that `gaia cron list --json` prints of it, such as its latest `runs`.
    public let record: RawJSON

    package init(_ record: RawJSON) throws {
        func text(_ member: String) -> String { record[member]?.string ?? "" }
        guard let type = try? JobType(validating: text("type")), let catchUp = CronCatchUp(rawValue: text("catch_up")),
            let overlap = CronOverlap(rawValue: text("overlap"))
        else {
            throw FleetClientError.unavailable(
                "this client cannot read the schedule '\(text("name"))'; use the same release as gaia web")
        }
        (self.type, self.catchUp, self.overlap, self.record) = (type, catchUp, overlap, record)
        (name, cron, zone, state) = (text("name"), text("every"), text("zone"), text("state"))
        nextTick = RFC3339.date(text("next_at"))
    }

    /// The options of its jobs. Like the parameters, the subject, the group and where results go can need the grant `read:` for the type.
    public var options: JobOptions { JobOptions(stored: record.text) }

    /// The parameters of its jobs.
    ///
    /// - Throws: if the schedule has another type, or the token cannot read its jobs.
    public func parameters<Parameters: JobParameters>(as _: Parameters.Type) throws -> Parameters {
        guard type == Parameters.type else {
            throw FleetClientError.invalid("the schedule '\(name)' has the type \(type), not \(Parameters.type)")
        }
        guard let payload = record["payload"] else {
            throw FleetClientError.refused(
                code: "missing_grant", message: "the parameters of the schedule '\(name)' need the grant read:\(type)")
        }
        return try PayloadCoding.decode(Parameters.self, from: Array(payload.text.utf8))
    }
}

extension JobTransport {
    package func schedules() async throws -> [ScheduleStatus] {
        let pageSize = 100
        var all: [ScheduleStatus] = []
        while true {
            let after = all.last.map { "&after=\($0.name.percentEncoded)" } ?? ""
            let page = try await request("GET", "/v1/schedules?limit=\(pageSize)\(after)")["schedules"]?.elements ?? []
            all += try page.map(ScheduleStatus.init)
            if page.count < pageSize { return all }
        }
    }

    package func removeSchedule(_ name: String) async throws -> Bool {
        do {
            _ = try await request("DELETE", "/v1/schedules/\(name.percentEncoded)")
            return true
        } catch FleetClientError.refused(let code, _) where code == "not_found" {
            return false
        }
    }
}

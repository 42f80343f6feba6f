import FleetJobs
import GAIAFleetJobs
import Synchronization

/// The schedules of a ``JobRecorder``: those that its runner's definitions declare, with the changes of its client.
final class RecordedSchedules: Sendable {
    private let runner: JobRunner
    /// The value is nil for a schedule that was removed.
    private let changes = Mutex<[ExactText: JobDocument?]>([:])

    init(declaredBy runner: JobRunner) { self.runner = runner }

    func put(_ schedule: JobDocument) {
        changes.withLock { _ = $0.updateValue(schedule, forKey: ExactText(schedule.job.key)) }
    }

    func remove(_ name: String) async throws -> Bool {
        let exists = try await list().contains { ExactText($0.name) == ExactText(name) }
        changes.withLock { _ = $0.updateValue(nil, forKey: ExactText(name)) }
        return exists
    }

    func list() async throws -> [ScheduleStatus] {
        let declared: [JobDocument]
        do {
            declared = try await runner.definitions.scheduleDocuments(payloadBytesMax: runner.payloadBytesMax)
        } catch let error as ScheduleRefusal {
            throw FleetClientError.invalid(error.description)
        }
        let changed = changes.withLock { $0 }
        let all = declared.filter { !changed.keys.contains(ExactText($0.job.key)) } + changed.values.compactMap(\.self)
        return try all.sorted { $0.job.key < $1.job.key }.map(Self.status)
    }

    /// A schedule's record has the options under the same names as its document.
    private static func status(of schedule: JobDocument) throws -> ScheduleStatus {
        let document = RawJSON(unchecked: schedule.line(hasKey: false))
        let own = JSONWriter.object { json in
            json.member("name", schedule.job.key)
            json.member("state", "active")
            for member in document["cron"]?.members ?? [] { json.member(named: member.name, json: member.value.text) }
        }
        return try ScheduleStatus(document.setting(RawJSON(unchecked: own.text)))
    }
}

import FleetModel
import FleetStore
import FleetWorker
import Logging

extension FleetStore: WorkerSchedules {
    /// Stores the schedules of a worker's definitions. It checks all of them first, so that a release that cannot start changes none.
    ///
    /// A schedule that is no longer declared stays. During a rolling deploy, we could not tell a removed schedule from one that only the
    /// next release has. The status warns about it when the last worker that declares it has stopped.
    ///
    /// - Throws: `ScheduleRefusal`.
    package func declareSchedules(
        of definitions: [JobDefinition], by worker: Int64, payloadBytesMax: Int, logger: Logger
    ) async throws {
        let subsystems = Set(definitions.map(\.type.subsystem))
        var schedules: [CronSchedule] = []
        for document in try await definitions.scheduleDocuments(payloadBytesMax: payloadBytesMax) {
            guard let schedule = CronSchedule(document.with { $0.producer = CronSchedule.declaredSender }) else {
                continue
            }
            // If two services both declared "nightly", each start of one would delete the schedule of the other.
            let stored = try await self.schedule(named: schedule.job.key)
            if let stored, !subsystems.contains(String(stored.type.prefix { $0 != "." })) {
                throw ScheduleRefusal(
                    stored.name,
                    "a schedule for \(stored.type) has this name; choose another, or remove that one: "
                        + "\(shell: "gaia cron remove \(stored.name)")")
            }
            do { _ = try await firstTick(of: schedule) } catch {
                guard error is UnknownZone || error is InvalidJobDocument else { throw error }
                throw ScheduleRefusal(schedule.job.key, "\(error)")
            }
            schedules.append(schedule)
        }
        for schedule in schedules {
            let answer = try await put(schedule)
            guard answer.isChanged else { continue }
            let remark = answer.remark.map { "; \($0)" } ?? ""
            logger.info("the schedule '\(schedule.job.key)' is set, and its next tick is at \(answer.nextAt)\(remark)")
        }
        try await noteDeclared(schedules: schedules.map(\.job.key), by: worker)
        for name in try await declaredSchedules(of: definitions.map(\.type), except: schedules.map(\.job.key)) {
            logger.warning(
                "the schedule '\(name)' still exists, but this release does not declare it; to remove it: \(shell: "gaia cron remove \(name)")"
            )
        }
    }
}

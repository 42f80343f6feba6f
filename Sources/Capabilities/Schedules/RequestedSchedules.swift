import FleetDuties
import FleetModel
import FleetStore

extension FleetStore: ScheduleWriter {
    package func setSchedule(_ document: JobDocument, for request: ChangeRequest?) async throws -> EnqueueResult {
        var line = EnqueueResult(document.job, .queued)
        guard let schedule = CronSchedule(document) else { return line }
        do {
            let answer = try await put(schedule, onceFor: request)
            line.status = answer.isChanged ? .scheduled : .duplicate
            (line.message, line.nextAt) = (answer.remark, answer.nextAt)
        } catch let refusal as RequestRefusal {
            (line.status, line.ownCode, line.message) = (.invalid, refusal.rawValue, refusal.description)
        } catch  where error is UnknownZone || error is InvalidJobDocument || DatabaseFault.isData(error) {
            (line.status, line.message) = (.invalid, "\(error)")
        }
        return line
    }

    private func put(_ schedule: CronSchedule, onceFor request: ChangeRequest?) async throws -> CronPutAnswer {
        guard let request else { return try await put(schedule) }
        return try await once(
            Change("set schedule", on: schedule.job.key), for: request,
            outcome: { (answer: CronPutAnswer) in
                (answer.isChanged ? "The schedule was set." : "Nothing was changed.", answer.isChanged)
            }
        ) { _ in try await put(schedule) }
    }
}

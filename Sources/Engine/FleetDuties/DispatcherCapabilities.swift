import FleetModel
import FleetStore

/// All that a dispatcher needs from the capabilities. `AllCapabilities` supplies this value.
package struct DispatcherCapabilities: Sendable {
    /// Runs on every dispatcher, whether it leads or not, until its task is cancelled.
    package typealias Service = @Sendable () async throws -> Void

    package let duties: @Sendable (DutyContext) -> [Duty]
    package let services: @Sendable (DutyContext) -> [Service]
    /// These two get the store of the enqueue requests, which has its own connections.
    package let schedules: @Sendable (FleetStore) -> any ScheduleWriter
    package let signals: @Sendable (FleetStore) -> any SignalSender

    package init(
        duties: @escaping @Sendable (DutyContext) -> [Duty], services: @escaping @Sendable (DutyContext) -> [Service],
        schedules: @escaping @Sendable (FleetStore) -> any ScheduleWriter,
        signals: @escaping @Sendable (FleetStore) -> any SignalSender
    ) {
        (self.duties, self.services, self.schedules, self.signals) = (duties, services, schedules, signals)
    }
}

/// Stores the jobs of an enqueue request that have the member `cron`.
package protocol ScheduleWriter: Sendable {
    /// - Parameter request: makes sure that the schedule is set only once. Nil if the caller takes care of that.
    /// - Returns: the answer for the sender, also if the schedule is refused.
    /// - Throws: if the database has failed. You can then repeat the call.
    func setSchedule(_ document: JobDocument, for request: ChangeRequest?) async throws -> EnqueueResult
}

/// Passes on an enqueue request that is a signal.
package protocol SignalSender: Sendable {
    /// It is safe to repeat.
    ///
    /// - Throws: `SignalRefusal` or `PostgresError`.
    func send(_ message: SignalMessage) async throws -> SignalAnswer
}

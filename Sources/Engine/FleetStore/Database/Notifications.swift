extension FleetStore {
    /// Asks workers to report now.
    package static let reportChannel = "gaia_report"

    /// Notifies the leader that jobs are due.
    package static let scheduledJobsChannel = "gaia_scheduled_job"

    /// The payload which says that other transactions may commit without a notification. See notifying.functions.sql.
    package static let morePayload = "more"
}

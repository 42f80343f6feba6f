import FleetDuties
import FleetStore

extension LeadershipRecord {
    package func measured(_ backlogs: [BacklogRecord]) {
        let gauges: [RowGauge<BacklogRecord>] = [
            ("waiting_jobs", "Jobs that wait in the backlog.", { Double($0.waiting) }),
            ("blocked_groups", "Groups whose first job was discarded.", { Double($0.blockedGroups) }),
            ("unserved_types", "Types with ready jobs that no live worker runs.", { Double($0.unservedTypes.count) }),
        ]
        report(gauges, as: "gaia_backlog", by: "subsystem", of: backlogs) { $0.subsystem.name }
    }

    func measured(_ demands: [Demand]) {
        let gauges: [RowGauge<Demand>] = [
            ("ready_jobs", "Jobs that a free worker could start now.", { Double($0.ready) }),
            ("running_jobs", "Jobs that run.", { Double($0.running) }),
            ("oldest_seconds", "How long the oldest ready job has waited.", { $0.oldestSeconds }),
            ("workers", "Workers that serve it, including those that pull over HTTP.", { Double($0.workers) }),
            ("slots", "Jobs that its workers can run at once.", { Double($0.slots) }),
        ]
        report(gauges, as: "gaia_subsystem", by: "subsystem", of: demands) { $0.subsystem }
    }
}

import FleetStatus
import FleetStore
import PostgresClient

/// Alarms for the services of the registry.
struct RegistryStatus: StatusPart {
    func report(_ store: FleetStore, _: LedgerSnapshot, isDetailed _: Bool) async throws -> StatusReport {
        var report = StatusReport()
        report.alarms = try await store.pool.execute(SQL.servicesFailing()).map { row in
            let (name, all, unhealthy) = (row.service, row.instances, row.unhealthy)
            let text =
                all == 0
                ? "The service \(name) has a route, but no instance takes requests."
                : "The service \(name) has \(unhealthy) of \(all) instances failing or doubtful."
            // A service without a healthy instance comes before all other warnings.
            return Alarm(
                .warning, text, all == 0 ? "start one" : "check their logs", command: "see gaia service list",
                link: Alarm.Link("Show the service", "/services", ["name": name]), size: unhealthy == all ? .max : 10,
                summary: .init(
                    all == 0
                        ? "# services have a route, but no instance takes requests"
                        : "# services have failing or doubtful instances",
                    all == 0 ? name : "\(name) (\(unhealthy) of \(all))",
                    link: Alarm.Link("Show the services", "/services")))
        }
        return report
    }
}

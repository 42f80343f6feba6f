import FleetModel
import FleetStore

/// Measures the state of the fleet for the metrics. Only the leader does this, because it counts rows.
struct MeasureDuty: Duty {
    let store: FleetStore
    let record: LeadershipRecord
    let wakeUp = AsyncSignal()

    static let interval: Duration = .seconds(10)

    var name: String { "measure" }

    func round(term: Int64) async throws -> Duration {
        record.measured(by: name, LeadershipRecord.gauges(try await store.fleetState()))
        record.measured(try await store.backlogs(countMax: Demand.countMax))
        return Self.interval
    }
}

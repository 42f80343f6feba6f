import FleetModel
import FleetStore

/// The settings `pull.…`.
package struct PullSettings: SettingGroup {
    package var lease: Duration = FleetStore.leaseDefault
    package var workersMax = 1_000

    package init() {}

    package static let sections = [
        "pull": "Workers that claim jobs over HTTP (docs/reference/pull-workers.md)."
    ]

    package static let settings: [Setting<PullSettings>] = [
        .duration(
            "pull.lease_ms", \.lease, 1_000...3_600_000,
            "How long a pull worker keeps its jobs without a heartbeat. It sends three heartbeats in this time."),
        .number(
            "pull.workers", \.workersMax, 1...100_000, "The maximum number of live pull workers of one token."),
    ]
}

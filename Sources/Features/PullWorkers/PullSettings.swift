import FleetModel
import FleetStore
import FleetWeb

/// The settings `pull.…`.
package struct PullSettings: SettingGroup {
    package var lease: Duration = FleetStore.leaseDefault
    package var affinityWait: Duration = .seconds(5)
    package var workersMax = 1_000
    package var url = "http://\(HTTPSettings.listenDefault)"
    package var token: String?
    package var tokenFile: String?

    package init() {}

    package static let sections = [
        "pull": "Workers and AI coding sessions that claim jobs over HTTP (docs/pull-workers.md)."
    ]

    package static let settings: [Setting<PullSettings>] = [
        .duration(
            "pull.lease_ms", \.lease, 1_000...3_600_000,
            "How long a pull worker keeps its jobs without a heartbeat. It sends three heartbeats in this time."),
        .duration(
            "pull.affinity_wait_ms", \.affinityWait, 0...3_600_000,
            "How long a task is reserved for the sessions that prefer its lesson."),
        .number(
            "pull.workers", \.workersMax, 1...100_000, "The maximum number of live workers and sessions of one token."),
        .text("pull.url", \.url, "For gaia mcp: the address of gaia web."),
        .text(
            "pull.token", \.token, example: "gaia_0123abcd",
            "For gaia mcp: a token with the grants work:session and memory."),
        .text(
            "pull.token_file", \.tokenFile, example: "/run/secrets/gaia-pull-token", "A file that contains that token."),
    ]
}

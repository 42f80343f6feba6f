import FleetModel

/// The settings `live.…`.
struct LiveSettings: SettingGroup {
    var heartbeat: Duration = .seconds(15)
    var timeout: Duration = .seconds(45)
    var connectsPerSecond = 2_000
    /// The most clients of one token or user, and how many of them can connect per second.
    let principalClients = 32
    var memoryBytes = 4 << 20

    /// The largest data of an event. Clients get larger events without their data.
    static let eventBytesMax = 64 << 10
    /// The most subscriptions of one connection.
    static let subscriptionsMax = 100
    /// The most publishes of one connection that wait for the broker's confirm.
    static let publishesMax = 32
    /// The memory for such publishes, of all clients and of one principal.
    static let publishBytesMax = 32 << 20, principalPublishBytesMax = 1 << 20
    /// The most refused WebSockets that get time to read why.
    static let refusedMax = 64

    static let sections = [
        "live": "Events for WebSocket clients and as server-sent events (docs/how-to/live.md)."
    ]

    static let settings: [Setting<LiveSettings>] = [
        .duration("live.heartbeat_ms", \.heartbeat, 1_000...600_000, "The time between heartbeats to a client."),
        .duration(
            "live.timeout_ms", \.timeout, 1_000...3_600_000,
            "A client is disconnected if it reads nothing, or does not answer a ping, for this long."),
        .number(
            "live.connects_per_s", \.connectsPerSecond, 1...1_000_000,
            "How many clients a process accepts per second. Others get a time to retry."),
        .number(
            "live.memory_bytes", \.memoryBytes, 1_024...1_073_741_824,
            "The memory for recent events. Older ones are read from the broker when a client needs them."),
    ]
}

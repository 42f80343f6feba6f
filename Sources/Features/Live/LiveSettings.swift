import FleetConfiguration
import FleetModel
import FleetWeb
import GAIAFleetMonitoring

/// The settings `live.…`.
package struct LiveSettings: SettingGroup {
    package var key: String?
    package var keyFile: String?
    package var heartbeat: Duration = .seconds(15)
    package var timeout: Duration = .seconds(45)
    package var connectsPerSecond = 2_000
    package var memoryBytes = 4 << 20

    package init() {}

    /// The largest data of an event. Clients get larger events without their data.
    static let eventBytesMax = 64 << 10
    /// The most subscriptions of one connection.
    static let subscriptionsMax = 100
    /// The most publishes of one connection that wait for the broker's confirm.
    static let publishesMax = 32

    package static let sections = ["live": "Events for WebSocket clients and as server-sent events (docs/live.md)."]

    package static let settings: [Setting<LiveSettings>] = [
        .text(
            "live.key", \.key, example: "another-long-random-text-of-32-bytes",
            "The key that signs the clients' tokens, at least 32 characters. Without it, http.token is the key."),
        .text("live.key_file", \.keyFile, example: "/run/secrets/gaia-live-key", "A file that contains the key."),
        .duration("live.heartbeat_ms", \.heartbeat, 1_000...600_000, "The time between heartbeats to a client."),
        .duration(
            "live.timeout_ms", \.timeout, 1_000...3_600_000,
            "A client is disconnected if it reads nothing, or does not answer a ping, for this long."),
        .number(
            "live.connects_per_s", \.connectsPerSecond, 1...1_000_000,
            "How many clients a process accepts per second. Others are told when to come back."),
        .number(
            "live.memory_bytes", \.memoryBytes, 1_024...1_073_741_824,
            "The memory for recent events. Older ones are read from the broker when a client needs them."),
    ]
}

extension FleetConfiguration {
    /// Signs with `live.key`; nil if it is not set.
    func liveSigner() throws -> TokenSigner? {
        let live = try settings(LiveSettings.self)
        guard let key = try secret("live", live.key, live.keyFile, named: "key") else { return nil }
        // RFC 7518, section 3.2. Every client has a token, against which it could try keys.
        guard key.utf8.count >= 32 else {
            throw ConfigurationError("live.key", "it needs at least 32 characters; try: openssl rand -hex 32")
        }
        return TokenSigner(key: Array(key.utf8))
    }
}

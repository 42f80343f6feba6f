import AddressPolicy
import FleetModel
import NetworkClient

/// The settings `network.…`.
package struct NetworkSettings: SettingGroup {
    /// If empty, those in /etc/resolv.conf are used.
    package var nameservers: [Endpoint] = []
    package var nameTryTimeout: Duration = .seconds(2)
    package var nameTries = 3
    package var cachedAnswers = 10_000
    package var cachedBytes = 16 << 20
    package var ttlMin: Duration = .zero
    package var ttlMax: Duration = .seconds(86_400)
    package var negativeTTLMax: Duration = .seconds(3_600)
    package var connections = 1_000
    /// How many jobs can wait for a connection. More are postponed.
    package var waitingMax = 10_000
    /// How long a job waits for a connection of its worker, or a running download for a limit.
    package var limitWait: Duration = .seconds(30)
    package var addresses = AddressPolicy.globalOnly
    package var caFile: String?
    package var downloadBytesMax: Int64 = 10 << 30
    /// A download is interrupted if the server sends nothing for this long.
    package var idleTimeout: Duration = .seconds(30)
    /// How many times in a row an attempt can resume a download without receiving new data.
    package var resumeTriesMax = 3
    /// How long an unfinished download is kept.
    package var partialsKeptFor: Duration = .seconds(48 * 3_600)

    package init() {}

    package static let sections = ["network": "Names, probes and downloads (docs/reference/jobs/network.md)."]

    package static let settings: [Setting<NetworkSettings>] = [
        .value(
            "network.nameservers", \.nameservers, .list, example: #"[192.0.2.1, "192.0.2.2:5353"]"#,
            "Name servers; those of /etc/resolv.conf when not set."
        ) { text in
            try SettingDescription.parts(of: text).map { server in
                guard let endpoint = Nameservers.parse(server: server) else {
                    throw InvalidSetting("it must list addresses such as 192.0.2.1, 192.0.2.1:53 or [2001:db8::1]:53")
                }
                return endpoint
            }
        },
        .duration(
            "network.name_try_ms", \.nameTryTimeout, 10...60_000, "How long to wait for an answer from a name server."),
        .number(
            "network.name_tries", \.nameTries, 1...20, "Maximum number of tries per lookup, over all name servers."),
        .number("network.cache_answers", \.cachedAnswers, 1...10_000_000, "How many answers are cached."),
        .number("network.cache_bytes", \.cachedBytes, 4_096...4_294_967_296, "About how many bytes the cache can use."),
        .duration(
            "network.ttl_min_s", \.ttlMin, 0...86_400, "Answers are cached at least this long, unless their TTL is 0."),
        .duration("network.ttl_max_s", \.ttlMax, 1...604_800, "Answers are cached at most this long."),
        .duration(
            "network.negative_ttl_max_s", \.negativeTTLMax, 1...604_800,
            "The answer that a name does not exist is cached at most this long."),
        .number(
            "network.connections", \.connections, 1...100_000,
            "Maximum number of concurrent probes and downloads of a worker."),
        .value(
            "network.allow", \.addresses, .list, example: "[10.20.0.0/16, mirror.internal]",
            "Addresses, ranges and host names that jobs can reach although they are not public."
        ) { try AddressPolicy(allowing: SettingDescription.parts(of: $0)) },
        .file(
            "network.ca_file", \.caFile, example: "/etc/ssl/own-ca.pem",
            "A PEM file of CAs to trust instead of the system's."),
        .number("network.download_bytes", \.downloadBytesMax, 1...1_099_511_627_776, "The largest file to download."),
    ]

    func resolver(observe: @escaping @Sendable (ResolverEvent) -> Void) -> ResolverConfiguration {
        ResolverConfiguration(
            servers: nameservers.isEmpty ? Nameservers.system() : nameservers, tryTimeout: nameTryTimeout,
            tries: nameTries,
            cache: DNSCache.Limits(
                entries: cachedAnswers, bytes: cachedBytes, ttlMin: ttlMin, ttlMax: ttlMax,
                negativeTTLMax: negativeTTLMax), observe: observe)
    }
}

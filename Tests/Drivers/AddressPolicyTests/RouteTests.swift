import AddressPolicy
import Testing

@Suite("Routes with an outbound proxy")
struct RouteTests {
    @Test(
        "A host is reached through the proxy, directly, or not at all",
        arguments: [
            ("public.example", "", "proxy"), ("public.example", "8.8.8.8", "proxy"), ("8.8.8.8", "", "proxy"),
            ("mixed.example", "8.8.8.8 192.168.0.1", "refused"), ("::ffff:192.168.0.1", "", "refused"),
            // Only the proxy could resolve these.
            ("192.168.0.1.", "", "refused"), ("0xc0a80001", "", "refused"), ("intranet", "", "refused"),
            ("metadata.google.internal.", "", "refused"), ("a.localhost", "", "refused"), ("wiki", "", "proxy"),
            // The proxy is in an allowed range.
            ("10.0.0.5", "", "refused"), ("alias.example", "10.0.0.5", "refused"), ("10.0.0.6", "", "proxy"),
            ("a.b.corp.example", "", "direct"), ("corp.example", "", "direct"), ("notcorp.example", "", "proxy"),
            ("db.example", "10.1.0.1", "direct"), ("localhost", "127.0.0.1", "direct"),
        ])
    func route(host: String, addresses: String, expected: String) throws {
        var policy = try AddressPolicy(allowing: ["10.0.0.0/8", "wiki"])
        policy.proxy = try OutboundProxy(
            host: "10.0.0.5", port: 3128, credentials: nil, direct: [".corp.example", "10.1.0.0/16"])
        let addresses = addresses.split(separator: " ").compactMap { IPAddress(String($0)) }
        #expect("\(policy.route(to: host, port: 3128, addresses: addresses))".hasPrefix(expected))
    }
}

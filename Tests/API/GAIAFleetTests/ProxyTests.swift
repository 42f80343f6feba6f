import FeatureTestKit
import FleetConfiguration
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import GAIAFleetSubsystems
import TestSupport
import Testing

/// Tinyproxy with a password, and servers behind it. It knows the name site.invalid, which this machine cannot resolve, and it
/// allows tunnels only to the TLS server's port.
private struct Network {
    let directory: String
    let site: PageServer
    let proxy: ChildProcess
    let (proxyPort, tlsPort, closedPort): (UInt16, UInt16, UInt16)

    static func with(_ body: (Network) async throws -> Void) async throws {
        let directory = FileManager.default.temporaryDirectory.appending(path: "gaia-proxy-\(UUID())").path
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        func start(_ command: String) throws -> ChildProcess {
            let words = command.split(separator: " ").map(String.init)
            return try ChildProcess.start(
                executable: words[0], arguments: Array(words.dropFirst()), directory: directory, output: .capture)
        }
        _ = try await start(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=test "
                + "-addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem"
        ).exitStatus()
        let answer: @Sendable (PageServer.Request) -> PageServer.Answer? = { request in
            request.path.hasSuffix("/away") ? .redirect(to: "http://10.0.0.1/") : .page("hello")
        }
        try await PageServer.with(answer) { site in
            let ports = try Ports(count: 3).numbers
            let files = [
                "password": "s3cret\n", "filter": "forbidden\n",
                "proxy.conf": """
                Listen 127.0.0.1
                Port \(ports[0])
                ConnectPort \(ports[1])
                BasicAuth ada s3cret
                Filter "\(directory)/filter"
                Upstream http 127.0.0.1:\(site.port) "site.invalid"

                """,
            ]
            for (name, text) in files { try Data(text.utf8).write(to: URL(filePath: "\(directory)/\(name)")) }
            let proxy = try start("tinyproxy -d -c proxy.conf")
            let tls = try start("openssl s_server -www -accept 127.0.0.1:\(ports[1]) -cert cert.pem -key key.pem")
            var result = Result<Void, any Error>.success(())
            do {
                try await eventually("the servers to listen") {
                    ports.prefix(2).allSatisfy { (try? LoopbackSocket.connected(to: $0)) != nil }
                }
                try await body(
                    Network(
                        directory: directory, site: site, proxy: proxy, proxyPort: ports[0], tlsPort: ports[1],
                        closedPort: ports[2]))
            } catch { result = .failure(error) }
            for server in [proxy, tls] { try await server.stop(grace: .zero) }
            try result.get()
        }
    }

    /// Fetches each URL with a job of the subsystem. Returns "ok", or the kind and the code of the failure without the subsystem.
    func fetch(
        _ urls: [String], _ subsystem: BuiltInSubsystem, _ variables: [String: String],
        afterStart: () throws -> Void = {}
    ) async throws -> [String] {
        var environment = [
            "GAIA_DATABASE_URL": "postgres://unused/gaia", "GAIA_FILE_ROOTS": "data=\(directory)",
            "GAIA_BROWSER_WARM_TABS": "0",
            "GAIA_\(subsystem.rawValue.uppercased())_ALLOW": "127.0.0.1",
        ]
        for name in ["API", "NETWORK"] { environment["GAIA_\(name)_CA_FILE"] = "\(directory)/cert.pem" }
        let made = try await FleetConfiguration(environment: environment.merging(variables) { $1 })
            .subsystems([subsystem])
        try afterStart()
        let (type, members) =
            switch subsystem {
            case .api: ("api.request.v1", #""follow_redirects": 2"#)
            case .network: ("network.download.v1", #""path": "data:\#(UUID())", "if_exists": "replace""#)
            default: ("browser.visit.v1", #""want": ["html"]"#)
            }
        return try await made.closing {
            let definition = try #require(made.flatMap(\.definitions).first { $0.type.name == type })
            var ends: [String] = []
            while ends.count < urls.count {
                let url = urls[ends.count]
                let job = try definition.prepare(Array(#"{"url": "\#(url)", "timeout_ms": 240000, \#(members)}"#.utf8))
                let context = JobContext(
                    type: definition.type, key: "\(UUID())", attempt: 1, token: 1, subject: nil, traceparent: nil,
                    confirm: {}, report: { _ in })
                let text: String
                do {
                    text = try definition.checked(await job(context))
                    ends.append("ok")
                } catch {
                    let failure = job.failure(of: error)
                    // On a busy machine, a browser can take longer to start than a job waits for its tab.
                    if failure.code == "browser.exhausted" { continue }
                    text = failure.message
                    ends.append("\(failure.kind) \(failure.code.dropFirst(subsystem.rawValue.count + 1))")
                }
                #expect(!text.contains("s3cret") && !text.contains("YWRh"))
                if url.hasSuffix(":\(proxyPort)/") {
                    #expect(text.contains("proxy itself") && !text.contains(".allow"))
                }
            }
            return ends
        }
    }
}

@Suite("An outbound proxy", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct ProxyTests {
    @Test("Jobs go through the proxy, under the address policy", arguments: [BuiltInSubsystem.api, .network, .browser])
    func through(subsystem: BuiltInSubsystem) async throws {
        try await Network.with { network in
            let refused = subsystem == .browser ? "permanent refused-address" : "permanent address-refused"
            let unreachable = [.api: "connect", .network: "unreachable"][subsystem] ?? "connection"
            let cases = [
                ("http://site.invalid/page", "ok"),
                ("\(network.site.url)/page", "ok"),
                // The browser does not trust the certificate, but it has received it through the tunnel.
                ("https://127.0.0.1:\(network.tlsPort)/", subsystem == .browser ? "permanent tls" : "ok"),
                // Tinyproxy keeps this connection open, and would pass a later request on it to the same server.
                ("http://site.invalid/away", refused),
                ("http://169.254.169.254/", refused),
                ("http://localhost:\(network.proxyPort)/", refused),
                ("http://127.0.0.1:\(network.proxyPort)/", refused),
                ("http://forbidden.invalid/", "permanent proxy-refused"),
                ("https://site.invalid/", "permanent proxy-refused"),
                ("https://bücher.invalid/", "permanent proxy-refused"),
                ("http://127.0.0.1:\(network.closedPort)/", "transient \(unreachable)"),
            ]
            let variables = [
                "GAIA_PROXY_URL": "http://ada@localhost:\(network.proxyPort)",
                "GAIA_PROXY_PASSWORD_FILE": "\(network.directory)/password",
            ]
            let ends = try await network.fetch(cases.map(\.0), subsystem, variables)
            for (end, (url, expected)) in zip(ends, cases) { #expect(end == expected, "\(url)") }
            let requests = network.site.requests
            #expect(requests.allSatisfy { $0.headers["via"] != nil && $0.headers["proxy-authorization"] == nil })
            try await eventually("the tunnel in the proxy's log") {
                network.proxy.capturedOutput.contains("CONNECT 127.0.0.1:\(network.tlsPort)")
            }
        }
    }

    @Test(
        "If the proxy is down or rejects the password, jobs are retried, and direct hosts still work", .long,
        arguments: [BuiltInSubsystem.api, .network, .browser])
    func unusable(subsystem: BuiltInSubsystem) async throws {
        try await Network.with { network in
            for proxy in [
                "127.0.0.1:\(network.proxyPort)", "ada:s3cret2@127.0.0.1:\(network.proxyPort)", "127.0.0.1:1",
            ] {
                let ends = try await network.fetch(
                    ["http://site.invalid/", "https://site.invalid/", network.site.url], subsystem,
                    ["GAIA_PROXY_URL": "http://\(proxy)", "GAIA_PROXY_DIRECT": "127.0.0.0/8"])
                #expect(ends == ["transient proxy", "transient proxy", "ok"], "\(proxy)")
            }
        }
    }

    @Test(
        "After the proxy has rejected the password, the next job uses the one that the file has now", .long,
        arguments: [BuiltInSubsystem.api, .network, .browser])
    func rotated(subsystem: BuiltInSubsystem) async throws {
        try await Network.with { network in
            let file = "\(network.directory)/password"
            try Data("old".utf8).write(to: URL(filePath: file))
            let variables = [
                "GAIA_PROXY_URL": "http://ada@localhost:\(network.proxyPort)", "GAIA_PROXY_PASSWORD_FILE": file,
            ]
            let ends = try await network.fetch(["http://site.invalid/", "http://site.invalid/"], subsystem, variables) {
                try Data("s3cret".utf8).write(to: URL(filePath: file))
            }
            #expect(ends.last == "ok")
        }
    }

    @Test(
        "An invalid proxy.url is an error that does not show the password",
        arguments: [
            "https://a:s3cret@proxy:1", "a:s3cret@proxy:1", "http://a:s3cret@proxy", "http://a:1/s3cret@proxy:1",
        ])
    func invalid(url: String) throws {
        let settings = try FleetConfiguration(environment: ["GAIA_PROXY_URL": url], groups: [ProxySettings.self])
        let error = try #require(throws: ConfigurationError.self) { try settings.proxy() }
        #expect(error.description.hasPrefix("proxy.url") && !error.description.contains("s3cret"))
    }

    @Test("A proxy in the environment is not used, and causes a warning")
    func environment() throws {
        let settings = try FleetConfiguration(environment: ["https_proxy": "http://a:s3cret@proxy:1"])
        #expect(try settings.proxy() == nil)
        #expect(settings.proxyWarning?.hasPrefix("the environment variable https_proxy has no effect") == true)
    }
}

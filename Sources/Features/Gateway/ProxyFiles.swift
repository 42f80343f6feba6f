import Digests
import FleetModel
import FleetStore
import FoundationEssentials
import Spawning

/// Fills in the template `haproxy.cfg`. Does no I/O. The tables' constraints keep the texts from the database safe to insert.
struct ProxyFiles {
    private let configuration: GatewayConfiguration
    /// In the order in which they are tried. Number 0 is for the built-in routes.
    private let routes: [(number: Int, route: GatewayRoute)]
    private let pems: [String: Data]
    private let account: Account?

    private(set) var text = ""
    /// Changes only with what needs a reload.
    private(set) var fingerprint = ""

    /// - Parameter pems: the certificate and the public keys, by their paths in the settings.
    init(
        _ configuration: GatewayConfiguration, _ state: GatewayState, pems: [String: Data],
        account: Account?
    ) {
        (self.configuration, self.pems, self.account) = (configuration, pems, account)
        func rank(_ route: GatewayRoute) -> Int { route.prefix.utf8.count * 2 + (route.host == nil ? 0 : 1) }
        routes = state.routes.sorted { rank($0) > rank($1) }.enumerated().map { ($0.offset + 1, $0.element) }
        fingerprint = Self.hash(render([]).utf8)
        text = render(state.servers)
    }

    /// The name of a PEM file's copy. Another content has another name, so an invalid file never replaces one that works.
    static func name(ofPEM content: Data) -> String { "copy-\(hash(content)).pem" }

    static func line(of key: APIKey) -> String {
        "\(key.hash.uppercased()) key:\(key.principal);\(key.id);\(key.ratePerSecond ?? 0);\(key.quotaPerDay ?? 0)\n"
    }

    private static func hash(_ bytes: some Sequence<UInt8>) -> String { String(Digest.sha256(Array(bytes)).prefix(16)) }

    private var settings: GatewaySettings { configuration.settings }

    private func copy(of path: String) -> String {
        "\(configuration.directory)/\(Self.name(ofPEM: pems[path] ?? Data()))"
    }

    /// Text and the names between double braces alternate.
    private static let template: [Substring] = EmbeddedText.haproxy_cfg.split(separator: "{{").flatMap {
        $0.split(separator: "}}")
    }

    private func render(_ servers: [Server]) -> String {
        Self.template.enumerated().map { $0.offset % 2 == 0 ? String($0.element) : value(of: $0.element, servers) }
            .joined()
    }

    private func value(of name: Substring, _ servers: [Server]) -> String {
        switch name {
        case "fingerprint": fingerprint
        case "directory": configuration.directory
        // Our child runs in the directory. Its user may have no access to the directories above.
        case "sockets": configuration.startsHAProxy ? "unix@" : "unix@\(configuration.directory)/"
        case "user": account.map { lines(["uid \($0.userID)", "gid \($0.groupID)"]) } ?? ""
        case "owner": account.map { "mode 600 uid \($0.userID)" } ?? "mode 600"
        case "listen": configuration.listen
        case "tls": settings.tlsFile.map { "ssl crt \(copy(of: $0)) alpn h2,http/1.1" } ?? ""
        case "scheme": configuration.scheme
        case "connections": "\(settings.connectionsMax)"
        case "all_connections": "\(settings.connectionsMax + 30)"
        case "request_ms": "\(settings.requestTimeout.milliseconds)"
        case "silence_ms": "\(settings.silenceTimeout.milliseconds)"
        case "body_bytes": "\(settings.bodyBytesMax)"
        case "user_rate": "\(settings.userRate)"
        case "traces_per_million": "\(Int(configuration.traceRatio * 1e6))"
        case "web_token": configuration.webToken
        case "secret":
            configuration.jwtSecret.map { "set-var proc.secret str(\(Data($0.utf8).base64EncodedString())),b64dec" }
                ?? ""
        case "has_log": settings.logsRequests && !configuration.isEmbedded ? "1" : "0"
        case "has_statistics": configuration.statsListen == nil ? "0" : "1"
        case "stats_listen": configuration.statsListen ?? ""
        case "feature_paths": configuration.featurePaths.map { " || { var(req.segments) -m beg /api/\($0)/ }" }.joined()
        case "tokens": lines(tokens)
        case "routes": lines(routes.flatMap { $0.route.matching(as: $0.number) })
        case "switches":
            lines(routes.compactMap { one in one.route.service.map { "use_backend \($0) if \(isRoute(one.number))" } })
        case "jobs": lines(backend(of: nil, servers))
        case "backends":
            Set(routes.compactMap(\.route.service)).sorted()
                .map { lines(["backend \($0)"] + backend(of: $0, servers)) }.joined(separator: "\n\n")
        default: "status \(name.prefix(3)) content-type application/problem+json string '\(Self.problem(name))'"
        }
    }

    private func lines(_ lines: [String]) -> String { lines.joined(separator: "\n    ") }

    /// `404 Not Found: DETAIL` as a problem document.
    private static func problem(_ text: Substring) -> String {
        let (status, parts) = (text.prefix(3), text.dropFirst(4).split(separator: ":", maxSplits: 1))
        precondition(Int(status) != nil && parts.count == 2, "haproxy.cfg has the unknown name \(text)")
        return #"{"type":"about:blank","title":"\#(parts[0])","status":\#(status),"detail":"\#(parts[1].dropFirst())"}"#
    }

    /// Each key has one algorithm, whatever a token asks for (RFC 8725, section 3.1).
    private var tokens: [String] {
        var keys = configuration.jwtSecret == nil ? [] : ["HS256,proc.secret"]
        keys += settings.jwtRSAFiles.map { "RS256,\(copy(of: $0))" }
        keys += settings.jwtECFiles.map { "ES256,\(copy(of: $0))" }
        // HAProxy 2.6 cannot read a whole array.
        let places = ["aud"] + (0..<8).map { "aud[\($0)]" }
        return keys.map { "acl signed var(req.token),jwt_verify(\($0)) -m int 1" }
            + places.map {
                "acl audience var(req.token),jwt_payload_query('$.\($0)') -m str -- \(settings.jwtAudience)"
            }
    }

    /// - Parameter service: nil for jobs.
    private func backend(of service: String?, _ servers: [Server]) -> [String] {
        let own = routes.filter { $0.route.service == service }
        var lines = own.flatMap { one in one.route.rewriting.map { "http-request \($0) if \(isRoute(one.number))" } }
        if let service, let path = own.compactMap(\.route.healthPath).first {
            lines += ["option httpchk", "http-check send meth GET uri \(path) ver HTTP/1.1 hdr host \(service)"]
        }
        return lines + servers.filter { $0.backend == service ?? Server.web }.map { "server \($0.name) \($0.options)" }
    }
}

private func isRoute(_ number: Int) -> String { "{ var(txn.route) -m int \(number) }" }

extension GatewayRoute {
    var service: String? { if case .service(let name) = target { name } else { nil } }

    /// The prefix with one slash at its end.
    private var segments: String { prefix == "/" ? prefix : prefix + "/" }

    /// Its lines in the frontend.
    fileprivate func matching(as number: Int) -> [String] {
        let host = host.map { " { req.hdr(host),field(1,:) -m str -i \($0) \($0). }" } ?? ""
        var lines = [
            "http-request set-var(txn.route,ifnotset) int(\(number)) if { var(req.segments) -m beg \(segments) }\(host)"
        ]
        if isPublic { lines.append("acl public var(txn.route) -m int \(number)") }
        if case .jobs(let allowed) = target {
            let types = allowed.map { $0.contains(".") ? #"\Q\#($0)\E"# : #"\#($0)\.[a-z0-9.-]+"# }.joined(
                separator: "|")
            lines.append("acl names_type var(txn.route) -m int \(number)")
            lines.append(
                #"acl allowed_type var(txn.route),concat(,txn.path) -m reg '^\#(number)\Q\#(segments)\E(\#(types))$'"#)
        }
        return lines
    }

    /// Its actions in the backend.
    fileprivate var rewriting: [String] {
        let wait = "set-header x-gaia-wait \(wait.components.seconds)"
        let rest = #"replace-path '^\Q\#(prefix)\E/?(.*)'"#
        return switch target {
        case .service: stripsPrefix ? [#"\#(rest) /\1"#] : []
        case .job(let type): ["set-path /gateway/run/\(type)", wait]
        case .jobs: [#"\#(rest) /gateway/run/\1"#, wait]
        }
    }
}

import AddressPolicy
import Credentials
import FleetModel

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The settings `proxy.…`. The URL stays a text until it is used, because the error for an invalid setting repeats its value.
package struct ProxySettings: SettingGroup {
    var url: String?
    var passwordFile: String?
    var direct: [String] = []

    package init() {}

    package static let sections = ["proxy": "A proxy for HTTP calls, downloads and browsers (docs/how-to/proxy.md)."]

    package static let settings: [Setting<ProxySettings>] = [
        .text(
            "proxy.url", \.url, example: "http://user@proxy.example:3128",
            "The HTTP proxy for http and https URLs. Do not write the password here: use GAIA_PROXY_URL or proxy.password_file."
        ),
        .text(
            "proxy.password_file", \.passwordFile, example: "/run/secrets/proxy-password",
            "A file that contains only the password. It replaces the password in the URL."),
        .list(
            "proxy.direct", \.direct, example: "[10.0.0.0/8, corp.example]",
            "Addresses, ranges and domains that jobs reach without the proxy. This does not allow them: see api.allow."),
    ]
}

extension FleetConfiguration {
    /// The proxy for jobs; nil if none is set.
    package func proxy() throws(ConfigurationError) -> OutboundProxy? {
        let settings = try settings(ProxySettings.self)
        guard let text = settings.url else {
            if settings.passwordFile == nil, settings.direct.isEmpty { return nil }
            throw ConfigurationError("proxy.url", "it is not set, but proxy.password_file or proxy.direct is")
        }
        guard let url = URLComponents(string: text), url.scheme == "http", ["", "/"].contains(url.path),
            url.query == nil, url.fragment == nil, let host = url.host, !host.isEmpty,
            let port = url.port.flatMap(UInt16.init(exactly:)), port > 0
        else {
            throw ConfigurationError(
                "proxy.url",
                "it must be http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, also for https targets; "
                    + "percent-encode special characters, such as %40 for @")
        }
        var credentials = url.user.map { Credential(Self.basic($0, url.password ?? "")) }
        if let file = settings.passwordFile {
            guard let user = url.user else {
                throw ConfigurationError("proxy.url", "proxy.password_file needs a user here")
            }
            let password = try Self.secret("proxy.password_file", in: file)
            credentials = Credential(Self.basic(user, password)) {
                try Self.basic(user, Self.secret("proxy.password_file", in: file))
            }
        }
        do {
            return try OutboundProxy(
                host: host.filter { !"[]".contains($0) }, port: port, credentials: credentials, direct: settings.direct)
        } catch {
            throw ConfigurationError("proxy.direct", "\(error)")
        }
    }

    private static func basic(_ user: String, _ password: String) -> String {
        Data("\(user):\(password)".utf8).base64EncodedString()
    }

    /// A warning if the environment names a proxy that jobs do not use. A proxy weakens the address policy, so a variable that was
    /// set for other programs must not turn it on.
    package var proxyWarning: String? {
        let names = ["http_proxy", "https_proxy", "all_proxy"]
        let set = environment.filter { names.contains($0.key.lowercased()) && !$0.value.isEmpty }.keys
        guard text(of: "proxy.url") == nil, let name = set.min() else { return nil }
        return "the environment variable \(name) has no effect on jobs; to use a proxy, set proxy.url (GAIA_PROXY_URL)"
    }
}

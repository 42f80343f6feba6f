import CurlClient
import Digests
import FleetModel
import Outbound

/// Decides whether a call is sent again when nobody knows whether the server has executed it.
///
/// Most methods are idempotent. A POST or PATCH is sent again only if its server is known to execute each key once.
struct RepeatRules: Sendable {
    /// The setting `api.idempotent_hosts`.
    let hosts: Set<String>
    let credentials: CredentialStore

    /// Whether the job can start again after its worker was lost at any point.
    func allowsRestart(of parameters: RequestParameters) -> Bool {
        guard parameters.hasEffect else { return true }
        if let idempotent = parameters.idempotent { return idempotent }
        // A redirect can take the request to a server that nobody has vouched for.
        guard parameters.followRedirects ?? 0 == 0, let url = try? CurlURL(parameters.url) else { return false }
        return isListed(url) || credentials.signsWebhook(parameters.credentials)
    }

    /// Whether the server of a POST or PATCH executes each key once.
    func honoursKey(_ hop: CurlHop, of parameters: RequestParameters) -> Bool {
        if let idempotent = parameters.idempotent { return idempotent }
        // Another origin does not get the headers of a webhook.
        return isListed(hop.url)
            || credentials.signsWebhook(parameters.credentials) && hop.step.headers.contains { $0.name == "webhook-id" }
    }

    private func isListed(_ url: CurlURL) -> Bool { hosts.contains(url.host) || hosts.contains(url.authority) }

    /// The entry of ``hosts`` for a part of the setting: a host, or a host and a port.
    static func host(_ text: String) throws(InvalidSetting) -> String {
        guard let match = text.wholeMatch(of: #/(https?://)?([^/?\#*@]+)/?/#),
            let url = try? CurlURL("\(match.1 ?? "https://")\(match.2)")
        else { throw InvalidSetting("'\(text)' is not a host such as api.example.org or 10.0.0.7:8080") }
        return match.1 != nil || text.contains(/:[0-9]+\/?$/) ? url.authority : url.host
    }

    /// The value of the header `Idempotency-Key`. Different keys get different values.
    ///
    /// A header loses the spaces at its ends, and servers do not agree on bytes outside of ASCII. So such a key is sent as a hash. A key
    /// that looks like such a hash is hashed too, or it could take the place of the key that it was made from.
    static func header(for key: String) -> String {
        let (bytes, prefix, space) = (key.utf8, "gaia-sha256-", UInt8(ascii: " "))
        let isOrdinary =
            bytes.allSatisfy { (space..<0x7F).contains($0) } && bytes.first != space && bytes.last != space
            && !bytes.starts(with: prefix.utf8)
        return isOrdinary ? key : prefix + Digest.sha256(key)
    }
}

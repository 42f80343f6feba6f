import AddressPolicy
import CurlClient
import FleetModel
import RootedFiles
import SubsystemKit

/// # Outbound
///
/// What the subsystems that call hosts and run programs share: credentials, the cache of names, and the meaning of HTTP statuses.
///
/// ```
///  worker.credentials ──▶ CredentialDefinition ──▶ CredentialStore     one for the worker
///  "credentials": ["github"] ─────────────────────▶ JobCredentials      one for an attempt
///                                                    ├─ is it bound to this target? Then add it, in the form of the setting
///                                                    └─ UsedSecrets: keeps what was sent out of results, errors and logs
/// ```
///
/// The operator decides where a secret goes, and a job only names it. So a job cannot move a secret into a place that is sent back.
package final class CredentialStore: Subsystem {
    /// Returns the secret at a source. It can block. Its errors must not contain the secret.
    package typealias Read = @Sendable (CredentialDefinition.Source) throws -> String

    /// The entries of the setting.
    package let credentials: [CredentialDefinition]
    private let read: Read
    /// Not those of the roots, so that a slow disk under a root does not delay HTTP calls.
    private let threads = FileThreads(named: "credentials", count: 2)
    /// For token endpoints. Nil if there are none.
    private let curl: CurlMulti?
    private let caFile: String?

    private static let perJobMax = 16

    /// No credentials.
    package init() { (credentials, read, curl, caFile) = ([], { _ in "" }, nil, nil) }

    /// Reads each secret once, so that a wrong setting stops the worker and not its jobs.
    ///
    /// - Parameters:
    ///   - proxy: for token endpoints.
    ///   - caFile: the authorities of token endpoints, instead of the system's.
    package init(
        _ credentials: [CredentialDefinition], proxy: OutboundProxy? = nil, caFile: String? = nil, read: @escaping Read
    ) throws {
        for credential in credentials { try credential.check(secret: try read(credential.source)) }
        let hosts = credentials.compactMap {
            if case .oauth2(let client) = $0.form { client.tokenURL.host } else { nil }
        }
        // The operator has chosen these hosts, and no redirect is followed.
        var addresses = try AddressPolicy(allowing: hosts)
        addresses.proxy = proxy
        var configuration = CurlConfiguration()
        configuration.follow(addresses)
        (self.credentials, self.read, self.caFile) = (credentials, read, caFile)
        curl = hosts.isEmpty ? nil : CurlMulti(configuration)
    }

    package var definitions: [JobDefinition] { [] }

    package func close() async {
        await curl?.close()
        await threads.close()
    }

    /// Runs one attempt of a job. An error of `body` loses the secrets that the attempt has used.
    package func withCredentials<Value>(_ body: (JobCredentials) async throws -> Value) async throws -> Value {
        let credentials = JobCredentials(store: self)
        do { return try await body(credentials) } catch { throw credentials.used.redacting(error) }
    }

    // MARK: The member `credentials` of a job

    /// The name of one credential. A token needs a grant for each string with this format.
    package static func schema(ofOne description: String? = nil) -> JSONSchema {
        .string(description: description, format: "gaia-credential", lengthMax: 200)
    }

    package static let schema = JSONSchema.array(
        of: schema(ofOne: nil), description: "names of credentials in the setting worker.credentials")

    /// - Parameter member: where the names are in the payload.
    package static func check(_ names: [String]?, _ member: String = "credentials") throws(InvalidParameters) {
        guard let names else { return }
        try ParameterCheck.size(names.count, "members", member, atMost: perJobMax)
        guard names.allSatisfy(SettingEntry.isName) else {
            throw InvalidParameters("'\(member)' takes only names from the setting worker.credentials, such as github")
        }
        if Set(names).count < names.count { throw InvalidParameters("'\(member)' has a name twice") }
    }

    /// The same for a job that sets headers of its own.
    package static func check(_ names: [String]?, _ member: String = "credentials", headers: [String: String]?)
        throws(InvalidParameters)
    {
        try check(names, member)
        guard names?.isEmpty == false, let name = headers?.first(where: isRouting)?.key else { return }
        throw InvalidParameters(
            "a job with '\(member)' cannot set the header \(name), which could lead the request elsewhere; remove it")
    }

    /// Whether a server or a proxy could choose a site or a path by this header, or answer it with a copy of the request (TRACE).
    private static func isRouting(_ name: String, _ value: String) -> Bool {
        let words = name.lowercased().split { !$0.isLetter }
        if words.contains("method") { return value.uppercased().contains("TRAC") }
        return words == ["forwarded"] || words.contains("host")
            || ["forwarded", "original", "rewrite"].contains(where: words.contains)
                && ["url", "uri", "path", "prefix", "server"].contains(where: words.contains)
    }

    /// Whether one of these credentials signs a webhook.
    package func signsWebhook(_ names: [String]?) -> Bool {
        credentials.contains { $0.kind == .webhook && names?.contains($0.name) == true }
    }

    // MARK: Secrets

    func credential(named name: String) throws(JobFailure) -> CredentialDefinition {
        if let found = credentials.first(where: { $0.name == name }) { return found }
        let hint = credentials.map(\.name).closest(to: name).map { "did you mean '\($0)'?" }
        throw JobFailure(
            .permanent, code: "credential.unknown",
            message: "this worker has no credential '\(name)'; \(hint ?? "add it to worker.credentials")")
    }

    /// Reads the secret now. So the first job after a change of its file gets the new one.
    func secret(of credential: CredentialDefinition) async throws -> String {
        do {
            let secret = try await threads.run { [read] in try read(credential.source) }
            try credential.check(secret: secret)
            return secret
        } catch let error where !error.isCancellation {
            // The file can be in the middle of a change.
            throw JobFailure(
                .transient, code: "credential.unreadable",
                message: "the credential '\(credential.name)' cannot be used now: \(error)")
        }
    }

    func token(of client: OAuthClient, secret: String) async throws -> (value: String, isNew: Bool) {
        guard let curl else { preconditionFailure("a store with a token endpoint has a client") }
        return try await client.token(secret: secret, curl, caFile: caFile)
    }
}

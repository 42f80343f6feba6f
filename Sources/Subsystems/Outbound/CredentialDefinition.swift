import CurlClient
import FleetModel
import FoundationEssentials

/// One entry of the setting `worker.credentials`: where a secret comes from, in which form it is sent, and who gets it.
package struct CredentialDefinition: Sendable {
    package enum Source: Sendable, Equatable {
        case file(String)
        case variable(String)
    }

    enum Kind: String, CaseIterable {
        case header, basic, form, json, query, password, oauth2, webhook, variable
    }

    enum Form: Sendable {
        /// The secret goes between `before` and `after`.
        case header(name: String, before: String, after: String)
        case basic(user: String)
        case field(CredentialField)
        /// A browser types it.
        case password
        case oauth2(OAuthClient)
        /// The secret signs the request, and is not sent.
        case webhook
        /// An environment variable of a program.
        case variable(name: String)
    }

    package let name: String
    package let source: Source
    let kind: Kind
    let form: Form
    /// Who gets it: origins as ``CurlURL/origin`` writes them, or the names of commands.
    package let targets: [String]

    /// The commands that can get it.
    package var commands: [String] { kind == .variable ? targets : [] }

    package init(_ entry: SettingEntry) throws(InvalidSetting) {
        guard let kind = Kind(rawValue: try entry.text("kind") ?? "") else {
            throw entry.invalid("kind", "must be one of \(Kind.allCases.map(\.rawValue).joined(separator: ", "))")
        }
        try entry.allow(["kind", "file", "env"] + kind.members)
        (name, self.kind) = (entry.name, kind)
        switch (try entry.text("file"), try entry.text("env")) {
        case (let path?, nil): source = .file(path)
        case (nil, let variable?): source = .variable(variable)
        default: throw InvalidSetting("'\(entry.name)' needs either 'file' or 'env', which says where its secret is")
        }
        form = try Self.form(kind, entry)
        switch form {
        case .field(let field): targets = [field.url.origin]
        case .variable: targets = try entry.list("commands")
        default: targets = try Self.origins(entry)
        }
        if targets.isEmpty {
            throw entry.invalid(kind == .variable ? "commands" : "hosts", "must list who can get the credential")
        }
    }

    private static func form(_ kind: Kind, _ entry: SettingEntry) throws(InvalidSetting) -> Form {
        switch kind {
        case .header: return try header(entry)
        case .basic:
            let user = try entry.text("user") ?? ""
            guard !user.contains(":") else { throw entry.invalid("user", "cannot have a colon (RFC 7617)") }
            return .basic(user: user)
        case .form: return .field(try CredentialField(.form, entry))
        case .json: return .field(try CredentialField(.json, entry))
        case .query: return .field(try CredentialField(.query, entry))
        case .password: return .password
        case .oauth2: return .oauth2(try OAuthClient(entry))
        case .webhook: return .webhook
        case .variable:
            let name = try entry.requiredText("name")
            guard name.wholeMatch(of: /[A-Za-z_][A-Za-z0-9_]*/) != nil else {
                throw entry.invalid("name", "must be the name of an environment variable, such as GH_TOKEN")
            }
            return .variable(name: name)
        }
    }

    private static func header(_ entry: SettingEntry) throws(InvalidSetting) -> Form {
        let (name, template) = (try entry.requiredText("name"), try entry.text("value") ?? "{}")
        do throws(CurlError) { try HeaderRules.check(headers: [(name, template)]) } catch {
            throw entry.invalid("name", "and its value cannot be sent: \(error.message)")
        }
        // A browser keeps Referer after a redirect, and shows it to scripts as `document.referrer`.
        guard HeaderRules.staysWithOrigin(name), !["referer", "origin", "host"].contains(name.lowercased()) else {
            throw entry.invalid("name", "is a header that other hosts can get; use one such as Authorization")
        }
        let parts = template.split(separator: "{}", omittingEmptySubsequences: false)
        guard parts.count == 2 else {
            throw entry.invalid("value", #"must have {} once, where the secret goes, as in "Bearer {}""#)
        }
        return .header(name: name, before: String(parts[0]), after: String(parts[1]))
    }

    private static func origins(_ entry: SettingEntry) throws(InvalidSetting) -> [String] {
        var origins: [String] = []
        for host in try entry.list("hosts") {
            guard let match = host.wholeMatch(of: #/(https?://)?([^/?\#*@]+)/?/#),
                let url = try? CurlURL("\(match.1 ?? "https://")\(match.2)")
            else { throw entry.invalid("hosts", "must list hosts such as example.org or http://10.0.0.1:8080") }
            origins.append(url.origin)
        }
        return origins
    }

    /// Checks what was read from the source.
    ///
    /// - Throws: a problem that does not quote the secret.
    func check(secret: String) throws(InvalidSetting) {
        func refuse(_ problem: String) -> InvalidSetting { InvalidSetting("the secret of '\(name)' \(problem)") }
        guard (UsedSecrets.bytesMin...Self.secretBytesMax).contains(secret.utf8.count) else {
            throw refuse("must have \(UsedSecrets.bytesMin) to \(Self.secretBytesMax) bytes")
        }
        switch kind {
        case .webhook:
            if WebhookSignature.keys(in: secret) == nil { throw refuse("must be whsec_, followed by a key in Base64") }
        case .form, .json, .variable: if secret.utf8.contains(0) { throw refuse("cannot have a NUL") }
        case .header, .basic, .query, .password, .oauth2:
            if secret.utf8.contains(where: { $0 < 0x20 || $0 == 0x7f }) {
                throw refuse("must be one line, without control characters")
            }
        }
    }

    private static let secretBytesMax = 16 << 10
}

extension CredentialDefinition.Kind {
    /// The members of an entry, besides those that all kinds have.
    fileprivate var members: [String] {
        switch self {
        case .header: ["name", "value", "hosts"]
        case .basic: ["user", "hosts"]
        case .form, .json, .query: ["name", "url", "parameters"]
        case .password, .webhook: ["hosts"]
        case .oauth2: ["token_url", "client", "client_auth", "scope", "form", "hosts"]
        case .variable: ["name", "commands"]
        }
    }
}

extension SettingEntry {
    func url(_ member: String) throws(InvalidSetting) -> CurlURL {
        let text = try requiredText(member)
        guard let url = try? CurlURL(text), !text.contains("#") else {
            throw invalid(member, "must be an http or https URL without a user, a password and a fragment")
        }
        return url
    }
}

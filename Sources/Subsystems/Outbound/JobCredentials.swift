import CurlClient
import FleetModel
import FoundationEssentials
import Synchronization

/// The credentials of one attempt. It is the only way for a secret to leave the ``CredentialStore``, and it notes each one in ``used``.
package final class JobCredentials: Sendable {
    private struct Token {
        let client: OAuthClient
        let value: String
        let isNew: Bool
        let origins: [String]
    }

    private struct State {
        var used = UsedSecrets()
        /// The access tokens of the last request.
        var tokens: [Token] = []
        var hasRenewed = false
    }

    private let store: CredentialStore
    private let state = Mutex(State())

    /// Handlers use ``CredentialStore/withCredentials(_:)``, which also covers their errors.
    package init(store: CredentialStore) { self.store = store }

    /// The secrets that this attempt has sent so far.
    package var used: UsedSecrets { state.withLock { $0.used } }

    // MARK: HTTP requests

    /// Adds credentials to a request. Call it again for each request that you repeat, because tokens and signatures expire.
    ///
    /// - Parameters:
    ///   - request: its URL must be valid.
    ///   - key: names the message in a signature. It must be the same in all attempts.
    /// - Throws: `credential.…`, or the error of an upload that is read for its signature.
    package func authorize(_ request: inout CurlRequest, with names: [String]?, key: String) async throws {
        guard let names, !names.isEmpty else { return }
        let (url, credentials) = (try CurlURL(request.url), try names.map(store.credential))
        try check(credentials, for: request, to: url)
        state.withLock { $0.tokens = [] }
        // A signature covers the body, so it comes after the fields.
        for credential in credentials.filter({ $0.kind != .webhook }) + credentials.filter({ $0.kind == .webhook }) {
            switch credential.form {
            case .field(let field):
                // Another field can have changed the request since the check.
                let (secret, current) = (use(try await store.secret(of: credential)), try CurlURL(request.url))
                if field.place == .json, let obstacle = field.obstacle(inBodyOf: request) {
                    throw Self.refusal(credential, obstacle)
                }
                field.add(secret, to: &request, at: current)
            case .webhook:
                let (secret, time) = (try await store.secret(of: credential), WallClock.milliseconds / 1_000)
                let headers = try await WebhookSignature.headers(secret: secret, key: key, time: time, for: request)
                request.headers += headers
            // It comes first. If a server returns only the start of a request, the job cannot move the cut into the secret.
            default: request.headers.insert(try await header(of: credential), at: 0)
            }
        }
        // Only a redirect of the host that got the secrets is searched. Any other host could use the search to test its guesses.
        request.allowsRedirect = { [used] from, to in
            from.origin != url.origin || to.origin == url.origin || !used.occur(in: to.text)
        }
        // A cookie goes to every port of its host, and can go to other hosts of its domain.
        request.confinesCookie = { [used] from, cookie in from.origin == url.origin && used.occur(in: cookie) }
    }

    /// Checks that a download can use these credentials. It has no body to sign, or to put a field into.
    ///
    /// - Returns: whether it can follow redirects.
    package func checkDownload(of url: String, with names: [String]?) throws(JobFailure) -> Bool {
        let credentials = try (names ?? []).map(store.credential)
        for credential in credentials {
            try Self.require([.header, .basic, .oauth2, .query], credential, "a download")
            try Self.require(target: Self.normal(url), credential)
        }
        return !credentials.contains { $0.kind == .query }
    }

    /// A host has refused an access token that the worker had kept, and the worker has forgotten that token.
    package struct StaleToken: Error {}

    /// Runs `body`, and once more if it throws ``StaleToken``. A host can revoke a token before it expires.
    package func renewingTokens<Value>(
        isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value
    ) async throws -> Value {
        do { return try await body() } catch is StaleToken { return try await body() }
    }

    /// Call this with the status of each response whose request can be repeated.
    ///
    /// - Throws: ``StaleToken``, at most once for an attempt, and not for a token that was issued for this request.
    package func checkTokens(status: Int, from url: String) throws(StaleToken) {
        guard status == 401 else { return }
        let origin = Self.normal(url)
        let stale = state.withLock { state -> [Token] in
            guard !state.hasRenewed else { return [] }
            // Only a host that got the token can say that it is stale.
            let stale = state.tokens.filter { !$0.isNew && $0.origins.contains(origin) }
            state.hasRenewed = !stale.isEmpty
            return stale
        }
        for token in stale { token.client.forget(token.value) }
        if !stale.isEmpty { throw StaleToken() }
    }

    private func check(_ credentials: [CredentialDefinition], for request: CurlRequest, to url: CurlURL)
        throws(JobFailure)
    {
        for credential in credentials {
            try Self.require([.header, .basic, .oauth2, .webhook, .form, .json, .query], credential, "a request")
            if case .field(let field) = credential.form, let obstacle = field.obstacle(in: request, to: url) {
                throw Self.refusal(credential, obstacle)
            }
            try Self.require(target: url.origin, credential)
        }
        try Self.checkHeaders(of: credentials, beside: request.headers.map(\.name))
    }

    // MARK: Browsers

    /// The headers that a page adds to its requests.
    ///
    /// - Parameters:
    ///   - origins: each of them gets all headers.
    ///   - taken: the names of the page's other headers.
    package func pageHeaders(_ names: [String]?, for origins: Set<String>, beside taken: [String]) async throws
        -> [String: String]
    {
        let credentials = try (names ?? []).map(store.credential)
        for credential in credentials {
            try Self.require([.header, .basic, .oauth2], credential, "'page.credentials'")
            for origin in origins.sorted() { try Self.require(target: Self.normal(origin), credential) }
            if credential.headerNames.map({ $0.lowercased() }) == ["cookie"] {
                throw Self.refusal(credential, "sets the header Cookie, which only the browser itself can set")
            }
        }
        try Self.checkHeaders(of: credentials, beside: taken)
        state.withLock { $0.tokens = [] }
        var headers: [String: String] = [:]
        for credential in credentials {
            let (name, value) = try await header(of: credential)
            headers[name] = value
        }
        return headers
    }

    /// Treats a text like the secrets that this attempt has sent. It is for the cookies and tokens of a saved sign-in.
    package func protect(_ secret: String) { _ = use(secret) }

    /// A password for a script to type.
    package func password(_ name: String) async throws -> Password {
        let credential = try store.credential(named: name)
        try Self.require([.password], credential, "the step 'type'")
        return Password(credential: credential, secret: use(try await store.secret(of: credential)))
    }

    /// A password that is given only to its origins.
    package struct Password: Sendable {
        fileprivate let credential: CredentialDefinition
        fileprivate let secret: String

        /// - Parameter origin: such as `https://example.org`, or a URL there.
        package func isBound(to origin: String) -> Bool { credential.targets.contains(JobCredentials.normal(origin)) }

        /// - Throws: `credential.not-allowed`.
        package func secret(for origin: String) throws(JobFailure) -> String {
            try JobCredentials.require(target: JobCredentials.normal(origin), credential)
            return secret
        }
    }

    // MARK: Programs

    /// The environment variables of a command.
    ///
    /// - Parameter taken: the names of the job's other variables.
    package func variables(_ names: [String]?, for command: String, beside taken: [String]) async throws
        -> [String: String]
    {
        var variables: [String: String] = [:]
        for credential in try (names ?? []).map(store.credential) {
            try Self.require([.variable], credential, "a program")
            try Self.require(target: command, credential)
            guard case .variable(let name) = credential.form else { continue }
            if taken.contains(name) || variables[name] != nil {
                throw Self.refusal(credential, "sets the variable \(name), which the job has already; remove one")
            }
            variables[name] = use(try await store.secret(of: credential))
        }
        return variables
    }

    // MARK: Checks and headers

    private func header(of credential: CredentialDefinition) async throws -> (name: String, value: String) {
        let secret = try await store.secret(of: credential)
        switch credential.form {
        case .header(let name, let before, let after): return (name, before + use(secret) + after)
        case .basic(let user):
            return ("Authorization", "Basic " + use(Data("\(user):\(use(secret))".utf8).base64EncodedString()))
        case .oauth2(let client):
            let token = try await store.token(of: client, secret: secret)
            let sent = Token(client: client, value: token.value, isNew: token.isNew, origins: credential.targets)
            state.withLock { $0.tokens.append(sent) }
            return ("Authorization", "Bearer " + use(token.value))
        case .field, .password, .webhook, .variable: preconditionFailure("'\(credential.name)' is not one header")
        }
    }

    private func use(_ secret: String) -> String {
        state.withLock { $0.used.insert(secret) }
        return secret
    }

    private static func checkHeaders(of credentials: [CredentialDefinition], beside others: [String]) throws(JobFailure)
    {
        // Some servers treat the names X-Key and X_Key as one, and join their values.
        func normal(_ name: String) -> String { name.lowercased().replacing("_", with: "-") }
        var taken = Set(others.map(normal))
        for credential in credentials {
            for name in credential.headerNames where !taken.insert(normal(name)).inserted {
                throw refusal(credential, "sets the header \(name), which the job has already; remove one")
            }
        }
    }

    private static func require(
        _ kinds: [CredentialDefinition.Kind], _ credential: CredentialDefinition, _ user: String
    ) throws(JobFailure) {
        if kinds.contains(credential.kind) { return }
        let names = kinds.map(\.rawValue).joined(separator: ", ")
        throw refusal(credential, "has the kind \(credential.kind), but \(user) takes only these kinds: \(names)")
    }

    private static func require(target: String, _ credential: CredentialDefinition) throws(JobFailure) {
        if credential.targets.contains(target) { return }
        if case .field(let field) = credential.form { throw refusal(credential, "goes only to \(field.url.text)") }
        let member = credential.kind == .variable ? "commands" : "hosts"
        throw refusal(credential, "is not bound to \(target); to allow it, add that to the entry's '\(member)'")
    }

    private static func refusal(_ credential: CredentialDefinition, _ problem: String) -> JobFailure {
        JobFailure(
            .permanent, code: "credential.not-allowed", message: "the credential '\(credential.name)' \(problem)")
    }

    /// The origin of a URL, as the setting has it. A text that is not valid stays as it is, and so matches no entry.
    private static func normal(_ url: String) -> String { (try? CurlURL(url).origin) ?? url }
}

extension CredentialDefinition {
    /// The headers that it adds to a request.
    fileprivate var headerNames: [String] {
        switch form {
        case .header(let name, _, _): [name]
        case .basic, .oauth2: ["Authorization"]
        case .webhook: WebhookSignature.headerNames
        case .field, .password, .variable: []
        }
    }
}

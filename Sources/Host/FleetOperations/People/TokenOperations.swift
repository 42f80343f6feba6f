import FleetHost
import FleetModel
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import PostgresClient
import SchedulesCapability

// Nobody gets more through these operations than they have: no other grant, no longer life, no higher limit, no other identity.
// Nor do they keep more: a token cannot be removed, or lose a right, while a token that it owns has that right. The old secrets and
// unused codes that it can know end at that moment.
//
// The client makes each secret and sends it. So no stored answer contains one, and a repeat after a lost answer has the same secret.

package struct ListTokens: FleetOperation {
    package struct Answer: Codable, Sendable { package let tokens: [Token] }

    package struct Token: Codable, Sendable {
        package let name, principal, createdAt: String
        package let grants: [String]
        package let expiresAt: String?
        package let ratePerSecond, quotaPerDay, requestsToday: Int64?
    }

    package static let endpoint = Endpoint(
        .get, "/v1/tokens", needs: .grant(.operate), .admin, "List the tokens, without their secrets.")

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let tokens = try await context.store.tokens().map { token in
            Token(
                name: token.name, principal: token.principal, createdAt: token.createdAt.iso8601,
                grants: token.grants.map(\.description), expiresAt: token.expiresAt?.iso8601, ratePerSecond: token.rate,
                quotaPerDay: token.quota, requestsToday: token.quota == nil ? nil : token.requestsToday)
        }
        return Answer(tokens: tokens)
    }
}

/// Adds a token if it has a secret, and otherwise changes one.
package struct SetToken: ChangingOperation {
    private static let lifetimes = 0...Int(Duration.ofOptions.upperBound.milliseconds)
    private static let limits = 0...1_000_000_000
    package static let endpoint = Endpoint(
        .post, "/v1/tokens/{name}", needs: .grant(.operate), .admin,
        "Add a token with `secret`, or change one. A new token cannot have more than yours. A change needs `*` without limits.",
        members: [
            "secret": .secret, "role": .cases(of: TokenRole.self), "grants": "With `role`, they replace all grants.",
            "add_grants": "The token gets these in addition.",
            "lifetime_ms": .integer("From now; 0 for no end.", in: lifetimes),
            "rate": .integer("Requests a second; 0 for no limit. A new token gets yours.", in: limits),
            "quota": .integer("Requests a day; 0 for no limit. A new token gets yours.", in: limits),
        ], errors: [404, 409])
    let name: String
    let secret, role: String?
    let grants: [String]?
    package var addGrants: [String]?
    let lifetimeMs, rate, quota: Int64?

    package init(_ name: String, secret: String?, role: String?, grants: [String], limits: TokenLimits) {
        (self.name, self.secret, self.role, self.grants) = (name, secret, role, grants.isEmpty ? nil : grants)
        (lifetimeMs, rate, quota) = (limits.lifetime?.milliseconds, limits.rate, limits.quota)
    }

    package var change: Change { Change(secret == nil ? "set token" : "add token", on: name) }

    package func check(in context: OperationContext) async throws {
        if let flaw = StoredToken.flaw(inName: name) { throw Problem(.unprocessableContent, flaw) }
        guard Self.lifetimes.contains(Int(lifetimeMs ?? 0)),
            [rate, quota].allSatisfy({ Self.limits.contains(Int($0 ?? 0)) })
        else {
            throw Problem(
                .unprocessableContent, "a lifetime can be up to 10 years, a rate and a quota up to 1000000000")
        }
        if let secret { try checkSecret(secret) } else { try await context.requireAdmin() }
        for grant in try await newGrants(context) ?? [] {
            guard context.has(grant) else {
                throw Problem(.forbidden, "you cannot give the grant \(grant), because you do not have it")
            }
            try await context.settings.features.grants.check(grant, in: context.store)
        }
        guard let own = try await context.ownToken() else { return }
        for (what, wanted, most) in [("rate", rate, own.rate), ("quota", quota, own.quota)] {
            guard let wanted, let most, wanted == 0 || wanted > most else { continue }
            throw Problem(.forbidden, "the \(what) of the new token can be at most yours, which is \(most)")
        }
        guard let end = own.expiresAt else { return }
        let left = try await end.microsecondsSinceUnixEpoch - context.store.now().microsecondsSinceUnixEpoch
        if let lifetimeMs, lifetimeMs > 0, lifetimeMs * 1_000 <= left { return }
        throw Problem(.forbidden, "the new token must expire before yours, at \(end.iso8601); give it a shorter life")
    }

    /// Nil if the grants stay.
    private func newGrants(_ context: OperationContext) async throws -> [Grant]? {
        var texts = grants
        if secret == nil, role == nil, grants == nil {
            guard addGrants != nil else { return nil }
            texts = try await context.token(name).grants.map(\.description)
        }
        for added in addGrants ?? [] where texts?.contains(added) != true { texts = (texts ?? []) + [added] }
        let known = role.flatMap { TokenRole(rawValue: $0) }
        guard known != nil || role == nil && texts?.isEmpty == false else {
            throw Problem(.unprocessableContent, "give a grant, or one of the roles viewer, operator and admin")
        }
        do {
            return try context.settings.features.checkedGrants(
                of: known, and: (texts ?? []).map { try Grant(parsing: $0) })
        } catch let error as InvalidGrant {
            throw Problem(.unprocessableContent, error.description)
        }
    }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        try await context.store.lockTokens()
        let (grants, own) = (try await newGrants(context), try await context.ownToken())
        let limits = TokenLimits(
            lifetime: lifetimeMs.map { .milliseconds($0) }, rate: rate ?? own?.rate, quota: quota ?? own?.quota)
        let rights =
            grants.map { ", with the grants \($0.map(\.description).joined(separator: " ").prefix(200))" } ?? ""
        guard let secret else {
            let before = try await context.token(name)
            try await context.store.setToken(name, grants: grants, limits: limits)
            let count = try await withdrawLostRights(of: before, context)
            return ChangeSummary("The token was changed\(rights).\(endedSecrets(count))")
        }
        let owners = try await context.knowersOfNewSecrets()
        let added = try await context.store.addToken(
            name, secret: secret, grants: grants ?? [], limits: limits, owners: owners)
        if added != nil {
            return ChangeSummary("The token was added\(rights).")
        }
        throw Problem(
            .conflict,
            "there is already a token '\(name)'; choose another name. To change it, see: gaia token set --help")
    }

    /// Makes sure that the token's holder cannot keep a lost grant or lifetime through other tokens. Call it after the change: if a token
    /// that it owns still has the lost right, this throws, and the change is rolled back. Rights that the owner never had are ignored.
    ///
    /// - Returns: how many old secrets and unused codes it has ended.
    private func withdrawLostRights(of before: StoredToken, _ context: OperationContext) async throws -> Int {
        let (after, kinds) = (try await context.token(name), context.settings.features.grants)
        func has(_ token: StoredToken, _ grant: Grant) -> Bool {
            Caller(principal: token.principal, name: token.name, grants: token.grants, kinds: kinds).has(grant)
        }
        func end(_ token: StoredToken) -> Int64 { token.expiresAt?.microsecondsSinceUnixEpoch ?? .max }
        let left = try await context.tokens(ownedBy: after).filter { owned in
            owned.grants.contains { has(before, $0) && !has(after, $0) }
                || end(owned) > end(after) && end(after) < end(before)
        }
        let schedules = try await context.store.schedules(ofSender: after.sender).filter {
            has(before, Grant("enqueue", $0.type)) && !has(after, Grant("enqueue", $0.type))
        }
        guard schedules.isEmpty else {
            throw Problem(
                .conflict, code: "token_owns",
                "nothing was changed, because \(listed("schedule", schedules.map(\.name))) would still send jobs that "
                    + "'\(name)' can no longer send; remove them first, or set them again with another token")
        }
        if left.isEmpty {
            guard end(after) < end(before) || before.grants.contains(where: { !has(after, $0) }) else { return 0 }
            return try await context.store.endSecrets(knownTo: [after.principal])
        }
        throw Problem(
            .conflict, code: "token_owns",
            "nothing was changed, because \(listed(left)) would keep what '\(name)' loses; "
                + "change or remove them first, or take them over with: gaia token rotate")
    }
}

package struct RotateToken: ChangingOperation {
    private static let keeps = 0...90 * 86_400_000
    package static let endpoint = Endpoint(
        .post, "/v1/tokens/{name}/rotate", needs: .grant(.operate), .admin,
        "Give a token a new secret. It needs `*` without limits.",
        members: ["secret": .secret, "keep_ms": .integer("How long the old secret stays valid.", in: keeps)],
        errors: [404, 409])
    let name, secret: String
    let keepMs: Int64

    package init(_ name: String, secret: String, keeping: Duration) {
        (self.name, self.secret, keepMs) = (name, secret, keeping.milliseconds)
    }

    package var change: Change { Change("rotate token", on: name) }

    package func check(in context: OperationContext) async throws {
        try await context.requireAdmin()
        try checkSecret(secret)
        guard Self.keeps.contains(Int(keepMs)) else { throw Problem(.unprocessableContent, "keep it for 0 to 90 days") }
        _ = try await context.token(name)
    }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        try await context.store.lockTokens()
        let owners = try await context.knowersOfNewSecrets()
        try await context.store.rotateToken(name, secret: secret, keeping: .milliseconds(keepMs))
        try await context.store.setOwners(ofToken: name, to: owners)
        let end = keepMs == 0 ? "now" : "within \(Duration.milliseconds(keepMs).text)"
        return ChangeSummary("The token has a new secret. The old secret and its sign-ins end \(end).")
    }
}

package struct RemoveToken: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/tokens/{name}", needs: .grant(.operate), .admin,
        "Remove a token. Only an admin can remove an admin's token. If it owns tokens, schedules or data, the answer is 409 `token_owns`.",
        members: [
            "all":
                "Also remove the tokens and schedules that it owns, and delete the data that only these tokens can reach."
        ],
        errors: [404, 409])
    let name: String
    let all: Bool?

    package init(_ name: String, all: Bool = false) { (self.name, self.all) = (name, all ? true : nil) }

    package var change: Change { Change("remove token", on: name) }

    package func check(in context: OperationContext) async throws { try await context.requireRemovable(name) }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        let store = context.store
        try await store.lockTokens()
        let token = try await context.token(name)
        let owned = try await context.tokens(ownedBy: token)
        // A feature that is off can still have its tables.
        var features: [any Feature] = []
        for feature in context.settings.features.all {
            if !context.settings.features.isOn(feature.name), let schema = feature.schema,
                try await store.schemaStatus([schema]).needsMigration
            {
                continue
            }
            features.append(feature)
        }
        if all != true {
            var left = owned.isEmpty ? [] : [listed(owned)]
            // The schedules of its tokens are listed too, so that --all stops none by surprise.
            var schedules: [String] = []
            for each in [token] + owned { schedules += try await store.schedules(ofSender: each.sender).map(\.name) }
            if !schedules.isEmpty { left.append(listed("schedule", schedules)) }
            for feature in features { left += try await feature.holdings(of: token.principal, in: store) }
            guard left.isEmpty else {
                throw Problem(
                    .conflict, code: "token_owns",
                    "nothing was removed, because '\(name)' owns \(left.joined(separator: ", and ")). "
                        + "To keep one of its tokens, give that a new secret with 'gaia token rotate'. "
                        + "To keep a schedule, set it again with another token. "
                        + "To remove it with all that it owns: \(shell: "gaia token remove \(name) --all")")
            }
        }
        for each in owned { try await context.requireRemovable(each.name) }
        var removed = owned.isEmpty ? [] : [listed(owned)]
        for each in owned + [token] {
            let schedules = try await store.schedules(ofSender: each.sender).map(\.name)
            if !schedules.isEmpty { removed.append(listed("schedule", schedules)) }
            try await store.removeSchedules(ofSender: each.sender)
            for feature in features { try await feature.removeHoldings(of: each.principal, in: store) }
            try await store.removeToken(each.name)
        }
        let count = try await store.endSecrets(knownTo: (owned + [token]).map(\.principal))
        let others = removed.isEmpty ? "" : ", with \(removed.joined(separator: ", and "))"
        return ChangeSummary("The token was removed\(others).\(endedSecrets(count))")
    }
}

package struct RevokeUser: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/revocations", needs: .grant(.operate), .admin, "Refuse all JWTs that a user has got until now.",
        members: ["user": "The claim `sub`."])
    let user: String

    package init(_ user: String) { self.user = user }

    /// Activity must not keep the user's id.
    package var change: Change { Change("revoke JWTs", on: "a user") { $0.scope = nil } }

    package func check(in _: OperationContext) throws {
        if let flaw = JWT.flaw(inUser: user) { throw Problem(.unprocessableContent, flaw) }
    }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        try await context.store.revokeUser(user)
        return ChangeSummary("The user's JWTs were revoked.")
    }
}

// MARK: Devices

package struct ListDevices: FleetOperation {
    package struct Answer: Codable, Sendable { package let devices: [[String: String]] }

    package static let endpoint = Endpoint(
        .get, "/v1/tokens/{name}/devices", needs: .grant(.operate), .admin,
        "List the signed-in browsers and unused codes of a token.",
        notes: ["devices": "Each has `id`, `kind`, `created_at` and `expires_at`."], errors: [404])
    let name: String

    package init(of name: String) { self.name = name }

    package func run(in context: OperationContext) async throws -> Answer {
        let devices = try await context.store.devices(of: context.token(name).name)
        return Answer(
            devices: devices.map {
                ["id": $0.id, "kind": $0.kind, "created_at": $0.createdAt.iso8601, "expires_at": $0.expiresAt.iso8601]
            })
    }
}

package struct AddDevice: ChangingOperation {
    package struct Answer: Codable, Sendable {
        /// The setting `pages.url`.
        package let site: String?
    }

    private static let lifetimes = 1_000...7 * 86_400_000
    package static let endpoint = Endpoint(
        .post, "/v1/tokens/{name}/devices", needs: .grant(.operate), .admin,
        "Add a code that signs in one browser. It needs `*` without limits.",
        members: ["code": "12 random digits of Crockford's Base32.", "lifetime_ms": .integer(in: lifetimes)],
        notes: ["site": "The setting `pages.url`."], errors: [404, 409])
    let name, code: String
    let lifetimeMs: Int64

    package init(_ code: SignInCode, for name: String, lifetime: Duration = SignInCode.lifetime) {
        (self.name, self.code, lifetimeMs) = (name, code.text, lifetime.milliseconds)
    }

    package var change: Change { Change("add device", on: name) }

    package func check(in context: OperationContext) async throws {
        try await context.requireAdmin()
        _ = try await context.token(name)
    }

    package func run(in context: OperationContext) async throws -> Answer {
        guard let code = SignInCode(typed: code), Self.lifetimes.contains(Int(lifetimeMs)) else {
            throw Problem(.unprocessableContent, "a code must look like 7KQM-2XWD-9RTB, and last from 1 s to 7 days")
        }
        try await context.store.lockTokens()
        let (lifetime, knowers) = (Duration.milliseconds(lifetimeMs), try await context.knowersOfNewSecrets())
        guard try await context.store.addCode(code, for: name, lifetime: lifetime, knownTo: knowers) else {
            throw Problem(
                .conflict,
                "the token '\(name)' has expired; to extend it: \(shell: "gaia token set \(name) --expires 30d")")
        }
        return Answer(site: try context.settings.settings(PageSettings.self).url)
    }

    package func outcome(of _: Answer) -> String? {
        "The code signs in one browser, within \(Duration.milliseconds(lifetimeMs).text)."
    }
}

package struct RemoveDevice: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/tokens/{name}/devices", needs: .grant(.operate), .admin,
        "Sign a browser out, or withdraw an unused code.", members: ["device": "Its id. Without it, all are removed."],
        errors: [404])
    let name: String
    let device: String?

    package init(_ device: String?, of name: String) { (self.name, self.device) = (name, device) }

    package var change: Change { Change("remove device", on: name) }

    package func check(in context: OperationContext) async throws { try await context.requireRemovable(name) }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        guard try await context.store.removeDevice(device, of: name) || device == nil else {
            throw Problem(.notFound, "'\(name)' has no such device; to see all: gaia token device list")
        }
        return ChangeSummary(device == nil ? "All devices were removed." : "The device was removed.")
    }
}

extension OperationContext {
    fileprivate func token(_ name: String) async throws -> StoredToken {
        if StoredToken.flaw(inName: name) == nil, let token = try await store.tokens(named: name).first { return token }
        throw Problem(.notFound, "there is no token '\(name.prefix(100))'; to see all: gaia token list")
    }

    fileprivate func tokens(ownedBy owner: StoredToken) async throws -> [StoredToken] {
        try await store.tokens().filter { $0.owners.contains(owner.principal) }
    }

    /// The caller's token. Nil for a command with its own connections.
    fileprivate func ownToken() async throws -> StoredToken? {
        guard let caller else { return nil }
        if let own = try await store.tokens(named: caller.name).first, own.principal == caller.principal { return own }
        throw Problem(.forbidden, "only a token can manage tokens, and yours was removed")
    }

    /// The principals that can know a secret or a code that the caller sends: its own, and all that can act as the caller.
    fileprivate func knowersOfNewSecrets() async throws -> [String] {
        guard let caller, let own = try await ownToken() else { return [] }
        guard let former = try await store.formerOwners(of: caller) else {
            throw Problem(.forbidden, "your secret has just ended; use the token's new secret")
        }
        return Set(own.owners + former + [own.principal]).sorted()
    }

    /// Whoever has a new secret of a token can act as that token, and without the limits of their own.
    fileprivate func requireAdmin() async throws {
        guard let own = try await ownToken(), !own.isUnlimitedAdmin else { return }
        throw Problem(.forbidden, "only an admin token without an expiry, a rate and a quota can do this")
    }

    fileprivate func requireRemovable(_ name: String) async throws {
        guard try await token(name).grants.contains(.all), !has(.all) else { return }
        throw Problem(.forbidden, "only an admin can remove an admin's token or its devices")
    }
}

private func listed(_ tokens: [StoredToken]) -> String { listed("token", tokens.map(\.name)) }

private func listed(_ noun: String, _ names: [String]) -> String {
    let shown = names.prefix(50).map(\.defused).joined(separator: ", ")
    return
        "the \(noun)\(names.count == 1 ? "" : "s") \(shown)\(names.count > 50 ? " and \(names.count - 50) more" : "")"
}

private func endedSecrets(_ count: Int) -> String {
    count == 0 ? "" : " Its holder could know old secrets or unused codes of other tokens. These have ended (\(count))."
}

extension StoredToken {
    fileprivate var sender: String { Caller.producer(ofToken: principal) }

    fileprivate var isUnlimitedAdmin: Bool {
        grants.contains(.all) && expiresAt == nil && rate == nil && quota == nil
    }
}

private func checkSecret(_ secret: String) throws {
    if secret.wholeMatch(of: #/gaia_[0-9a-f]{64}/#.matchingSemantics(.unicodeScalar)) != nil { return }
    throw Problem(.unprocessableContent, "a secret must be gaia_ and 64 random hexadecimal digits in lower case")
}

extension JSONSchema {
    fileprivate static let secret = JSONSchema.string("`gaia_` and 256 random bits.", pattern: "^gaia_[0-9a-f]{64}$")
}

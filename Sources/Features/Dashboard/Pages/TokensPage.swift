import FleetHost
import FleetModel
import FleetPages
import FleetStore
import FleetWeb
import PostgresClient

/// Nobody gets more through these actions than they have: no other grant, no longer life, no higher limit, no other identity.
extension DashboardPages {
    private static let tokensMax = 25

    func tokensPage() async throws -> WebPage {
        // Each `gaia web` has all tokens in memory anyway.
        let found = try await store.tokens().filter { matches($0.name) && $0.name > self["after"] }
            .sorted { $0.name < $1.name }
        let (own, now) = try await (ownToken(), store.now().microsecondsSinceUnixEpoch)
        let shown = Array(found.prefix(Self.tokensMax))
        let table = HTML.table(
            ["Token", "Grants", "Limits", "#Created", "#Expires", ""], shown, empty: "No tokens found.", bytesMax: .max
        ) { token in
            let name = ["token": token.name]
            let isExpired = token.expiresAt.map { $0.microsecondsSinceUnixEpoch <= now } == true
            let rate: HTML? = token.rate.map { "<div>\(Int($0)) requests a second</div>" }
            let quota: HTML? = token.quota.map { "<div>\(Int(token.requestsToday)) of \(Int($0)) requests today</div>" }
            let expiry: HTML = token.expiresAt == nil ? "never" : .time(token.expiresAt?.iso8601)
            let rotate = canRotate(as: own) ? button("Rotate", "rotate token", name) : ""
            let devices: HTML = "<a class='button' href='\(address("/devices", ["name": token.name]))'>Devices</a>"
            let replace =
                canRotate(as: own) ? button("Replace", "rotate token", ["token": token.name, "now": "yes"]) : ""
            return [
                "<b>\(token.name, max: 100)</b>\(if: token.id == own?.id, " \(HTML.badge("you", .active))")",
                "\(token.grants.map(\.description).joined(separator: ", "), max: 400)",
                "\(rate ?? "")\(quota ?? "")", .time(token.createdAt.iso8601),
                "\(if: isExpired, "\(HTML.badge("expired", .warning)) ")\(expiry)",
                "\(devices)\(rotate)\(replace)\(if: canRemove(token), button("Remove", "remove token", name))",
            ]
        }
        let last = found.count > shown.count ? shown.last : nil
        let next = last.map { address("/tokens", ["name": self["name"], "after": $0.name]) }
        let userField: HTML = "<label>User, as in the claim sub<input name='user' required></label>"
        let revoke: HTML = "<div class='filters'>\(button("Revoke", "revoke JWTs", inputs: userField))</div>"
        return WebPage(
            title: "Tokens", menu: "/tokens", refresh: 5,
            content: """
                \(headingWithFilter("Tokens"))<section>\(table)\
                \(with: next, { "<footer><a class='button' rel='next' href='\($0)'>More</a></footer>" })</section>
                \(if: own != nil, tokenForm)\(HTML.section("Revoke the JWTs of a user", revoke))
                """)
    }

    func devicesPage() async throws -> WebPage {
        let token = try await namedToken("name")
        let devices = try await store.devices(of: token.name)
        let table = HTML.table(
            ["Device", "Kind", "#Since", "#Expires", ""], devices, empty: "No browser is signed in."
        ) { device in
            [
                "<code>\(device.id)</code>", "\(device.kind)", .time(device.createdAt.iso8601),
                .time(device.expiresAt.iso8601),
                canRemove(token) ? button("Remove", "remove device", ["token": token.name, "device": device.id]) : "",
            ]
        }
        let add: HTML =
            canRotate(as: try await ownToken())
            ? button("Create a sign-in code", "add device", ["token": token.name], isPrimary: true)
            : "<span class='hint'>An admin can create a sign-in code.</span>"
        return WebPage(
            title: "Devices", menu: "/tokens", refresh: 5,
            content: "<header><h1>Devices of \(token.name, max: 200)</h1>\(add)</header><section>\(table)</section>")
    }

    private var tokenForm: HTML {
        let kinds = dashboard.settings.features.grants
        let roles = TokenRole.allCases.filter { kinds.grants(of: $0).allSatisfy { user.has($0) } }.map(\.rawValue)
        let inputs: HTML = """
            <label>Name<input name='token' required></label>
            <label>Role<select name='role'><option value=''>none</option>\(HTML.options(roles))</select></label>
            <label>Further grants<input name='grants' placeholder='enqueue:mail read:mail'></label>
            <label>Valid for hours<input type='number' name='hours' min='1' placeholder='no end'></label>
            """
        return .section(
            "Add a token", aside: "It can have only grants that you have, and gets your rate and quota",
            "<div class='filters'>\(button("Add", "add token", isPrimary: true, inputs: inputs))</div>")
    }

    /// Nil for a JWT.
    private func ownToken() async throws -> StoredToken? {
        try await store.tokens(named: user.name).first { $0.principal == user.principal }
    }

    /// Whoever sees the new secret can act as that token.
    private func canRotate(as own: StoredToken?) -> Bool {
        guard let own else { return false }
        return user.has(.all) && own.expiresAt == nil && own.rate == nil && own.quota == nil
    }

    private func canRemove(_ token: StoredToken) -> Bool { user.has(.all) || !token.grants.contains(.all) }

    private func namedToken(_ field: String = "token") async throws -> StoredToken {
        if let token = try await store.tokens(named: self[field]).first { return token }
        throw PageError("There is no such token. It may have been removed.", status: 404)
    }

    // MARK: Actions

    func addToken() async throws -> Action {
        guard let own = try await ownToken() else {
            throw PageError("A JWT cannot create tokens, because they would outlive it.", status: 403)
        }
        let (name, secret) = (self["token"], AccessSecret.random())
        if let flaw = StoredToken.flaw(inName: name) { throw PageError(flaw) }
        let grants = try await newGrants()
        let hours: Int64? = try number("hours", 1...87_600)
        if let end = own.expiresAt {
            let left = try await end.microsecondsSinceUnixEpoch - store.now().microsecondsSinceUnixEpoch
            guard let hours, hours * 3_600_000_000 <= left else {
                throw PageError(
                    "The new token must expire before yours, at \(end.iso8601). Give fewer hours.", status: 403)
            }
        }
        let limits = TokenLimits(lifetime: hours.map { .seconds($0 * 3_600) }, rate: own.rate, quota: own.quota)
        var action = Action(target: name, question: nil) {
            guard try await store.addToken(name, secret: secret, grants: grants, limits: limits) != nil else {
                throw PageError("There is already a token with this name. Choose another name.", status: 409)
            }
            return "The token was added."
        }
        action.secret = secret
        return action
    }

    private func newGrants() async throws -> [Grant] {
        let (role, features) = (TokenRole(rawValue: self["role"]), dashboard.settings.features)
        let words = self["grants"].split(separator: " ").map { String($0) }
        guard role != nil || self["role"].isEmpty && !words.isEmpty else {
            throw PageError("Choose a role, or give a grant.")
        }
        do {
            let grants = try features.checkedGrants(of: role, and: words.map { try Grant(parsing: $0) })
            if let missing = grants.first(where: { !user.has($0) }) {
                throw PageError("You cannot give the grant \(missing), because you do not have it.", status: 403)
            }
            for grant in grants { try await features.grants.check(grant, in: store) }
            return grants
        } catch let error as InvalidGrant {
            throw Problem(.unprocessableContent, error.description)
        } catch {
            throw Problem(refusal: error) ?? error
        }
    }

    private func requireAdmin() async throws {
        guard canRotate(as: try await ownToken()) else {
            throw PageError("Only an admin token without an expiry, a rate and a quota can do this.", status: 403)
        }
    }

    func addDevice() async throws -> Action {
        try await requireAdmin()
        let (token, code) = (try await namedToken(), SignInCode())
        var action = Action(target: token.name, question: nil) {
            guard try await store.addCode(code, for: token.name) else {
                throw PageError("This token has expired, so nobody can sign in with it.", status: 409)
            }
            return "The code signs in one browser, within \(SignInCode.lifetime)."
        }
        action.secret = code.text
        if let site = settings.url ?? context.origin {
            action.picture = QRCode(code.link(at: site))?.picture ?? "<p class='hint'>\(QRCode.advice)</p>"
        }
        return action
    }

    func removeDevice() async throws -> Action {
        let token = try await namedToken()
        guard canRemove(token) else { throw PageError("Only an admin can remove an admin's device.", status: 403) }
        return Action(target: token.name, question: "Sign this device out?") {
            try await store.removeDevice(self["device"], of: token.name) ? "The device was removed." : nil
        }
    }

    func rotateToken() async throws -> Action {
        try await requireAdmin()
        let (token, secret, endsNow) = (try await namedToken(), AccessSecret.random(), self["now"] == "yes")
        let effect = "The old secret and its sign-ins end \(endsNow ? "now" : "within an hour")."
        var action = Action(target: token.name, question: "Give this token a new secret? \(effect)") {
            try await store.rotateToken(token.name, secret: secret, keeping: endsNow ? .zero : .seconds(3_600))
                ? "The token has a new secret. \(effect)" : nil
        }
        action.secret = secret
        return action
    }

    func removeToken() async throws -> Action {
        let token = try await namedToken()
        guard canRemove(token) else { throw PageError("Only an admin can remove an admin's token.", status: 403) }
        let effect = token.principal == user.principal ? "You are signed in with it." : "Its requests and sign-ins end."
        return Action(target: token.name, question: "Remove this token? \(effect)") {
            try await store.removeToken(token.name) ? "The token was removed." : nil
        }
    }

    func revokeUser() throws -> Action {
        if let flaw = JWT.flaw(inUser: self["user"]) { throw Problem(.unprocessableContent, flaw) }
        // Activity must not keep the user's id.
        return Action(target: "a user", question: "Refuse all JWTs that this user has got until now?") {
            try await store.revokeUser(self["user"])
            return "The user's JWTs were revoked."
        }
    }
}

import FleetStore
import FleetWeb
import PostgresClient

/// A change to the fleet whose form was checked.
package struct Action {
    let target: String
    let question, destination: String?
    let perform: () async throws -> String?
    /// Is shown once, in the answer to the form, if the action succeeds. It is in no address and no record.
    package var secret: String?
    /// Is shown with the secret.
    package var picture: HTML = ""

    /// - Parameters:
    ///   - question: what to ask first. Nil only if the action can be undone.
    ///   - destination: the page to open afterwards; nil for the page with the form.
    ///   - perform: returns what happened, in a sentence; nil if the target is no longer in a state that allows the action.
    package init(
        target: String, question: String?, destination: String? = nil, perform: @escaping () async throws -> String?
    ) {
        (self.target, self.question, self.destination, self.perform) = (target, question, destination, perform)
    }
}

extension PageContext {
    /// Checks the grant and the form, asks, records the action, and performs it. Every change to the fleet takes this path.
    func act() async throws -> PageResponse {
        try user.require(.operate)
        let verb = self["verb"]
        guard path == "/action", let prepare = site.parts.compactMap({ $0.actions[verb] }).first else {
            throw PageError("There is no such action. Reload the page.", status: 404)
        }
        let action = try await prepare(self)
        let back = site.ownPage(fields["back"])
        if let question = action.question, fields["confirmed"] == nil {
            return confirmation(verb, action.target, question, back: back).response(site, for: user)
        }
        // `gaia forget` finds a user by the principal.
        let id = try await store.beginAction(verb, on: action.target, by: user.user == nil ? user.name : user.principal)
        let outcome: String?
        do { outcome = try await action.perform() } catch {
            let isRefusal = error is PageError || (error as? Problem).map { $0.status.code < 500 } == true
            if isRefusal || DatabaseFault.isData(error) { try await store.endAction(id, outcome: "Refused.") }
            throw error
        }
        try await store.endAction(id, outcome: outcome ?? "Nothing was changed.")
        guard let outcome else {
            throw PageError(
                "Nothing was done, because \(action.target) has changed in the meantime. Reload the page.", status: 409)
        }
        let next = action.destination ?? back
        if let secret = action.secret {
            return reveal(secret, action, outcome, next: next).response(site, for: user)
        }
        return .redirect(to: "\(next)\(next.contains("?") ? "&" : "?")done=\(id)")
    }

    private func reveal(_ secret: String, _ action: Action, _ outcome: String, next: String) -> WebPage {
        WebPage(
            title: "Secret",
            content: """
                <div class='prompt'><h1>\(action.target, max: 500)</h1><p>\(outcome) Copy this now. It is not shown again.</p>
                <pre id='secret' tabindex='0'>\(secret)</pre>\(action.picture)
                <div class='controls'><a class='button' href='\(next)' data-close>Done</a></div></div>
                """)
    }

    /// The same form again, with the question. The script shows it in a dialog.
    private func confirmation(_ verb: String, _ target: String, _ question: String, back: String) -> WebPage {
        WebPage(
            title: "Confirm",
            content: """
                <form class='prompt' method='post' action='/action'>\(HTML.hidden(fields))\(HTML.hidden(["confirmed": "yes"]))
                <h1>\(target, max: 500)</h1><p>\(question)</p><div class='controls'>
                <a class='button' href='\(back)' data-close>Go back</a><button class='primary'>Yes, \(verb)</button></div></form>
                """)
    }
}

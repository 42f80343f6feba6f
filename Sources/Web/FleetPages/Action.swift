import FleetModel
import FleetStore
import FleetWeb
import PostgresClient

/// A change to the fleet whose form was checked.
package struct Action {
    /// The form gives its verb.
    package var change: Change
    /// Runs before the change is recorded.
    package var check: (inout Change) async throws -> Void = { _ in }
    /// What to say if it changes nothing. Without it, that is an error: the target has changed in the meantime.
    package var unchanged: String?
    var target: String { change.target }
    let question, destination: String?
    let perform: () async throws -> String?

    /// - Parameters:
    ///   - question: what to ask first. Nil only if the action can be undone.
    ///   - destination: the page to open afterwards; nil for the page with the form.
    ///   - perform: returns what happened, in a sentence; nil if the target is no longer in a state that allows the action.
    package init(
        target: String, question: String?, destination: String? = nil, perform: @escaping () async throws -> String?
    ) {
        (change, self.question, self.destination, self.perform) = (
            Change("", on: target), question, destination, perform
        )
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
        var action = try await prepare(self)
        if action.change.verb.isEmpty { action.change.scope = Change(verb, on: action.target).scope }
        action.change.verb = verb
        let back = site.ownPage(fields["back"])
        if let question = action.question, fields["confirmed"] == nil {
            return confirmation(verb, action.target, question, back: back).response(site, for: user)
        }
        let request = ChangeRequest(
            requestID ?? .untimed(), from: user.principal, actor: user.name,
            content: "\(fields.sorted { $0.key < $1.key })")
        let done = try await store.perform(
            action.change, for: request, check: action.check, problem: Self.refusal, outcome: \.outcome
        ) {
            Done(action: $0 ?? 0, outcome: try await action.perform() ?? action.unchanged)
        }
        guard done.outcome != nil else {
            throw PageError(
                "Nothing was done, because \(action.target) has changed in the meantime. Reload the page.", status: 409)
        }
        let next = action.destination ?? back
        return .redirect(to: "\(next)\(next.contains("?") ? "&" : "?")done=\(done.action)")
    }

    private struct Done: Codable, Sendable {
        let action: Int64
        let outcome: String?
    }

    private static func refusal(_ error: any Error) -> Problem? {
        if let error = error as? PageError { return Problem(Problem.status(error.status), error.text) }
        return DatabaseFault.isData(error) ? Problem(.unprocessableContent, "\(error)") : error as? Problem
    }

    /// The same form again, with the question. The script shows it in a dialog.
    private func confirmation(_ verb: String, _ target: String, _ question: String, back: String) -> WebPage {
        let lines: [String] = question.split(separator: "\n").map { String($0) }
        return WebPage(
            title: "Confirm",
            content: """
                <form class='prompt' method='post' action='/action'>\(HTML.hidden(fields))\(HTML.hidden(["confirmed": "yes"]))
                <h1>\(target, max: 500)</h1>\(for: lines, { "<p>\($0)</p>" })<div class='controls'>
                <a class='button' href='\(back)' data-close>Go back</a><button class='primary'>Yes, \(verb)</button></div></form>
                """)
    }
}

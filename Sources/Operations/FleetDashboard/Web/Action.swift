import FleetStore
import FleetWeb
import PostgresClient

/// What an operator can do. The raw values appear in the record of actions.
enum Verb: String {
    case enqueue, cancel, replay, resolve, drop, pause, resume, answer, drain
    case runNow = "run now"
    case replayGroup = "replay group"
    case stopReplay = "stop replay"
    case dropGroup = "drop group"
    case runSchedule = "run schedule"
    case pauseSchedule = "pause schedule"
    case resumeSchedule = "resume schedule"
    case removeSchedule = "remove schedule"
    case setLimit = "set limit"
    case openLimit = "open limit"
    case removeLimit = "remove limit"
    case releaseLock = "release lock"
}

/// A change to the fleet whose form was checked.
struct Action {
    let target: String
    /// What to ask first. Nil only if the action can be undone.
    let question: String?
    /// The page to open afterwards; nil for the page with the form.
    var destination: String?
    /// Returns what happened, in a sentence; nil if the target is no longer in a state that allows the action.
    let perform: () async throws -> String?
}

extension PageContext {
    /// Checks the role and the form, asks, records the action, and performs it. Every change to the fleet takes this path.
    func act() async throws -> PageResponse {
        guard isOperator else {
            throw PageError("Your role cannot change the fleet. Sign in as an operator.", status: 403)
        }
        guard route == .action, let verb = Verb(rawValue: self["verb"]) else {
            throw PageError("There is no such action. Reload the page.", status: 404)
        }
        let action = try await action(verb)
        let back = Dashboard.ownPage(fields["back"])
        if let question = action.question, fields["confirmed"] == nil {
            return confirmation(verb, action.target, question, back: back).response(for: user)
        }
        let id = try await store.beginAction(verb.rawValue, on: action.target, by: user.name)
        let outcome: String?
        do { outcome = try await action.perform() } catch  where error is PageError || DatabaseFault.isData(error) {
            try await store.endAction(id, outcome: "Refused.")
            throw error
        }
        try await store.endAction(id, outcome: outcome ?? "Nothing was changed.")
        guard outcome != nil else {
            throw PageError(
                "Nothing was done, because \(action.target) has changed in the meantime. Reload the page.", status: 409)
        }
        let next = action.destination ?? back
        return .redirect(to: "\(next)\(next.contains("?") ? "&" : "?")done=\(id)")
    }

    private func action(_ verb: Verb) async throws -> Action {
        switch verb {
        case .enqueue: try await enqueue()
        case .cancel: try cancel()
        case .runNow: try runNow()
        case .replay: try await replay()
        case .resolve: try resolve()
        case .drop: try drop()
        case .replayGroup: try replayGroup()
        case .stopReplay: stopReplay()
        case .dropGroup: try dropGroup()
        case .pause: try await pause()
        case .resume: resume()
        case .answer: answerSession()
        case .drain: drainSession()
        case .pauseSchedule, .resumeSchedule: pauseSchedule(verb == .pauseSchedule)
        case .runSchedule: try runSchedule()
        case .removeSchedule: removeSchedule()
        case .setLimit: try setLimit()
        case .openLimit: openLimit()
        case .removeLimit: removeLimit()
        case .releaseLock: releaseLock()
        }
    }

    /// The same form again, with the question. The script shows it in a dialog.
    private func confirmation(_ verb: Verb, _ target: String, _ question: String, back: String) -> WebPage {
        WebPage(
            title: "Confirm",
            content: """
                <form class='prompt' method='post' action='/action'>\(HTML.hidden(fields))\(HTML.hidden(["confirmed": "yes"]))
                <h1>\(target, max: 500)</h1><p>\(question)</p><div class='controls'>
                <a class='button' href='\(back)' data-close>Go back</a><button class='primary'>Yes, \(verb.rawValue)</button></div></form>
                """)
    }
}

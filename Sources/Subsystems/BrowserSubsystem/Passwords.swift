import DevTools
import FleetModel
import Outbound
import Synchronization

/// Lets a script sign in with a password that it cannot read.
///
/// ```
///  type: check the origin, the field and its form ──▶ find the button ──▶ fill the field
///  click or Enter ──▶ wait until the page has taken the password ──▶ empty each field that still has it ──▶ the next step
/// ```
///
/// While the password is in the page, a script could click "show password", edit it, or test it with a selector such as
/// `[value^=a]`. So the only step at that time is the one that sends the form, and its button is chosen before.
/// A server can put the password into a later page too, so from then on `Page.js` removes it before it matches any selector or text.
extension OpenPage {
    /// The longest wait for a page that keeps the password in its field. It can read the field late, for example after a captcha.
    private static let passwordWait = Duration.seconds(5)

    private struct PasswordField: Decodable {
        var isPassword: Bool
        /// The URLs to which its form can be sent.
        var actions: [String]
    }

    /// Checks that the password can go into this element.
    ///
    /// - Parameter button: the selector of the click that follows. It keeps the element that it has now.
    func prepare(_ password: JobCredentials.Password, for selector: String, button: String?, in frame: Frame)
        async throws
    {
        _ = try await secret(of: password, in: frame)
        _ = try await ready(selector, .input, in: frame)
        if let button { try await wait(for: button, .attached, in: frame) }
        let field = try await call(
            "preparePassword", [.string(selector), button.map { .string($0) } ?? .null], in: frame,
            as: PasswordField.self)
        guard field.isPassword else {
            throw JobFailure(
                .permanent, code: "credential.not-allowed",
                message: "'\(selector.prefix(80))' is no <input type=password>, and a password goes nowhere else")
        }
        for origin in field.actions.compactMap(PageURL.origin) { _ = try password.secret(for: origin) }
    }

    /// Fills the field of ``prepare(_:for:button:in:)`` at once. Typed key by key, a part could land in a field that takes the focus.
    func fill(_ password: JobCredentials.Password, in frame: Frame) async throws {
        let (origin, secret) = try await secret(of: password, in: frame)
        let arguments: [JSONValue] = [.string(origin), .string(secret)]
        use.signIn?.begin(password)
        guard try await callOnce("fillPassword", arguments, in: frame, as: Bool.self) == true else {
            throw JobFailure(
                .transient, code: "browser.not-ready", message: "the password field changed before it was filled")
        }
    }

    /// Call it after the step that sends the form. It returns when the page has taken the password, or has had time to.
    func waitUntilPasswordIsTaken(in frame: Frame) async throws {
        let wait = min(Self.passwordWait, try deadline.remaining() / 2)
        _ = try await callOnce("waitForPassword", [.number(Double(wait.milliseconds))], in: frame, as: Bool.self)
    }

    /// Empties each field that has a typed password, and keeps doing so. Call it before each step but the one that sends the form.
    ///
    /// - Throws: `credential.on-page` if the page has a password elsewhere.
    func removePasswords() async throws {
        guard let signIn = use.signIn else { return }
        // The script of each frame starts again, and so gets the new password.
        if signIn.end() { forgetWorlds() }
        let passwords = signIn.guarded
        var isComplete = passwords.isEmpty
        while !isComplete {
            isComplete = true
            for (frame, _) in try await frames()
            where passwords.contains(where: { $0.isBound(to: frame.securityOrigin) || $0.isBound(to: frame.url) }) {
                switch try await callOnce("becomesFreeOfPasswords", [], in: Frame(id: frame.id), as: Bool.self) {
                case nil: isComplete = false
                case true?: break
                case false?:
                    throw JobFailure(
                        .permanent, code: "credential.on-page",
                        message: "the site has put the password into its page, where further steps could read it")
                }
            }
        }
    }

    /// Gives the typed passwords to a new `Page.js`, if its document is of their origin.
    func guardPasswords(in world: String) async throws {
        guard let passwords = use.signIn?.guarded, !passwords.isEmpty else { return }
        let origins = try await invoke("origins", [], on: world, returnsValue: true).value?.decode([String].self) ?? []
        for password in passwords {
            guard let origin = origins.first(where: password.isBound) else { continue }
            _ = try await invoke(
                "guardPassword", [.string(try password.secret(for: origin))], on: world, returnsValue: true)
        }
    }

    /// The pages around a frame must be bound too, because each can change how the frame's form is sent.
    private func secret(of password: JobCredentials.Password, in frame: Frame) async throws -> (origin: String, String)
    {
        let found = try await frames().first { $0.frame.id == frame.id }
        for origin in found?.around ?? [] { _ = try password.secret(for: origin) }
        let origin = found?.frame.securityOrigin ?? "a frame of another site"
        return (origin, try password.secret(for: origin))
    }

    /// The page and its frames as the browser knows them, each with the origins of the pages around it.
    private func frames() async throws -> [(frame: FrameTree.Frame, around: [String])] {
        var nodes = [(node: try await send("Page.getFrameTree", [:], as: FrameTree.self).frameTree, around: [String]())]
        var frames: [(frame: FrameTree.Frame, around: [String])] = []
        while let (node, around) = nodes.popLast() {
            frames.append((node.frame, around))
            nodes += (node.childFrames ?? []).map { ($0, around + [node.frame.securityOrigin]) }
        }
        return frames
    }
}

/// The passwords that a script has typed so far.
final class SignIn: Sendable {
    private struct State {
        var typed: [JobCredentials.Password] = []
        /// Whether the last one is in its field, and the form is still to be sent.
        var isSending = false
        var refusal: JobFailure?
    }

    private let state = Mutex(State())

    func begin(_ password: JobCredentials.Password) {
        state.withLock { state in
            state.typed.append(password)
            state.isSending = true
        }
    }

    /// - Returns: whether a password was being sent.
    func end() -> Bool { state.withLock { exchange(&$0.isSending, with: false) } }

    /// Those that must not be in any page.
    var guarded: [JobCredentials.Password] { state.withLock { $0.typed.dropLast($0.isSending ? 1 : 0) } }

    /// Why a request was blocked.
    var refusal: JobFailure? { state.withLock { $0.refusal } }

    /// After the status 307 or 308, a browser sends a form again. It must not take a password to another origin that way.
    func allows(_ stopped: RequestStopped) -> Bool {
        guard stopped.redirectedRequestId != nil, !["GET", "HEAD"].contains(stopped.request.method) else { return true }
        return state.withLock { state in
            do throws(JobFailure) {
                for password in state.typed { _ = try password.secret(for: stopped.request.url) }
            } catch {
                state.refusal = JobFailure(.permanent, code: error.code, message: "after a redirect, \(error.message)")
                return false
            }
            return true
        }
    }
}

private struct FrameTree: DevToolsAnswer, Decodable {
    struct Node: Decodable, Sendable {
        var frame: Frame
        var childFrames: [Node]?
    }

    struct Frame: Decodable, Sendable {
        var id: String
        var url: String
        var securityOrigin: String
    }

    var frameTree: Node
}

extension ScriptParameters {
    /// Refuses a script that could read a password back.
    func validatePasswords() throws(InvalidParameters) {
        for (index, step) in steps.enumerated() {
            guard case .typePassword = step.action else { continue }
            if let other = steps.firstIndex(where: { $0.action.kind == .evaluate }) {
                throw InvalidParameters(
                    "'steps.\(other)' could read the password of 'steps.\(index)'; a script with a password cannot evaluate"
                )
            }
            let next = steps.dropFirst(index + 1).first
            switch next?.action {
            case .click(_, 1)? where next?.frame == step.frame, .press("Enter", nil)? where next?.frame == step.frame:
                break
            default:
                throw InvalidParameters(
                    "'steps.\(index)' types a password, so the next step must send the form: one click, or a press of "
                        + "Enter without a selector, in the same frame. Fill the other fields first")
            }
        }
    }
}

import DevTools
import FleetModel

/// Waits for elements of a page, and uses them like a person would.
extension OpenPage {
    struct Point: Decodable, Sendable {
        var x: Double
        var y: Double
    }

    /// The conditions that an element must meet before it is used.
    struct Need: Sendable {
        var isEnabled = true
        var isHit = true

        static let click = Need()
        static let input = Need(isHit: false)
        static let view = Need(isEnabled: false, isHit: false)
    }

    /// The result of a function that waits: a point, or why it timed out.
    private struct Readiness: Decodable {
        var x: Double?
        var y: Double?
        var why: String?
        var by: String?
    }

    /// Extra time for the page's answer to arrive after the page itself has timed out.
    private static let answerGrace = Duration.seconds(5)

    /// The frame in an `<iframe>`; the page itself if `selector` is nil.
    func frame(_ selector: String?) async throws -> Frame {
        guard let selector else { return top }
        try await wait(for: selector, .attached, in: top)
        guard let object = try await element(selector, in: top),
            let id = try await send("DOM.describeNode", ["objectId": object], as: DescribedNode.self).node.frameId
        else {
            throw JobFailure(.permanent, code: "browser.no-frame", message: "'\(selector.prefix(80))' is not an iframe")
        }
        // A frame outside the viewport may not be loaded or drawn.
        _ = try await reveal(frame: selector)
        return Frame(id: id, selector: selector)
    }

    /// The box of an `<iframe>`, in CSS pixels from the page's upper left corner.
    struct FrameBox: Decodable, Sendable {
        var x: Double
        var y: Double
        var width: Double
        var height: Double
        var isInView: Bool
    }

    /// Scrolls an `<iframe>` into view.
    func reveal(frame selector: String) async throws -> FrameBox {
        try await call("revealFrame", [.string(selector)], in: top, as: FrameBox.self)
    }

    /// Waits until an element has the given state.
    func wait(for selector: String, _ state: ScriptStep.ElementState, in frame: Frame) async throws {
        let answer = try await waiting("state", [.string(selector), .string(state.rawValue)], in: frame)
        if let why = answer.why { throw failure(selector, why, answer.by) }
    }

    func wait(for condition: ScriptStep.Wait, in frame: Frame) async throws {
        switch condition {
        case .selector(let selector, let state): try await wait(for: selector, state, in: frame)
        case .text(let text):
            let answer = try await waiting("shows", [.string(text)], in: frame)
            if answer.why != nil { throw deadline.timeout("the page does not show '\(text.prefix(80))'") }
        case .milliseconds(let milliseconds):
            try await watch.wait(
                until: deadline, for: "the step waits for \(milliseconds) ms",
                PageWatch.pause(until: .now + .milliseconds(milliseconds)))
        }
    }

    /// Scrolls an element into view, and waits until it can be used.
    ///
    /// - Returns: for ``Need/click``, the point to click in the page's viewport.
    func ready(_ selector: String, _ need: Need, in frame: Frame) async throws -> Point {
        let flags = JSONValue.object(["enabled": .bool(need.isEnabled), "hit": .bool(need.isHit)])
        var outside: Readiness?
        for attempt in 0... {
            let answer = try await waiting("ready", [.string(selector), flags], in: frame)
            guard let x = answer.x, let y = answer.y else {
                outside = answer.why == "moving" ? outside ?? answer : answer
                break
            }
            guard let iframe = frame.selector, need.isHit else { return Point(x: x, y: y) }
            // The page around a frame can move, scale or cover it.
            let patient = until(deadline.extended(by: Self.answerGrace))
            let through = try await patient.call(
                "throughFrame", [.string(iframe), .number(x), .number(y)], in: top, as: Readiness.self)
            if let x = through.x, let y = through.y { return Point(x: x, y: y) }
            outside = through
            if through.why != "moving" {
                _ = try await patient.call(
                    "scrollAgain", [.string(selector), .number(Double(attempt))], in: frame, as: Bool.self)
            }
            if deadline.instant - .now < .milliseconds(50) { break }
        }
        throw failure(selector, outside?.why ?? "missing", outside?.by)
    }

    /// Calls a function that waits in the page until the deadline, even if the document changes.
    private func waiting(
        _ function: String, _ arguments: [JSONValue], in frame: Frame
    ) async throws -> Readiness {
        while true {
            // Wait in short calls. If a new document ends a call, the next one continues with the time that is left.
            let piece = min(try deadline.remaining(), .seconds(5))
            let answer = try await until(deadline.extended(by: Self.answerGrace)).call(
                function, arguments + [.number(Double(piece.milliseconds))], in: frame, as: Readiness.self)
            // With less time than this, another call would time out without a reason.
            if answer.why == nil || deadline.instant - .now < .milliseconds(50) { return answer }
        }
    }

    private func failure(_ selector: String, _ why: String, _ by: String?) -> JobFailure {
        let name = "'\(selector.prefix(120))'"
        let words =
            switch why {
            case "missing": "there is no element \(name)"
            case "hidden": "\(name) is not visible"
            case "visible": "\(name) is still visible"
            case "disabled": "\(name) is disabled"
            case "moving": "\(name) does not stop moving"
            case "outside": "\(name) cannot be scrolled into view"
            case "covered": "\(name) is covered by \(by ?? "something")"
            default: "\(name): \(why)"
            }
        return JobFailure(
            .transient, code: why == "missing" ? "browser.no-element" : "browser.not-ready",
            message: "\(words); waited \(deadline.limit)")
    }

    // MARK: Mouse and keyboard

    /// Clicks an element, and never another one. If the page moves, covers or replaces the element before the mouse button is
    /// released, the click is suppressed, and repeated when the element is ready again. The page gets only one press.
    ///
    /// - Parameters:
    ///   - point: the position from ``ready(_:_:in:)``.
    ///   - count: 2 for a double click.
    func click(_ selector: String, at point: Point, count: Int = 1, in frame: Frame) async throws {
        var (point, attempts, isPressed) = (point, 0, false)
        do {
            while true {
                let click = try await attemptClick(selector, at: point, isPressed: isPressed, in: frame)
                if click.verdict == .arrived { break }
                if let field = click.emptied { throw BrowserFailure.emptied(field) }
                guard click.verdict != .lost else {
                    throw JobFailure(
                        .permanent, code: "browser.not-clicked",
                        message:
                            "the click has not reached '\(selector.prefix(80))'; if the page hides it when a field "
                            + "loses the focus, choose it with the step press")
                }
                attempts += 1
                isPressed = isPressed || click.verdict == .interrupted
                point = try await ready(selector, .click, in: frame)
            }
        } catch  where attempts > 0 && deadline.isOver {
            throw attempts == 1 && error is JobFailure ? error : failure(selector, "moving", nil)
        }
        for number in 1..<count {
            try await mouse(.mousePressed, at: point, count: number + 1)
            try await mouse(.mouseReleased, at: point, count: number + 1)
        }
    }

    /// The result of `endGuard` in `Clicks.js`.
    private struct Click: Decodable {
        enum Verdict: String, Decodable { case arrived, missed, interrupted, lost, emptied }

        var verdict: Verdict
        var emptied: String?
    }

    /// Moves the mouse, presses and releases.
    private func attemptClick(_ selector: String, at point: Point, isPressed: Bool, in frame: Frame) async throws
        -> Click
    {
        if let iframe = frame.selector { _ = try await call("guardFrame", [.string(iframe)], in: top, as: Bool.self) }
        _ = try await call("guard", [.string(selector), .bool(isPressed)], in: frame, as: Bool.self)
        try await mouse(.mouseMoved, at: point, count: 0)
        try await mouse(.mousePressed, at: point, count: 1)
        try await mouse(.mouseReleased, at: point, count: 1)
        // If the document is gone, the click has opened another one.
        let click = try await callOnce("endGuard", [], in: frame, as: Click.self) ?? Click(verdict: .arrived)
        guard frame.selector != nil, try await callOnce("endFrameGuard", [], in: top, as: Bool.self) == true else {
            return click
        }
        return Click(verdict: .missed)
    }

    private enum MouseEvent: String { case mouseMoved, mousePressed, mouseReleased }

    /// - Parameter point: in CSS pixels, from the viewport's upper left corner.
    private func mouse(_ event: MouseEvent, at point: Point, count: Int) async throws {
        let button = event == .mouseMoved ? "none" : "left"
        try await send(
            "Input.dispatchMouseEvent",
            ["type": event.rawValue, "x": point.x, "y": point.y, "button": button, "clickCount": count])
    }

    func press(_ stroke: KeyStroke) async throws {
        try await key(
            stroke.text == nil ? "rawKeyDown" : "keyDown", stroke, text: stroke.text, commands: stroke.commands)
        try await key("keyUp", stroke, text: nil, commands: nil)
    }

    private func key(_ event: String, _ stroke: KeyStroke, text: String?, commands: [String]?) async throws {
        let parameters: DevToolsParameters = [
            "type": event, "modifiers": stroke.modifiers.rawValue, "text": text, "key": stroke.key, "code": stroke.code,
            "windowsVirtualKeyCode": stroke.number, "commands": commands,
        ]
        try await send("Input.dispatchKeyEvent", parameters)
    }

    func focus(_ selector: String, in frame: Frame) async throws {
        let isFocused = try await call("focus", [.string(selector)], in: frame, as: Bool.self, isRepeatable: false)
        guard isFocused else {
            throw JobFailure(
                .permanent, code: "browser.no-focus", message: "'\(selector.prefix(80))' cannot be focused")
        }
    }

    /// Keys go to the frame that has the focus. A frame that gets it only now has no field that would take a character.
    func focus(_ frame: Frame, for stroke: KeyStroke) async throws {
        guard let iframe = frame.selector else { return }
        let hadFocus = try await call("focusFrame", [.string(iframe)], in: top, as: Bool.self)
        guard !hadFocus, stroke.text != nil else { return }
        throw JobFailure(
            .permanent, code: "browser.no-focus",
            message: "nothing in '\(iframe.prefix(80))' has the focus; add a 'selector', or click in the frame first")
    }
}

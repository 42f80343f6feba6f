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
        let frame = Frame(id: id, selector: selector)
        // Scroll the frame into view, because elements outside the viewport cannot be clicked.
        _ = try await origin(of: frame, scrolls: true)
        return frame
    }

    /// The current position of a frame's content in the page's viewport.
    private func origin(of frame: Frame, scrolls: Bool) async throws -> Point {
        guard let selector = frame.selector else { return Point(x: 0, y: 0) }
        return try await call(
            "frameOffset", [.string(selector), .object(["scrolls": .bool(scrolls)])], in: top, as: Point.self)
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

    /// Scrolls an element into view, waits until it can be used, and returns its middle.
    func ready(_ selector: String, _ need: Need, in frame: Frame) async throws -> Point {
        let flags = JSONValue.object(["enabled": .bool(need.isEnabled), "hit": .bool(need.isHit)])
        let answer = try await waiting("ready", [.string(selector), flags], in: frame)
        guard let x = answer.x, let y = answer.y else {
            throw failure(selector, answer.why ?? "missing", answer.by)
        }
        // Get this last, because scrolling the element into view may have moved its frame.
        let origin = try await origin(of: frame, scrolls: false)
        return Point(x: origin.x + x, y: origin.y + y)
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
            case "covered": "\(name) is covered by \(by ?? "something")"
            default: "\(name): \(why)"
            }
        return JobFailure(
            .transient, code: why == "missing" ? "browser.no-element" : "browser.not-ready",
            message: "\(words); waited \(deadline.limit)")
    }

    // MARK: Mouse and keyboard

    /// Clicks an element, and never another one. If the page moves something else there before the click, the click is
    /// suppressed, and repeated when the element is ready again.
    ///
    /// - Parameters:
    ///   - point: the position from ``ready(_:_:in:_:)``.
    ///   - count: 2 for a double click.
    func click(_ selector: String, at point: Point, count: Int = 1, in frame: Frame) async throws {
        var point = point
        var misses = 0
        do {
            while try await press(selector, at: point, in: frame) == .missed {
                misses += 1
                _ = try await call("endGuard", [], in: frame, as: Bool.self)
                point = try await ready(selector, .click, in: frame)
            }
        } catch  where misses > 0 && deadline.isOver {
            throw failure(selector, "moving", nil)
        }
        for number in 1..<count {
            try await mouse(.mousePressed, at: point, count: number + 1)
            try await mouse(.mouseReleased, at: point, count: number + 1)
        }
    }

    private enum Press { case arrived, missed }

    /// Moves the mouse, presses and releases.
    private func press(_ selector: String, at point: Point, in frame: Frame) async throws -> Press {
        _ = try await call("guard", [.string(selector)], in: frame, as: Bool.self)
        try await mouse(.mouseMoved, at: point, count: 0)
        try await mouse(.mousePressed, at: point, count: 1)
        // Check this before the release, which can open another page.
        let isMissed = try await call("isMissed", [], in: frame, as: Bool.self)
        try await mouse(.mouseReleased, at: point, count: 1)
        return isMissed ? .missed : .arrived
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

}

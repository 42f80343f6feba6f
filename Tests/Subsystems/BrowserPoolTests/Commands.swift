import DevTools

/// The answer to `Target.getTargets`.
struct Targets: DevToolsAnswer, Decodable { var targetInfos: [Target.Info] }

/// Presses or releases the left mouse button near the corner of the page.
func leftButton(_ event: String) -> DevToolsParameters {
    ["type": event, "x": 9, "y": 9, "button": "left", "clickCount": 1]
}

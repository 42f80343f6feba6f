import DevTools

extension Page {
    /// Crashes the page's process.
    struct Crash: DevToolsCommand {
        static let method = "Page.crash"
    }
}

extension Runtime {
    /// Stops the running script. This works even if the page is in an endless loop.
    struct TerminateExecution: DevToolsCommand {
        static let method = "Runtime.terminateExecution"
    }
}

extension Target {
    struct GetTargets: DevToolsCommand {
        static let method = "Target.getTargets"
        struct Answer: DevToolsAnswer, Decodable {
            var targetInfos: [Target.Info]
        }
    }
}

/// Presses or releases the left mouse button near the corner of the page.
struct LeftButton: DevToolsCommand {
    static let method = "Input.dispatchMouseEvent"
    var type: String
    var x = 9
    var y = 9
    var button = "left"
    var clickCount = 1
}

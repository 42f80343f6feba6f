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

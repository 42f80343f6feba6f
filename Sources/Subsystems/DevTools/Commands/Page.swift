/// Navigation and content of a page. Send these to a page's session.
package enum Page {
    package struct Enable: DevToolsCommand {
        package static let method = "Page.enable"
        package init() {}
    }

    /// Navigates to a URL with any scheme. For a tab of a pool use the tab's own `navigate`, which refuses local addresses.
    package struct Navigate: DevToolsCommand {
        package static let method = "Page.navigate"
        package struct Answer: DevToolsAnswer, Decodable {
            /// Nil if only the fragment changed.
            package var loaderId: String?
            /// An error such as `net::ERR_NAME_NOT_RESOLVED`. The browser then shows an error page.
            package var errorText: String?
        }
        package var url: String
        package init(url: String) { self.url = url }
    }

    package struct SetLifecycleEventsEnabled: DevToolsCommand {
        package static let method = "Page.setLifecycleEventsEnabled"
        let enabled = true
        package init() {}
    }

    package struct Frame: Decodable, Sendable {
        package var id: String
        package var loaderId: String
        /// The URL that failed, if an error page is shown.
        package var unreachableUrl: String?
    }

    /// Answers a dialog that a script has opened. Until then the page is blocked.
    package struct HandleJavaScriptDialog: DevToolsCommand {
        package static let method = "Page.handleJavaScriptDialog"
        package var accept: Bool
        package var promptText: String?
        package init(accept: Bool, promptText: String? = nil) {
            self.accept = accept
            self.promptText = promptText
        }
    }

    package struct LifecycleEvent: DevToolsEvent {
        package static let method = "Page.lifecycleEvent"
        package var frameId: String
        package var loaderId: String
        /// `init`, `commit`, `DOMContentLoaded`, `load`, `networkAlmostIdle`, `networkIdle` and others.
        package var name: String
    }

    package struct FrameNavigated: DevToolsEvent {
        package static let method = "Page.frameNavigated"
        package var frame: Frame
    }

    package struct JavaScriptDialogOpening: DevToolsEvent {
        package static let method = "Page.javascriptDialogOpening"
        package var message: String
        /// `alert`, `confirm`, `prompt` or `beforeunload`.
        package var type: String
        package var defaultPrompt: String?
    }
}

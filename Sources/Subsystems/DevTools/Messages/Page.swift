/// Answers and events about the navigation and the dialogs of a page.
package enum Page {
    /// The answer to `Page.navigate`.
    package struct Navigation: DevToolsAnswer, Decodable {
        /// Nil if only the fragment changed.
        package var loaderId: String?
        /// An error such as `net::ERR_NAME_NOT_RESOLVED`. The browser then shows an error page.
        package var errorText: String?
    }

    package struct Frame: Decodable, Sendable {
        package var id: String
        package var loaderId: String
        /// The URL that failed, if an error page is shown.
        package var unreachableUrl: String?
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

    /// A script has opened a dialog. The page is blocked until the dialog is answered.
    package struct JavaScriptDialogOpening: DevToolsEvent {
        package static let method = "Page.javascriptDialogOpening"
        package var message: String
        /// `alert`, `confirm`, `prompt` or `beforeunload`.
        package var type: String
        package var defaultPrompt: String?
    }
}

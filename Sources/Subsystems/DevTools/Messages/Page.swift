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

    package struct FrameAttached: DevToolsEvent {
        package static let method = "Page.frameAttached"
        package var frameId: String
    }

    /// A link, a form or a script is about to open a new tab.
    package struct WindowOpen: DevToolsEvent {
        package static let method = "Page.windowOpen"
        package var url: String
    }

    /// The page asks for files. Only sent after `Page.setInterceptFileChooserDialog`.
    package struct FileChooserOpened: DevToolsEvent {
        package static let method = "Page.fileChooserOpened"
        /// The `<input type=file>`; nil if a script has asked without one.
        package var backendNodeId: Int?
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

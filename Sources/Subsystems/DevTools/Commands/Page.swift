/// Navigation and content of a page. Send these to a page's session.
package enum Page {
    package struct Enable: DevToolsCommand {
        package static let method = "Page.enable"
        package typealias Answer = NoAnswer
        package init() {}
    }

    /// Navigates to a URL with any scheme. For a tab of a pool use the tab's own `navigate`, which refuses local addresses.
    package struct Navigate: DevToolsCommand {
        package static let method = "Page.navigate"
        package struct Answer: DevToolsAnswer, Decodable {
            package var frameId: String
            /// Nil if only the fragment changed.
            package var loaderId: String?
            /// An error such as `net::ERR_NAME_NOT_RESOLVED`. The browser then shows an error page.
            package var errorText: String?
        }
        package var url: String
        package var referrer: String?
        package init(url: String, referrer: String? = nil) {
            self.url = url
            self.referrer = referrer
        }
    }

    package struct StopLoading: DevToolsCommand {
        package static let method = "Page.stopLoading"
        package typealias Answer = NoAnswer
        package init() {}
    }

    package struct SetLifecycleEventsEnabled: DevToolsCommand {
        package static let method = "Page.setLifecycleEventsEnabled"
        package typealias Answer = NoAnswer
        package var enabled: Bool
        package init(enabled: Bool) { self.enabled = enabled }
    }

    package struct AddScriptToEvaluateOnNewDocument: DevToolsCommand {
        package static let method = "Page.addScriptToEvaluateOnNewDocument"
        package struct Answer: DevToolsAnswer, Decodable {
            package var identifier: String
        }
        package var source: String
        package init(source: String) { self.source = source }
    }

    package struct GetFrameTree: DevToolsCommand {
        package static let method = "Page.getFrameTree"
        package struct Answer: DevToolsAnswer, Decodable {
            package var frameTree: FrameTree
        }
        package init() {}
    }

    package struct FrameTree: Decodable, Sendable {
        package var frame: Frame
        package var childFrames: [FrameTree]?
    }

    package struct Frame: Decodable, Sendable {
        package var id: String
        /// Nil for the main frame.
        package var parentId: String?
        package var loaderId: String
        package var url: String
        package var mimeType: String
        /// The URL that failed, if an error page is shown.
        package var unreachableUrl: String?
    }

    /// In CSS pixels.
    package struct GetLayoutMetrics: DevToolsCommand {
        package static let method = "Page.getLayoutMetrics"
        package struct Answer: DevToolsAnswer, Decodable {
            package var cssLayoutViewport: Viewport
            package var cssContentSize: Rectangle
        }
        package struct Viewport: Decodable, Sendable {
            package var pageX: Int
            package var pageY: Int
            package var clientWidth: Int
            package var clientHeight: Int
        }
        package init() {}
    }

    package struct Rectangle: Codable, Sendable, Hashable {
        package var x: Double
        package var y: Double
        package var width: Double
        package var height: Double
        package init(x: Double, y: Double, width: Double, height: Double) {
            self.x = x
            self.y = y
            self.width = width
            self.height = height
        }
    }

    /// Answers a dialog that a script has opened. Until then the page is blocked.
    package struct HandleJavaScriptDialog: DevToolsCommand {
        package static let method = "Page.handleJavaScriptDialog"
        package typealias Answer = NoAnswer
        package var accept: Bool
        package var promptText: String?
        package init(accept: Bool, promptText: String? = nil) {
            self.accept = accept
            self.promptText = promptText
        }
    }

    /// Reports file choosers with ``FileChooserOpened`` instead of opening them.
    package struct SetInterceptFileChooserDialog: DevToolsCommand {
        package static let method = "Page.setInterceptFileChooserDialog"
        package typealias Answer = NoAnswer
        package var enabled: Bool
        package init(enabled: Bool) { self.enabled = enabled }
    }

    /// Crashes the page's process, for tests.
    package struct Crash: DevToolsCommand {
        package static let method = "Page.crash"
        package typealias Answer = NoAnswer
        package init() {}
    }

    package struct LoadEventFired: DevToolsEvent {
        package static let method = "Page.loadEventFired"
        package var timestamp: Double
    }

    package struct DOMContentEventFired: DevToolsEvent {
        package static let method = "Page.domContentEventFired"
        package var timestamp: Double
    }

    package struct LifecycleEvent: DevToolsEvent {
        package static let method = "Page.lifecycleEvent"
        package var frameId: String
        package var loaderId: String
        /// `init`, `commit`, `DOMContentLoaded`, `load`, `networkAlmostIdle`, `networkIdle` and others.
        package var name: String
        package var timestamp: Double
    }

    package struct FrameNavigated: DevToolsEvent {
        package static let method = "Page.frameNavigated"
        package var frame: Frame
    }

    package struct NavigatedWithinDocument: DevToolsEvent {
        package static let method = "Page.navigatedWithinDocument"
        package var frameId: String
        package var url: String
    }

    package struct JavaScriptDialogOpening: DevToolsEvent {
        package static let method = "Page.javascriptDialogOpening"
        package var url: String
        package var message: String
        /// `alert`, `confirm`, `prompt` or `beforeunload`.
        package var type: String
        package var defaultPrompt: String?
    }

    package struct FileChooserOpened: DevToolsEvent {
        package static let method = "Page.fileChooserOpened"
        package var frameId: String
        /// `selectSingle` or `selectMultiple`.
        package var mode: String
        package var backendNodeId: Int?
    }
}

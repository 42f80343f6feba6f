import DevTools

/// A script, link or form requested a navigation.
struct FrameRequestedNavigation: DevToolsEvent {
    static let method = "Page.frameRequestedNavigation"
    var frameId: String
    /// `currentTab`, or another target such as a new window or a download.
    var disposition: String
}

struct FrameStartedNavigating: DevToolsEvent {
    static let method = "Page.frameStartedNavigating"
    var frameId: String
    /// `sameDocument` and `historySameDocument` stay in the document. All others load a new one.
    var navigationType: String
}

struct FrameStoppedLoading: DevToolsEvent {
    static let method = "Page.frameStoppedLoading"
    var frameId: String
}

/// A new script context was created.
struct ExecutionContextCreated: DevToolsEvent {
    static let method = "Runtime.executionContextCreated"
    var context: Context

    struct Context: Decodable, Sendable {
        var id: Int
        var auxData: Details?
    }

    struct Details: Decodable, Sendable {
        /// Whether it is the context of the frame's own scripts.
        var isDefault: Bool?
        var frameId: String?
    }
}

/// The browser's own log messages about a page.
enum Log {
    struct EntryAdded: DevToolsEvent {
        static let method = "Log.entryAdded"
        var entry: Entry
        struct Entry: Decodable, Sendable {
            /// `verbose`, `info`, `warning` or `error`.
            var level: String
            var text: String
            var url: String?
        }
    }
}

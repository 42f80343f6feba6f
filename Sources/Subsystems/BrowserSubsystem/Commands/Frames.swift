import DevTools
import FleetModel

/// Creates an isolated world: a script context with the same document as the page, but its own globals.
struct CreateIsolatedWorld: DevToolsCommand {
    static let method = "Page.createIsolatedWorld"
    var frameId: String
    var worldName = PageScript.world

    struct Answer: DevToolsAnswer, Decodable { var executionContextId: Int }
}

/// Calls a function of the `Page.js` object.
struct CallPageScript: DevToolsCommand {
    typealias Answer = Runtime.Evaluation
    static let method = "Runtime.callFunctionOn"

    let functionDeclaration: String
    let objectId: String
    let arguments: [[String: JSONValue]]
    let returnByValue: Bool
    let awaitPromise = true

    init(_ function: String, of object: String, _ arguments: [JSONValue], returnByValue: Bool) {
        functionDeclaration = "function(...all) { return this.\(function)(...all) }"
        objectId = object
        self.arguments = arguments.map { ["value": $0] }
        self.returnByValue = returnByValue
    }
}

struct DescribeNode: DevToolsCommand {
    static let method = "DOM.describeNode"
    var objectId: String

    struct Answer: DevToolsAnswer, Decodable {
        var node: Node

        struct Node: Decodable {
            /// The frame in the element.
            var frameId: String?
        }
    }
}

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
    struct Enable: DevToolsCommand {
        static let method = "Log.enable"
    }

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

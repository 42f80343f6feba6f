import DevTools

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

    enum Argument: Encodable, Sendable {
        case text(String)
        case integer(Int)
        case texts([String])
        case flags([String: Bool])

        private enum Keys: CodingKey { case value }

        func encode(to encoder: any Encoder) throws {
            var container = encoder.container(keyedBy: Keys.self)
            switch self {
            case .text(let value): try container.encode(value, forKey: .value)
            case .integer(let value): try container.encode(value, forKey: .value)
            case .texts(let value): try container.encode(value, forKey: .value)
            case .flags(let value): try container.encode(value, forKey: .value)
            }
        }
    }

    let functionDeclaration: String
    let objectId: String
    let arguments: [Argument]
    let returnByValue: Bool
    let awaitPromise = true

    init(_ function: String, of object: String, _ arguments: [Argument], returnByValue: Bool) {
        functionDeclaration = "function(...all) { return this.\(function)(...all) }"
        objectId = object
        self.arguments = arguments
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

struct SetTouchEmulation: DevToolsCommand {
    static let method = "Emulation.setTouchEmulationEnabled"
    var enabled = true
}

/// Continues a request that was intercepted.
struct ContinueRequest: DevToolsCommand {
    static let method = "Fetch.continueRequest"
    var requestId: String
    /// All headers to send; unchanged when nil.
    var headers: [Header]?

    struct Header: Encodable, Sendable {
        var name: String
        var value: String
    }
}

struct RequestStopped: DevToolsEvent {
    static let method = "Fetch.requestPaused"
    var requestId: String
    var request: Request
    /// The request whose response redirected to this one.
    var redirectedRequestId: String?
    var frameId: String?
    /// Such as `Document` or `Image`.
    var resourceType: String?

    struct Request: Decodable, Sendable {
        var url: String
        var headers: [String: String]
        var method: String?

        /// - Parameter name: in lower case.
        func header(_ name: String) -> String? { headers.first { $0.key.lowercased() == name }?.value }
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

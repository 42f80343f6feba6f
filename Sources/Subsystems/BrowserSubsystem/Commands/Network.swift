import DevTools

/// A page's requests. Send these to a page's session.
enum Network {
    struct Enable: DevToolsCommand {
        static let method = "Network.enable"
        /// The browser need not keep response bodies for later commands.
        let maxTotalBufferSize = 0
        let maxResourceBufferSize = 0
    }

    struct SetCookies: DevToolsCommand {
        static let method = "Network.setCookies"
        struct Cookie: Encodable, Sendable {
            var name: String
            var value: String
            var url: String?
            var domain: String?
            var path: String?
            var secure: Bool?
            var httpOnly: Bool?
            /// `Strict`, `Lax` or `None`.
            var sameSite: String?
        }
        var cookies: [Cookie]
    }

    struct RequestWillBeSent: DevToolsEvent {
        static let method = "Network.requestWillBeSent"
        var requestId: String
        var type: String?
    }

    struct ResponseReceived: DevToolsEvent {
        static let method = "Network.responseReceived"
        var type: String
        var response: Response
        var frameId: String?
    }

    struct Response: Decodable, Sendable {
        var headers: [String: String]
    }

    struct LoadingFinished: DevToolsEvent {
        static let method = "Network.loadingFinished"
        var requestId: String
    }

    struct LoadingFailed: DevToolsEvent {
        static let method = "Network.loadingFailed"
        var requestId: String
    }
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

import DevTools

/// Events about a page's requests.
enum Network {
    struct RequestWillBeSent: DevToolsEvent {
        static let method = "Network.requestWillBeSent"
        var requestId: String
        var type: String?
        var request: Request?
    }

    struct Request: Decodable, Sendable {
        var method: String
        var url: String
        var headers: [String: String]
        var hasPostData: Bool?
    }

    struct ResponseReceived: DevToolsEvent {
        static let method = "Network.responseReceived"
        var requestId: String
        var loaderId: String
        var type: String
        var response: Response
        var frameId: String?
    }

    struct Response: Decodable, Sendable {
        var status: Int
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

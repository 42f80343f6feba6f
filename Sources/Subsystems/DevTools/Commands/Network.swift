/// A page's requests. Send these to a page's session.
package enum Network {
    package struct Enable: DevToolsCommand {
        package static let method = "Network.enable"
        /// The browser need not keep response bodies for later commands.
        let maxTotalBufferSize = 0
        let maxResourceBufferSize = 0
        package init() {}
    }

    package struct SetCookies: DevToolsCommand {
        package static let method = "Network.setCookies"
        package struct Cookie: Encodable, Sendable {
            package var name: String
            package var value: String
            package var url: String?
            package var domain: String?
            package var path: String?
            package var secure: Bool?
            package var httpOnly: Bool?
            /// `Strict`, `Lax` or `None`.
            package var sameSite: String?
            package init(name: String, value: String) {
                self.name = name
                self.value = value
            }
        }
        package var cookies: [Cookie]
        package init(cookies: [Cookie]) { self.cookies = cookies }
    }

    package struct RequestWillBeSent: DevToolsEvent {
        package static let method = "Network.requestWillBeSent"
        package var requestId: String
        package var type: String?
    }

    package struct ResponseReceived: DevToolsEvent {
        package static let method = "Network.responseReceived"
        package var type: String
        package var response: Response
        package var frameId: String?
    }

    package struct Response: Decodable, Sendable {
        package var headers: [String: String]
    }

    package struct LoadingFinished: DevToolsEvent {
        package static let method = "Network.loadingFinished"
        package var requestId: String
    }

    package struct LoadingFailed: DevToolsEvent {
        package static let method = "Network.loadingFailed"
        package var requestId: String
    }
}

/// Intercepts requests. Send these to a page's session.
package enum Fetch {
    package struct Enable: DevToolsCommand {
        package static let method = "Fetch.enable"
        struct Pattern: Encodable { var urlPattern: String }
        let patterns: [Pattern]
        /// - Parameter urls: patterns with `*` and `?`.
        package init(urls: [String]) { patterns = urls.map(Pattern.init) }
    }

    package struct FailRequest: DevToolsCommand {
        package static let method = "Fetch.failRequest"
        package var requestId: String
        let errorReason = "BlockedByClient"
        package init(requestId: String) { self.requestId = requestId }
    }

    package struct RequestPaused: DevToolsEvent {
        package static let method = "Fetch.requestPaused"
        package var requestId: String
    }
}

/// A page's requests. Send these to a page's session.
package enum Network {
    package struct Enable: DevToolsCommand {
        package static let method = "Network.enable"
        package typealias Answer = NoAnswer
        /// How many bytes of response bodies the browser keeps for later commands.
        package var maxTotalBufferSize: Int?
        package var maxResourceBufferSize: Int?
        package init(maxTotalBufferSize: Int? = nil, maxResourceBufferSize: Int? = nil) {
            self.maxTotalBufferSize = maxTotalBufferSize
            self.maxResourceBufferSize = maxResourceBufferSize
        }
    }

    package struct SetCookies: DevToolsCommand {
        package static let method = "Network.setCookies"
        package typealias Answer = NoAnswer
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
            /// Seconds since 1970; nil for a session cookie.
            package var expires: Double?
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
        package var loaderId: String
        package var request: Request
        package var type: String?
        package var frameId: String?
    }

    package struct Request: Decodable, Sendable {
        package var url: String
        package var method: String
    }

    package struct ResponseReceived: DevToolsEvent {
        package static let method = "Network.responseReceived"
        package var requestId: String
        package var loaderId: String
        package var type: String
        package var response: Response
        package var frameId: String?
    }

    package struct Response: Decodable, Sendable {
        package var url: String
        package var status: Int
        package var headers: [String: String]
    }

    package struct LoadingFinished: DevToolsEvent {
        package static let method = "Network.loadingFinished"
        package var requestId: String
    }

    package struct LoadingFailed: DevToolsEvent {
        package static let method = "Network.loadingFailed"
        package var requestId: String
        package var type: String
        /// Such as `net::ERR_SOCKS_CONNECTION_FAILED`.
        package var errorText: String
    }
}

/// Intercepts requests. Send these to a page's session.
package enum Fetch {
    package struct Enable: DevToolsCommand {
        package static let method = "Fetch.enable"
        package typealias Answer = NoAnswer
        package struct Pattern: Encodable, Sendable {
            /// A pattern with `*` and `?`.
            package var urlPattern: String
            package init(_ urlPattern: String) { self.urlPattern = urlPattern }
        }
        package var patterns: [Pattern]
        package init(patterns: [Pattern]) { self.patterns = patterns }
    }

    package struct FailRequest: DevToolsCommand {
        package static let method = "Fetch.failRequest"
        package typealias Answer = NoAnswer
        package var requestId: String
        /// Such as `BlockedByClient`.
        package var errorReason: String
        package init(requestId: String, errorReason: String) {
            self.requestId = requestId
            self.errorReason = errorReason
        }
    }

    package struct RequestPaused: DevToolsEvent {
        package static let method = "Fetch.requestPaused"
        package var requestId: String
        package var request: Network.Request
    }
}

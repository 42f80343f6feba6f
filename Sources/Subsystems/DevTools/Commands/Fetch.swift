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

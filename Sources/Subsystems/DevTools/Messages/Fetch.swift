/// Events about the intercepted requests of a page.
package enum Fetch {
    package struct RequestPaused: DevToolsEvent {
        package static let method = "Fetch.requestPaused"
        package var requestId: String
    }
}

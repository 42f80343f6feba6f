/// Events about the downloads of all tabs. Observe them at ``DevToolsConnection/browser``.
package enum Browser {
    package struct DownloadWillBegin: DevToolsEvent {
        package static let method = "Browser.downloadWillBegin"
        package var frameId: String
        package var guid: String
        package var suggestedFilename: String
    }

    package struct DownloadProgress: DevToolsEvent {
        package static let method = "Browser.downloadProgress"
        package var guid: String
        /// 0 if the server has not announced a size.
        package var totalBytes: Double
        package var receivedBytes: Double
        /// `inProgress`, `completed` or `canceled`.
        package var state: String
    }
}

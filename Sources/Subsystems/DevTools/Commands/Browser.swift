/// Commands for the browser as a whole. Send them to ``DevToolsConnection/browser``.
package enum Browser {
    package struct GetVersion: DevToolsCommand {
        package static let method = "Browser.getVersion"
        package struct Answer: DevToolsAnswer, Decodable {
            package var userAgent: String
        }
        package init() {}
    }

    /// Sets what happens to downloads of a browser context.
    package struct SetDownloadBehavior: DevToolsCommand {
        package static let method = "Browser.setDownloadBehavior"
        package enum Behavior: String, Encodable, Sendable {
            case deny
            /// Files get the download's id as their name, so a page cannot choose it.
            case allowAndName
        }
        package var behavior: Behavior
        package var browserContextId: String?
        package var downloadPath: String?
        let eventsEnabled = true

        package init(_ behavior: Behavior, browserContextId: String?, downloadPath: String? = nil) {
            self.behavior = behavior
            self.browserContextId = browserContextId
            self.downloadPath = downloadPath
        }
    }

    package struct CancelDownload: DevToolsCommand {
        package static let method = "Browser.cancelDownload"
        package var guid: String
        package var browserContextId: String?

        package init(_ guid: String, browserContextId: String?) {
            self.guid = guid
            self.browserContextId = browserContextId
        }
    }

    package struct DownloadWillBegin: DevToolsEvent {
        package static let method = "Browser.downloadWillBegin"
        package var frameId: String
        package var guid: String
        package var url: String
        package var suggestedFilename: String
    }

    package struct DownloadProgress: DevToolsEvent {
        package static let method = "Browser.downloadProgress"
        package var guid: String
        package var receivedBytes: Double
        /// `inProgress`, `completed` or `canceled`.
        package var state: String
    }
}

/// The browser's processes. Send these to ``DevToolsConnection/browser``.
package enum SystemInfo {
    package struct GetProcessInfo: DevToolsCommand {
        package static let method = "SystemInfo.getProcessInfo"
        package struct Answer: DevToolsAnswer, Decodable {
            package var processInfo: [Process]
        }
        package struct Process: Decodable, Sendable {
            /// `browser`, `renderer`, `GPU`, or the name of a service.
            package var type: String
            package var id: Int32
        }
        package init() {}
    }
}

/// Loads extensions. Send these to ``DevToolsConnection/browser``.
package enum Extensions {
    package struct LoadUnpacked: DevToolsCommand {
        package static let method = "Extensions.loadUnpacked"
        package var path: String
        /// It also works in separate browser contexts.
        let enableInIncognito = true
        package init(path: String) { self.path = path }
    }
}

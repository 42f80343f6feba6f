/// Pages, workers and browser contexts. Send these to ``DevToolsConnection/browser``.
package enum Target {
    /// Creates a browser context with its own cookies, storage, cache and permissions. They are kept in memory only, and deleted
    /// with the context.
    package struct CreateBrowserContext: DevToolsCommand {
        package static let method = "Target.createBrowserContext"
        package struct Answer: DevToolsAnswer, Decodable {
            package var browserContextId: String
        }
        package var disposeOnDetach: Bool
        /// As in the option `--proxy-server`.
        package var proxyServer: String?
        /// As in the option `--proxy-bypass-list`.
        package var proxyBypassList: String?
        package init(disposeOnDetach: Bool = true, proxyServer: String? = nil, proxyBypassList: String? = nil) {
            self.disposeOnDetach = disposeOnDetach
            self.proxyServer = proxyServer
            self.proxyBypassList = proxyBypassList
        }
    }

    /// Closes all pages of a context without running their unload handlers, and deletes its data.
    package struct DisposeBrowserContext: DevToolsCommand {
        package static let method = "Target.disposeBrowserContext"
        package typealias Answer = NoAnswer
        package var browserContextId: String
        package init(browserContextId: String) { self.browserContextId = browserContextId }
    }

    package struct CreateTarget: DevToolsCommand {
        package static let method = "Target.createTarget"
        package struct Answer: DevToolsAnswer, Decodable {
            package var targetId: String
        }
        package var url: String
        package var browserContextId: String?
        /// In CSS pixels.
        package var width: Int?
        package var height: Int?
        package init(url: String, browserContextId: String?, width: Int? = nil, height: Int? = nil) {
            self.url = url
            self.browserContextId = browserContextId
            self.width = width
            self.height = height
        }
    }

    package struct AttachToTarget: DevToolsCommand {
        package static let method = "Target.attachToTarget"
        package struct Answer: DevToolsAnswer, Decodable {
            package var sessionId: String
        }
        package var targetId: String
        package var flatten = true
        package init(targetId: String) { self.targetId = targetId }
    }

    package struct CloseTarget: DevToolsCommand {
        package static let method = "Target.closeTarget"
        package typealias Answer = NoAnswer
        package var targetId: String
        package init(targetId: String) { self.targetId = targetId }
    }

    /// Reports when targets appear, change and disappear.
    package struct SetDiscoverTargets: DevToolsCommand {
        package static let method = "Target.setDiscoverTargets"
        package typealias Answer = NoAnswer
        package var discover: Bool
        package init(discover: Bool) { self.discover = discover }
    }

    package struct GetTargets: DevToolsCommand {
        package static let method = "Target.getTargets"
        package struct Answer: DevToolsAnswer, Decodable {
            package var targetInfos: [Info]
        }
        package init() {}
    }

    package struct Info: Decodable, Sendable {
        package var targetId: String
        /// `page`, `iframe`, `worker`, `service_worker` and others.
        package var type: String
        package var url: String
        package var browserContextId: String?
    }

    package struct TargetCreated: DevToolsEvent {
        package static let method = "Target.targetCreated"
        package var targetInfo: Info
    }

    package struct TargetCrashed: DevToolsEvent {
        package static let method = "Target.targetCrashed"
        package var targetId: String
        package var status: String
    }

    package struct DetachedFromTarget: DevToolsEvent {
        package static let method = "Target.detachedFromTarget"
        package var sessionId: String
    }
}

/// Events about a page's process.
package enum Inspector {
    package struct TargetCrashed: DevToolsEvent {
        package static let method = "Inspector.targetCrashed"
    }
}

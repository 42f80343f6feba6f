/// Pages, workers and browser contexts. Send these to ``DevToolsConnection/browser``.
package enum Target {
    /// Creates a browser context with its own cookies, storage, cache and permissions. They are kept in memory only, and deleted
    /// with the context.
    package struct CreateBrowserContext: DevToolsCommand {
        package static let method = "Target.createBrowserContext"
        package struct Answer: DevToolsAnswer, Decodable {
            package var browserContextId: String
        }
        let disposeOnDetach = true
        /// As in the option `--proxy-server`.
        package var proxyServer: String
        /// As in the option `--proxy-bypass-list`: even connections to this machine use the proxy.
        let proxyBypassList = "<-loopback>"
        package init(proxyServer: String) { self.proxyServer = proxyServer }
    }

    /// Closes all pages of a context without running their unload handlers, and deletes its data.
    package struct DisposeBrowserContext: DevToolsCommand {
        package static let method = "Target.disposeBrowserContext"
        package var browserContextId: String
        package init(browserContextId: String) { self.browserContextId = browserContextId }
    }

    package struct CreateTarget: DevToolsCommand {
        package static let method = "Target.createTarget"
        package struct Answer: DevToolsAnswer, Decodable {
            package var targetId: String
        }
        let url = "about:blank"
        package var browserContextId: String?
        package init(browserContextId: String?) { self.browserContextId = browserContextId }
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
        package var targetId: String
        package init(targetId: String) { self.targetId = targetId }
    }

    /// Reports when targets appear, change and disappear.
    package struct SetDiscoverTargets: DevToolsCommand {
        package static let method = "Target.setDiscoverTargets"
        let discover = true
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

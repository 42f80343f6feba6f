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

    package struct DetachFromTarget: DevToolsCommand {
        package static let method = "Target.detachFromTarget"
        package typealias Answer = NoAnswer
        package var sessionId: String
        package init(sessionId: String) { self.sessionId = sessionId }
    }

    package struct CloseTarget: DevToolsCommand {
        package static let method = "Target.closeTarget"
        package typealias Answer = NoAnswer
        package var targetId: String
        package init(targetId: String) { self.targetId = targetId }
    }

    /// Attaches to workers, and to frames in other processes, that a page creates. Each is reported with ``AttachedToTarget`` on
    /// the session that gets this command.
    package struct SetAutoAttach: DevToolsCommand {
        package static let method = "Target.setAutoAttach"
        package typealias Answer = NoAnswer
        package var autoAttach: Bool
        package var waitForDebuggerOnStart: Bool
        package var flatten = true
        package init(autoAttach: Bool, waitForDebuggerOnStart: Bool) {
            self.autoAttach = autoAttach
            self.waitForDebuggerOnStart = waitForDebuggerOnStart
        }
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
        package var title: String
        package var url: String
        package var attached: Bool
        /// The target that opened it.
        package var openerId: String?
        package var browserContextId: String?
    }

    package struct TargetCreated: DevToolsEvent {
        package static let method = "Target.targetCreated"
        package var targetInfo: Info
    }

    package struct TargetDestroyed: DevToolsEvent {
        package static let method = "Target.targetDestroyed"
        package var targetId: String
    }

    package struct TargetCrashed: DevToolsEvent {
        package static let method = "Target.targetCrashed"
        package var targetId: String
        package var status: String
        package var errorCode: Int
    }

    package struct AttachedToTarget: DevToolsEvent {
        package static let method = "Target.attachedToTarget"
        package var sessionId: String
        package var targetInfo: Info
        package var waitingForDebugger: Bool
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

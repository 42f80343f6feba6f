/// Events about pages and workers. Observe them at ``DevToolsConnection/browser``.
package enum Target {
    package struct Info: Decodable, Sendable {
        package var targetId: String
        /// `page`, `iframe`, `worker`, `service_worker` and others.
        package var type: String
        package var url: String
        package var browserContextId: String?
    }

    package struct AttachedToTarget: DevToolsEvent {
        package static let method = "Target.attachedToTarget"
        package var sessionId: String
        package var targetInfo: Info
        /// Whether the page is new, and does nothing until it gets `Runtime.runIfWaitingForDebugger`.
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

import AMQPClient
import CoreMetrics
import FleetConfiguration
import FleetDispatcher
import FleetModel
import FleetObservability
import FleetStore
import Logging
import ServiceLifecycle

/// What a feature adds to `gaia web`. Implement only what you need.
///
/// ```
///  servers are ready ─▶ run() … ─▶ awaitStart() ─▶ requests ─▶ beginShutdown() ─▶ last answer ─▶ finish() ─▶ … run() is cancelled
/// ```
package protocol WebPart: Sendable {
    var routes: [RouteGroup] { get }
    /// The host sets this. Features add their pages with `Feature.pages`.
    var pages: (any Pages)? { get }
    /// Takes connections for another protocol, such as WebSockets. Only one part can do that.
    var upgrade: Listener.Upgrade? { get }
    /// What to notify when PostgreSQL sends a notification on a channel, or when one may have been lost.
    var notifications: [String: AsyncSignal] { get }
    /// They start before the servers are ready, and stop after the web server.
    var services: [any Service] { get }
    var health: [HealthCheck] { get }
    var samples: [MetricSample] { get }

    /// Works in the background. An error ends the process.
    func run() async throws
    /// The server listens when this has returned.
    func awaitStart() async
    /// Ends all waits, so that the current requests get their answers.
    func beginShutdown()
    /// Called after the last answer, for the last part first. The database and the broker are still connected.
    func finish() async
}

extension WebPart {
    package var routes: [RouteGroup] { [] }
    package var pages: (any Pages)? { nil }
    package var upgrade: Listener.Upgrade? { nil }
    package var notifications: [String: AsyncSignal] { [:] }
    package var services: [any Service] { [] }
    package var health: [HealthCheck] { [] }
    package var samples: [MetricSample] { [] }
    package func run() async throws {}
    package func awaitStart() async {}
    package func beginShutdown() {}
    package func finish() async {}
}

/// A part that has nothing but routes.
package struct Routes: WebPart {
    package let routes: [RouteGroup]

    package init(_ routes: RouteGroup...) { self.routes = routes }
    package init(_ routes: [RouteGroup]) { self.routes = routes }
}

/// What `gaia web` offers to its parts.
package struct WebContext: Sendable {
    package let configuration: HTTPConfiguration
    package let settings: FleetConfiguration
    package let store: FleetStore
    /// Has its own connections, so that slow requests cannot hold up heartbeats. Use it only for quick statements.
    package let reservedStore: FleetStore
    package let authenticator: Authenticator
    package let publisher: AMQPPublisher
    package let enqueuer: Enqueuer
    package let unfinished: UnfinishedJobs
    package let metrics: any MetricsFactory
    package let logger: Logger
    package internal(set) var parts: [any WebPart] = []
}

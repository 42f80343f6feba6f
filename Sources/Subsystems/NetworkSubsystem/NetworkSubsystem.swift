import CurlClient
import Digests
import FleetModel
import Metrics
import Outbound
import RootedFiles
import Roots
import SystemThreads

/// # NetworkSubsystem
///
/// Jobs that look up names and download files. It has their parameters and handlers. The worker takes care of
/// queues, claims and retries.
///
/// ```
///  network.resolve.v1  ──▶ Resolver ──▶ its cache, else the system ──▶ ResolveOutput
///
///  network.download.v1 ──▶ limits on connections: this worker's, then the fleet's
///                            └─▶ CurlMulti ── pieces ──▶ bandwidth limits: the job's, then the fleet's
///                                  ▲  interrupted: resume         └─▶ partial file ──▶ checksum ──▶ claim ──▶ commit
/// ```
///
/// A worker has one `NetworkSubsystem`, with one connection pool.
package struct NetworkSubsystem: Subsystem {
    let settings: NetworkSettings
    let metrics: NetworkMetrics
    package let resolver: Resolver
    let curl: CurlMulti
    let roots: Roots
    let credentials: CredentialStore
    /// Limits the downloads of this worker.
    let semaphore: AsyncSemaphore

    /// - Parameters:
    ///   - roots: where downloads can go.
    ///   - resolver: the worker's cache of names. If nil, the subsystem has one of its own.
    ///   - metrics: where the metrics go.
    /// - Throws: `InvalidSetting` if `network.ca_file` has no certificates.
    package init(
        _ settings: NetworkSettings = NetworkSettings(), roots: Roots, resolver: Resolver? = nil,
        credentials: CredentialStore = CredentialStore(),
        metrics factory: any MetricsFactory = MetricsSystem.factory
    ) throws {
        if let file = settings.caFile, !hasCertificates(file: file) {
            throw InvalidSetting("cannot read the certificate authorities in \(file): it must be a PEM file")
        }
        self.settings = settings
        metrics = NetworkMetrics(factory)
        self.roots = roots
        self.credentials = credentials
        self.resolver = resolver ?? Resolver(lifetime: settings.nameLifetime, metrics: factory)
        var configuration = CurlConfiguration(
            maxConnections: settings.connections, maxConnectionsPerHost: settings.connections,
            maxInFlight: settings.connections)
        configuration.follow(settings.addresses)
        curl = CurlMulti(configuration)
        semaphore = AsyncSemaphore(permits: settings.connections, waitingMax: settings.waitingMax)
    }

    /// The job types of this subsystem.
    package var definitions: [JobDefinition] { [resolve, download].map(\.showingAllButText) }

    /// Cancels the running downloads and closes the connections.
    package func close() async { await curl.close() }
}

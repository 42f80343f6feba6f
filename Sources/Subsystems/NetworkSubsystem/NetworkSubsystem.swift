import CurlClient
import FleetModel
import Metrics
import NetworkClient
import Outbound
import RootedFiles

/// # NetworkSubsystem
///
/// Jobs that look up names, probe servers and download files. It has their parameters and handlers. The worker takes care of
/// queues, claims and retries.
///
/// ```
///  network.resolve.v1  ──▶ Resolver ──▶ cache with TTLs, else name servers ──▶ ResolveOutput
///
///  network.probe.v1    ──▶ Resolver ──▶ allowed address ──▶ Prober: connect, TLS ──▶ ProbeOutput
///
///  network.download.v1 ──▶ limits on connections: this worker's, then the fleet's
///                            └─▶ CurlMulti ── pieces ──▶ bandwidth limits: the job's, then the fleet's
///                                  ▲  interrupted: resume         └─▶ partial file ──▶ checksum ──▶ claim ──▶ rename
/// ```
///
/// A worker has one `NetworkSubsystem`, with one DNS cache, one thread that waits for sockets, and one connection pool.
package struct NetworkSubsystem: Subsystem {
    let settings: NetworkSettings
    let metrics: NetworkMetrics
    let readiness: Readiness
    package let resolver: Resolver
    let prober: Prober
    let curl: CurlMulti
    let roots: FileRoots
    let threads: FileThreads
    let secrets: Secrets
    /// Limits the probes and downloads of this worker.
    let semaphore: Semaphore
    let partials: PartialFiles

    /// - Parameters:
    ///   - roots: the directories to which downloads can go.
    ///   - threads: for writing files. The caller closes them, after ``close()``.
    ///   - metrics: where the metrics go.
    /// - Throws: if `network.ca_file` cannot be read.
    package init(
        _ settings: NetworkSettings = NetworkSettings(), roots: FileRoots, threads: FileThreads,
        secrets: Secrets = Secrets(),
        metrics factory: any MetricsFactory = MetricsSystem.factory
    ) throws {
        let metrics = NetworkMetrics(factory)
        self.settings = settings
        self.metrics = metrics
        self.roots = roots
        self.threads = threads
        self.secrets = secrets
        let readiness = Readiness()
        self.readiness = readiness
        resolver = Resolver(
            settings.resolver { metrics.count($0) }, readiness)
        prober = Prober(readiness, try TLSContext(caFile: settings.caFile))
        var configuration = CurlConfiguration(
            maxConnections: settings.connections, maxConnectionsPerHost: settings.connections,
            maxInFlight: settings.connections)
        configuration.follow(settings.addresses)
        curl = CurlMulti(configuration)
        semaphore = Semaphore(permits: settings.connections, waitingMax: settings.waitingMax)
        partials = PartialFiles(roots: roots, threads: threads, keptFor: settings.partialsKeptFor)
    }

    /// The job types of this subsystem.
    package var definitions: [JobDefinition] { [resolve, probe, download] }

    /// Cancels everything that is running and closes the connections.
    package func close() async {
        await curl.close()
        await readiness.close()
    }
}

import FleetConfiguration
import FleetModel
import FleetObservability
import FleetTracing
import Logging
import PortableC
import Tracing

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

extension FleetConfiguration {
    /// Turns on tracing in this process. Call it once, before you create anything that creates spans.
    ///
    /// - Parameters:
    ///   - kind: the kind of process, such as `worker`.
    ///   - name: the process's name in tables and logs.
    /// - Returns: the service that sends the spans; nil if `trace.url` is not set.
    package func tracing(_ kind: String, _ name: String, _ registry: MetricsRegistry) throws -> SpanExporter? {
        guard let traceURL else { return nil }
        guard let url = URL(string: traceURL), ["http", "https"].contains(url.scheme), url.host != nil else {
            throw ConfigurationError(
                "trace.url (GAIA_TRACE_URL) must be the collector's address for traces, such as "
                    + "http://127.0.0.1:4318/v1/traces")
        }
        guard InstrumentationSystem.instrument is NoOpInstrument else {
            throw ConfigurationError(
                "trace.url", "this program has its own tracer, which does not use it; remove one of them")
        }
        let process = ProcessInfo.processInfo
        let exporter = SpanExporter(
            TracingConfiguration(
                url: traceURL, token: try credential("trace", traceToken, traceTokenFile), ratio: traceRatio,
                resource: [
                    "service.name": "gaia-\(kind)", "service.namespace": "gaia", "service.instance.id": name,
                    "service.version": FleetModel.version, "host.name": Machine.name,
                    "process.pid": "\(process.processIdentifier)", "telemetry.sdk.name": "gaia",
                    "telemetry.sdk.language": "swift",
                ]), logger: logger("gaia.trace"), metrics: registry)
        InstrumentationSystem.bootstrap(exporter.tracer)
        return exporter
    }
}

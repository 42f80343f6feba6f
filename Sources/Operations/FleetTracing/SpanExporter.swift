import CoreMetrics
import Credentials
import CurlClient
import FleetModel
import Logging
import ServiceLifecycle
import Tracing

/// The configuration of the span exporter.
package struct TracingConfiguration: Sendable {
    /// The collector's address for traces, such as `http://127.0.0.1:4318/v1/traces`.
    package var url: String
    /// Sent as `Authorization: Bearer …`.
    package var token: Credential?
    /// The share of the traces started here that are sampled, from 0 to 1.
    package var ratio: Double
    /// OpenTelemetry's resource attributes of this process, such as `service.name`.
    package var resource: [String: String]
    /// How long to wait before sending a batch that is not full.
    package var interval: Duration = .seconds(5)
    /// The maximum number of spans that wait to be sent.
    package var queueMax = 2_048
    /// The maximum number of spans in one request.
    package var batchMax = 512
    /// The timeout of a request, and of sending the remaining spans when the process shuts down.
    package var timeout: Duration = .seconds(10)

    package init(url: String, token: Credential? = nil, ratio: Double = 1, resource: [String: String]) {
        self.url = url
        self.token = token
        self.ratio = ratio
        self.resource = resource
    }
}

/// Sends spans to a collector as OTLP over HTTP, in JSON (https://opentelemetry.io/docs/specs/otlp/#otlphttp).
///
/// Put it before all other services in a service group, so that it shuts down after them. If the collector is not available (429,
/// 502, 503, 504 or no connection), a batch is retried with increasing pauses. If it rejects a batch, the batch is dropped.
package final class SpanExporter: Service {
    /// The tracer for `InstrumentationSystem.bootstrap(_:)`.
    package let tracer: FleetTracer
    private let configuration: TracingConfiguration
    private let queue: SpanQueue
    private let http: CurlMulti
    private let sent, refused, dropped: Counter
    private let logger: Logger

    package init(_ configuration: TracingConfiguration, logger: Logger, metrics: (any MetricsFactory)? = nil) {
        let metrics = metrics ?? MetricsSystem.factory
        func counter(_ outcome: String) -> Counter {
            Counter(label: "gaia_trace_spans_total", dimensions: [("outcome", outcome)], factory: metrics)
        }
        (sent, refused, dropped) = (counter("sent"), counter("refused"), counter("dropped"))
        self.configuration = configuration
        self.logger = logger
        queue = SpanQueue(limit: configuration.queueMax, batch: configuration.batchMax, dropped: dropped)
        tracer = FleetTracer(ratio: configuration.ratio, queue: queue)
        http = CurlMulti(CurlConfiguration(maxConnections: 1, userAgent: "gaia"))
    }

    package func run() async throws {
        await cancelWhenGracefulShutdown { await self.send() }
        // No more spans are created now. `try?`: sending the remaining ones does not throw.
        try? await runDespiteCancellation(within: configuration.timeout) { await self.sendRest() }
        await http.close()
    }

    private func send() async {
        while !Task.isCancelled {
            await queue.wait(atMost: configuration.interval)
            while !Task.isCancelled, case let batch = queue.take(), !batch.isEmpty {
                if await !deliver(batch) { queue.putBack(batch) }
            }
        }
    }

    private func sendRest() async {
        while case let batch = queue.take(), !batch.isEmpty {
            if await !deliver(batch) { dropped.increment(by: batch.count) }
        }
    }

    /// Sends a batch, and retries until the collector accepts or rejects it.
    ///
    /// - Returns: false if the task was cancelled before that.
    private func deliver(_ batch: [SpanData]) async -> Bool {
        let body = OTLP.document(batch, resource: configuration.resource)
        let retryLoop = RetryLoop(initial: .seconds(1), cap: .seconds(30))
        var failures = 0
        // Send in a separate task, so that cancellation does not interrupt a request that the collector may already have accepted.
        while let retry = await Task(operation: { await post(body, batch.count) }).value {
            failures += 1
            if failures % 10 == 1 {
                logger.warning(
                    "cannot send spans to the collector at \(configuration.url), will retry: \(retry.reason)")
            }
            // The collector can ask for a longer pause, up to 5 minutes.
            let pause = min(max(retryLoop.pause(afterFailure: failures), retry.pause ?? .zero), .seconds(300))
            do { try await Task.sleep(for: pause) } catch { return false }
        }
        return true
    }

    private func lose(_ count: Int, _ reason: String) {
        refused.increment(by: count)
        logger.warning("the collector at \(configuration.url) did not accept \(count) spans: \(reason)")
    }

    /// - Returns: why and when to send the spans again; nil if the collector has accepted or rejected them.
    private func post(_ body: [UInt8], _ count: Int) async -> (reason: String, pause: Duration?)? {
        var headers = [(name: "Content-Type", value: "application/json")]
        let token = configuration.token?.value
        if let token { headers.append(("Authorization", "Bearer \(token)")) }
        let response: CurlResponse
        do {
            response = try await http.perform(
                CurlRequest(
                    method: "POST", url: configuration.url, headers: headers, body: body,
                    timeout: configuration.timeout, maxResponseBytes: 64 << 10))
        } catch {
            switch error.kind {
            case .badURL, .badRequest, .protocolNotAllowed, .addressRefused, .tooLarge, .tooManyRedirects,
                .badAnswer:
                lose(count, "\(error)")
                return nil
            default: return ("\(error)", nil)
            }
        }
        if [401, 403].contains(response.status), configuration.token?.reload() != token {
            return await post(body, count)
        }
        switch response.status {
        case 200...299:
            let rejected = min(OTLP.rejected(in: response.body), count)
            sent.increment(by: count - rejected)
            if rejected > 0 { lose(rejected, "it rejected them") }
        case 429, 502, 503, 504: return ("it answered with status \(response.status)", response.retryAfter)
        default: lose(count, "it answered with status \(response.status)")
        }
        return nil
    }
}

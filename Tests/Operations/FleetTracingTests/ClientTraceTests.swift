import CoreMetrics
import FeatureTestKit
import FleetModel
import FleetObservability
import FleetTestKit
import GAIAFleetClient
import GAIAFleetTesting
import Testing
import Tracing

@testable import FleetTracing

private let other = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

private struct Wave: JobParameters {
    static let type: JobType = "friend.wave.v1"
}

/// Puts the job with the key `own` into another trace.
private struct OwnTrace: JobMiddleware {
    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
        var jobs = jobs
        for index in jobs.indices where jobs[index].key == "own" { jobs[index].traceparent = other }
        try await next(jobs)
    }
}

/// Finds the current trace as a client for a broker does.
private func tracingClient(_ recorder: JobRecorder, middleware: [any JobMiddleware] = []) -> FleetClient {
    FleetClient(
        transport: recorder.client.transport, name: "test", middleware: middleware,
        payloadBytesMax: DefaultLimits.payloadBytes,
        traceparent: { FleetClient.currentTraceparent })
}

@Suite("The trace of a job that a client sends", .wholeProduct)
struct ClientTraceTests {
    @Test("Each job gets the current span, unless a middleware has set another")
    func current() async throws {
        let dropped = Counter(label: "dropped", dimensions: [], factory: MetricsRegistry())
        let tracer = FleetTracer(ratio: 1, queue: SpanQueue(limit: 100, batch: 1_000, dropped: dropped))
        let span = tracer.startSpan("request", context: .topLevel)
        let recorder = JobRecorder()
        let client = tracingClient(recorder, middleware: [OwnTrace()])
        try await withTracer(tracer) { () async throws -> Void in
            try await ServiceContext.$current.withValue(span.context) { () async throws -> Void in
                _ = try await client.send(["a", "own", "b"].map { (Wave(), $0) })
            }
            _ = try await client.send(Wave(), key: "outside")
        }
        span.end()
        let current: String = try #require(tracer.traceparent(of: span.context))
        let expected: [String?] = [current, other, current, nil]
        let sent = recorder.jobs.map(\.job.traceparent)
        #expect(sent == expected)
    }

    @Test("Without a tracer, a handler's client passes on the trace of the handler's job")
    func handler() async throws {
        let recorder = JobRecorder()
        let context = JobContext(type: Wave.type, key: "parent", attempt: 1, token: 1, subject: nil, traceparent: other)
        try await JobContext.$current.withValue(context) { () async throws -> Void in
            _ = try await recorder.client.send(Wave(), key: "child")
            _ = try await tracingClient(recorder).send(Wave(), key: "second")
        }
        let sent = recorder.jobs.map(\.job.traceparent)
        #expect(sent == [other, other])
    }
}

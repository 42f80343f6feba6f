import GAIAFleet
import InMemoryTracing
import Tracing

/// Logs each span when it ends, so that the example needs no collector. Replace it with a real tracer, such as swift-otel.
struct LoggingTracer: Tracer {
    let logger: Logger

    func startSpan<Instant: TracerInstant>(
        _ operationName: String, context: @autoclosure () -> InstrumentationContext, ofKind kind: SpanKind,
        at instant: @autoclosure () -> Instant, function: String, file fileID: String, line: UInt
    ) -> InMemorySpan {
        let context = context()
        let parent = context.inMemorySpanContext
        let ids = InMemorySpanContext(
            traceID: parent?.traceID ?? randomID(digits: 32), spanID: randomID(digits: 16), parentSpanID: parent?.spanID
        )
        return InMemorySpan(
            operationName: operationName, context: context, spanContext: ids, kind: kind, startInstant: instant()
        ) { [logger] span in
            let parent = ids.parentSpanID ?? "none"
            logger.info("span: trace \(ids.traceID) id \(ids.spanID) parent \(parent) \(kind) \(span.operationName)")
        }
    }

    func inject<Carrier, Inject: Injector>(
        _ context: InstrumentationContext, into carrier: inout Carrier, using injector: Inject
    ) where Carrier == Inject.Carrier {
        guard let ids = context.inMemorySpanContext else { return }
        injector.inject("00-\(ids.traceID)-\(ids.spanID)-01", forKey: "traceparent", into: &carrier)
    }

    func extract<Carrier, Extract: Extractor>(
        _ carrier: Carrier, into context: inout InstrumentationContext, using extractor: Extract
    ) where Carrier == Extract.Carrier {
        let parts = (extractor.extract(key: "traceparent", from: carrier) ?? "").split(separator: "-")
        guard parts.map(\.count) == [2, 32, 16, 2] else { return }
        context.inMemorySpanContext = InMemorySpanContext(
            traceID: String(parts[1]), spanID: String(parts[2]), parentSpanID: nil)
    }

    func activeSpan(identifiedBy context: InstrumentationContext) -> InMemorySpan? { nil }

    func forceFlush() {}

    private func randomID(digits: Int) -> String {
        (0..<digits).map { _ in String(Int.random(in: 0..<16), radix: 16) }.joined()
    }
}

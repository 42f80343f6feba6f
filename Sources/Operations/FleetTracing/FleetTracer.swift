import FleetObservability
import Synchronization
import Tracing

/// Creates spans and adds them to a queue when they end.
///
/// The process that starts a trace decides whether it is sampled, from the trace id and the ratio. All other processes follow the
/// sampled flag in `traceparent`.
package final class FleetTracer: Tracer {
    private let threshold: UInt64
    private let queue: SpanQueue

    /// - Parameter ratio: the share of the traces started here that are sampled, from 0 to 1.
    init(ratio: Double, queue: SpanQueue) {
        // Like OpenTelemetry's TraceIdRatioBased sampler: every process makes the same decision for the same trace.
        threshold = UInt64(max(0, min(ratio, 1)) * 0x1p63)
        self.queue = queue
    }

    package func startSpan<Instant: TracerInstant>(
        _ operationName: String, context: @autoclosure () -> ServiceContext, ofKind kind: SpanKind,
        at instant: @autoclosure () -> Instant, function: String, file fileID: String, line: UInt
    ) -> FleetSpan {
        var context = context()
        let parent = context.trace
        let trace = parent?.trace ?? .random(in: 1 ... .max)
        let isSampled = parent?.isSampled ?? (UInt64(truncatingIfNeeded: trace) >> 1 < threshold)
        let own = TraceContext(trace: trace, span: .random(in: 1 ... .max), isSampled: isSampled)
        context.trace = own
        let start = isSampled ? instant().nanosecondsSinceEpoch : 0
        let data = SpanData(own: own, parent: parent?.span, kind: kind, name: operationName, start: start)
        return FleetSpan(context, data, queue: isSampled ? queue : nil)
    }

    /// Does nothing: spans are sent automatically, at the latest when the process shuts down.
    package func forceFlush() {}

    package func inject<Carrier, Inject: Injector>(
        _ context: ServiceContext, into carrier: inout Carrier, using injector: Inject
    ) where Inject.Carrier == Carrier {
        if let trace = context.trace { injector.inject(trace.text, forKey: "traceparent", into: &carrier) }
    }

    package func extract<Carrier, Extract: Extractor>(
        _ carrier: Carrier, into context: inout ServiceContext, using extractor: Extract
    ) where Extract.Carrier == Carrier {
        if let text = extractor.extract(key: "traceparent", from: carrier), let trace = TraceContext(parsing: text) {
            context.trace = trace
        }
    }
}

/// An operation in a trace. If it is not sampled, it records nothing and only passes on its context.
package final class FleetSpan: Tracing.Span {
    /// The maximum number of attributes, of events and of links. These are OpenTelemetry's default limits; the rest is dropped.
    static let partsMax = 128

    package let context: ServiceContext
    private let queue: SpanQueue?
    private let state: Mutex<SpanData>

    fileprivate init(_ context: ServiceContext, _ data: SpanData, queue: SpanQueue?) {
        self.context = context
        self.queue = queue
        state = Mutex(data)
    }

    package var isRecording: Bool { queue != nil }

    package var operationName: String {
        get { state.withLock { $0.name } }
        set { change { $0.name = newValue } }
    }

    package var attributes: SpanAttributes {
        get { state.withLock { $0.attributes } }
        set { change { $0.attributes = newValue } }
    }

    package func setStatus(_ status: SpanStatus) { change { $0.status = status } }

    package func addEvent(_ event: SpanEvent) {
        change { if $0.events.count < Self.partsMax { $0.events.append(event) } }
    }

    package func addLink(_ link: SpanLink) {
        change { if $0.links.count < Self.partsMax { $0.links.append(link) } }
    }

    /// Records only the type of the error. Its message can quote payloads, so it stays in the ledger.
    package func recordError<Instant: TracerInstant>(
        _ error: any Error, attributes: SpanAttributes, at instant: @autoclosure () -> Instant
    ) {
        guard isRecording else { return }
        var attributes = attributes
        attributes["exception.type"] = "\(type(of: error))"
        addEvent(SpanEvent(name: "exception", at: instant(), attributes: attributes))
    }

    /// Only the first call has an effect.
    package func end<Instant: TracerInstant>(at instant: @autoclosure () -> Instant) {
        guard let queue else { return }
        let now = instant().nanosecondsSinceEpoch
        let ended = state.withLock { data -> SpanData? in
            guard data.end == nil else { return nil }
            data.end = max(now, data.start)
            return data
        }
        if let ended { queue.add(ended) }
    }

    private func change(_ change: (inout SpanData) -> Void) {
        guard isRecording else { return }
        state.withLock { if $0.end == nil { change(&$0) } }
    }
}

/// What a span has recorded.
struct SpanData: Sendable {
    let own: TraceContext
    let parent: UInt64?
    let kind: SpanKind
    var name: String
    /// Nanoseconds since 1970.
    let start: UInt64
    /// Nil until the span has ended.
    var end: UInt64?
    var attributes: SpanAttributes = [:]
    var status: SpanStatus?
    var events: [SpanEvent] = []
    var links: [SpanLink] = []
}

import AMQPClient
import FleetBroker
import FleetModel
import FleetObservability
import FleetStore
import Synchronization
import Tracing

/// Creates the spans of a worker's jobs, with the names and attributes of OpenTelemetry's conventions for messaging
/// (https://opentelemetry.io/docs/specs/semconv/messaging/rabbitmq/).
///
/// ```
///  producer's span
///   └ process gaia.jobs.api ───────────────────────────────────────────────── delivered … acknowledged
///      ├ claim        waiting for a slot and for the ledger
///      ├ run          the handler; the parent of its calls
///      ├ complete     writing the outcome to the ledger
///      └ send gaia.results   until the broker has confirmed; the parent of result and events
/// ```
///
/// Each attempt has its own `process` span. They are siblings, since all come from the same message.
struct WorkerTracing: Sendable {
    fileprivate let tracer: any Tracer

    /// - Returns: nil for a tracer that does nothing, so that no spans are created for it.
    init?(_ tracer: any Tracer) {
        if tracer is NoOpTracer { return nil }
        self.tracer = tracer
    }

    fileprivate func process(
        _ delivery: AMQPDelivery, traceparent: String?, since begin: ContinuousClock.Instant
    ) -> any Span {
        let span = tracer.startSpan(
            "process \(delivery.queue)", context: tracer.context(from: traceparent), ofKind: .consumer,
            at: begin.traced)
        span.setMessaging(
            "process", "\(FleetBroker.jobsExchange):\(delivery.routingKey):\(delivery.queue)",
            [
                "messaging.rabbitmq.destination.routing_key": .string(delivery.routingKey),
                "messaging.message.id": delivery.properties.messageID.map { .string($0) },
                "messaging.message.conversation_id": delivery.properties.correlationID.map { .string($0) },
            ])
        return span
    }

    fileprivate func process(_ arrival: Arrival) -> any Span {
        let span = process(arrival.delivery, traceparent: arrival.job.traceparent, since: arrival.delivered)
        span.set(["gaia.job.type": .string(arrival.job.type.name), "gaia.job.key": .string(arrival.job.key)])
        return span
    }

    /// Records a delivery that does not run its job.
    ///
    /// - Parameter answer: why, such as `repeat`.
    func notRun(_ arrival: Arrival, _ answer: String) {
        let span = process(arrival)
        span.set(["gaia.claim": .string(answer)])
        span.end()
    }

    /// Records a delivery that is moved to `gaia.dead`.
    func refused(_ delivery: AMQPDelivery, _ rejection: Rejection) {
        process(delivery, traceparent: delivery.traceparent, since: .now).fail(rejection.reason.rawValue)
    }
}

/// The spans of one attempt, from its claim to the acknowledgement.
package final class AttemptTrace: Sendable {
    private struct State {
        /// The span of the current stage.
        var stage: any Span
        var hasRun = false
        var sending: String?
    }

    private let tracer: any Tracer
    private let process: any Span
    private let handler: ServiceContext
    private let state: Mutex<State>
    /// The `traceparent` for the handler's calls.
    let running: String?

    /// Starts the spans of a job that is about to run.
    init(_ tracing: WorkerTracing, _ arrival: Arrival, _ ownership: Ownership, at moment: ContinuousClock.Instant) {
        tracer = tracing.tracer
        process = tracing.process(arrival)
        process.set(["gaia.job.attempt": .int(Int64(ownership.attempt))])
        tracer.startSpan("claim", context: process.context, at: arrival.delivered.traced).end(at: moment.traced)
        let run = tracer.startSpan("run", context: process.context, at: moment.traced)
        handler = run.context
        running = tracer.traceparent(of: run.context)
        state = Mutex(State(stage: run))
    }

    /// The `traceparent` for the result and the events, once the outcome is in the ledger.
    var sending: String? { state.withLock { $0.sending } }

    /// Runs a handler with its job as context, for log lines and for spans that it creates.
    static func within<Value>(
        _ trace: AttemptTrace?, _ context: JobContext, _ body: () async throws -> Value
    ) async throws -> Value {
        try await JobContext.$current.withValue(context) {
            guard let trace else { return try await body() }
            return try await ServiceContext.$current.withValue(trace.handler) { try await body() }
        }
    }

    /// The handler has ended. Can be called several times, because each try to write the outcome calls it.
    func ran(_ settlement: Settlement, at moment: ContinuousClock.Instant) {
        if state.withLock({ exchange(&$0.hasRun, with: true) }) { return }
        process.set(["gaia.job.outcome": .string(JobMetrics.Outcome(settlement).rawValue)])
        let run = next(tracer.startSpan("complete", context: process.context, at: moment.traced))
        if let code = settlement.failure?.code {
            process.set(["error.type": .string(code)])
            process.setStatus(SpanStatus(code: .error, message: code))
            run.fail(code, at: moment)
        } else {
            run.end(at: moment.traced)
        }
    }

    /// The outcome is in the ledger.
    func completed(at moment: ContinuousClock.Instant) {
        let send = tracer.startSpan(
            "send \(FleetBroker.resultsExchange)", context: process.context, ofKind: .producer, at: moment.traced)
        send.setMessaging("send", FleetBroker.resultsExchange)
        state.withLock { $0.sending = tracer.traceparent(of: send.context) }
        next(send).end(at: moment.traced)
    }

    /// The broker has confirmed all messages, and the delivery is acknowledged.
    func settled(at moment: ContinuousClock.Instant) {
        state.withLock { $0.stage }.end(at: moment.traced)
        process.end(at: moment.traced)
    }

    /// The outcome was rejected or could not be stored.
    func failed(_ code: String) {
        state.withLock { $0.stage }.fail(code)
        process.fail(code)
    }

    private func next(_ span: any Span) -> any Span { state.withLock { exchange(&$0.stage, with: span) } }
}

import GAIAFleetJobs
import Tracing

extension FleetClient {
    /// The W3C trace context of the current task.
    package static var currentTraceparent: String? {
        // A worker without a tracer makes no spans, but it still passes on the trace of its job.
        guard let context = ServiceContext.current else { return JobContext.current?.traceparent }
        var traceparent: String?
        InstrumentationSystem.instrument.inject(context, into: &traceparent, using: TraceparentInjector())
        return traceparent
    }
}

private struct TraceparentInjector: Injector {
    func inject(_ value: String, forKey key: String, into traceparent: inout String?) {
        if key == "traceparent" { traceparent = value }
    }
}

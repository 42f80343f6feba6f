import FleetModel
import Tracing

extension JobDocument {
    /// A copy whose job continues the trace of the current task, unless a middleware has set its `traceparent`.
    var inCurrentTrace: JobDocument {
        guard job.traceparent == nil else { return self }
        return with { job in
            if let context = ServiceContext.current {
                InstrumentationSystem.instrument.inject(context, into: &job, using: JobInjector())
            } else {
                // A worker without a tracer makes no spans, but it still passes on the trace of its job.
                job.traceparent = JobContext.current?.traceparent
            }
        }
    }
}

private struct JobInjector: Injector {
    func inject(_ value: String, forKey key: String, into job: inout Job) {
        if key == "traceparent" { job.traceparent = value }
    }
}

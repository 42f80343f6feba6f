import AMQPClient
import FleetBroker
import FleetModel
import FleetStore
import Logging
import PortableC
import SystemThreads

/// Performs the core's actions, and reports the results to it.
extension Worker {
    /// Passes an event to the core, and performs the actions that it returns.
    func feed(_ event: WorkerCore.Event) { feed([event]) }

    func feed(_ events: [WorkerCore.Event]) {
        let actions = state.withLock { state -> [WorkerCore.Action] in
            guard let actions = state.core?.handle(events, at: .now) else { return [] }
            for action in actions {
                switch action {
                // The order of these matters, so they are performed under the lock, before the next event.
                case .consume(let subsystem, let slots): consume(subsystem, slots: slots)
                case .end(let end): state.end = end
                case .requeue: state.returnedAt = .now
                default: break
                }
            }
            return actions
        }
        for action in actions { perform(action) }
    }

    private func perform(_ action: WorkerCore.Action) {
        switch action {
        case .consume: break
        // These tasks end, at the latest, when the worker closes its connections.
        case .ask(let request):
            Task(executorPreference: executor(of: action)) { self.feed(await self.answer(to: request)) }
        case .publish(let batch, let lane):
            Task(executorPreference: executor(of: action)) { await self.publish(batch, lane) }
        case .tick(let time):
            Task {
                // This task is never cancelled.
                try? await Task.sleep(until: time, clock: .continuous)
                feed(.tick)
            }
        case .run(let runs): start(runs)
        // Cancelling a task calls its cancellation handlers, which can block.
        case .cancel(let runs): for run in runs { Task(executorPreference: upkeepThreads) { self.interrupt(run) } }
        case .conclude(let batch): conclude(batch)
        case .acknowledge(let tags): consumer.acknowledge(tags)
        case .requeue(let tags): consumer.reject(tags, requeue: true)
        case .deadLetter(let tags):
            logger.warning(
                "\(tags.count) messages are too large, or gaia.dead is full; the broker moves them there when it can")
            consumer.reject(tags, requeue: false)
        case .lost(let loss, let running):
            let why =
                loss == .ended
                ? "the dispatcher ended it because this worker seemed dead"
                : "the database did not confirm a renewal in time"
            logger.error("lease lost: \(why); cancelling \(running) running jobs")
        case .end(let end):
            if case .overrun(let count) = end, configuration.exitsOnOverrun {
                logger.critical("\(HandlersOverrun(count: count))")
                _exit(70)
            }
            coreEnded.continuation.finish()
        }
    }

    /// The threads that perform an action; nil for Swift's own.
    private func executor(of action: WorkerCore.Action) -> (any TaskExecutor)? {
        // Small batches are handled on the I/O threads. Large ones would hold up other requests there.
        func inline(_ count: Int) -> InlineExecutor? { count <= 16 ? .shared : nil }
        switch action {
        case .ask(.claim(let batch, _)): return inline(batch.count)
        case .ask(.complete(let batch)): return inline(batch.count)
        case .publish(let batch, _): return inline(batch.count)
        // The application's code decodes the payloads of a pick.
        case .ask(.backlog): return handlerThreads
        case .ask(.renew), .ask(.beginEpoch), .ask(.release): return upkeepThreads
        default: return nil
        }
    }

    /// Sets the prefetch limit of a subsystem's queue for this many slots.
    private func consume(_ subsystem: String, slots: Int) {
        let prefetch = slots == 0 ? 0 : configuration.prefetch(of: subsystem, slots: slots)
        consumer.limit(subsystem, prefetch: prefetch)
    }
}

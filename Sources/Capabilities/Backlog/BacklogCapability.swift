import FleetDuties

/// # BacklogCapability
///
/// Priorities, fair shares and groups. A queue delivers jobs in the order of their arrival. A job that needs another order waits in
/// `gaia.backlog`, where a worker picks it. So does a job that is paused, or waits for a limit. Begin with `backlog.tables.sql`.
///
/// ```
///  message ──store──┐                                       ┌──▶ removed
///  due job ──stage──┴──▶ backlog ──pick──▶ taken ──settle───┴──▶ ready again, or waits for its retry
///
///  gaia.ordered ──▶ OrderedService ──▶ ledger, in the order of the queue
///  queues, backlogs ──▶ DemandService, on the leader ──▶ metrics for autoscalers
///  duty sweep: row that no worker settles ──▶ ready again, or removed
/// ```
///
/// A worker uses it as a `WorkerBacklog`: see `BacklogDeliveries.swift`.
package enum BacklogCapability {
    package static func duties(_ context: DutyContext) -> [Duty] {
        [Duty("sweep", wakeUp: context.epochEnded, context.sweepBacklogs)]
    }

    package static func services(_ context: DutyContext) -> [DispatcherCapabilities.Service] {
        let (store, configuration, logger) = (context.store, context.configuration, context.logger)
        // It shares the duties' store. It waits for no open transaction, and must not wait for a connection behind requests that do.
        let ordered = OrderedService(
            store: store, publisher: context.publisher, configuration: configuration, logger: logger)
        let demand = DemandService(store: store, amqp: configuration.amqp, record: context.record, logger: logger)
        return [ordered.run, demand.run]
    }
}

import FleetBroker
import FleetModel
import FleetStore
import PostgresClient
import Synchronization

/// A worker's background tasks: it follows operators' commands, and reports its load and the progress of jobs.
extension Worker {
    /// How often to read the cancelled jobs, in case a notification was lost.
    static let cancellationsInterval: Duration = .milliseconds(500)
    /// How often to read the pauses, for the same reason.
    static let pausesInterval: Duration = .seconds(5)

    /// Cancels jobs and pauses subsystems when an operator says so. A notification only says that something has changed; the
    /// tables say what. One task reads them, so that changes are applied in the order in which they are read.
    func followControlMessages() async {
        let wakeUp = AsyncSignal()
        await withDiscardingTaskGroup { group in
            group.addTask {
                for await notification in self.controlMessages.notifications {
                    switch notification {
                    case .message(FleetStore.limitChannel, let payload): self.limits.handleNotification(payload)
                    case .message(FleetStore.reportChannel, _): self.feed(.reportRequested)
                    case .message: wakeUp.notify()
                    // Notifications may have been missed.
                    case .reconnected, .lagged:
                        self.limits.notificationsLost()
                        wakeUp.notify()
                    }
                }
            }
            group.addTask {
                var looked = ContinuousClock.now
                while !Task.isCancelled {
                    let isNotified = await wakeUp.wait(atMost: Self.cancellationsInterval)
                    do {
                        if isNotified || ContinuousClock.now - looked >= Self.pausesInterval {
                            looked = .now
                            try await self.readPauses()
                        }
                        try await self.readCancellations()
                    } catch {
                        // Read again in the next round. The pool logs outages.
                        self.logger.debug("cancellations and pauses could not be read: \(error)")
                    }
                }
            }
        }
    }

    /// An intake is never paused, so that cancellations find their jobs in the ledger. The ledger keeps paused jobs from pull workers.
    func currentPauses() async throws -> Pauses {
        configuration.mode == .intake ? Pauses() : try await store.pauses(of: Array(subsystems))
    }

    private func readPauses() async throws {
        let pauses = try await currentPauses()
        let before = state.withLock { $0.core?.pauses ?? Pauses() }
        for subsystem in subsystems where pauses.isPaused(subsystem: subsystem) != before.isPaused(subsystem: subsystem)
        {
            logger.notice("\(subsystem) \(pauses.isPaused(subsystem: subsystem) ? "is paused" : "is resumed")")
        }
        feed(.paused(pauses))
    }

    /// How long to wait after a queue was lost. By then it has been declared again, and the ledger has recorded everything that
    /// was published to the old one.
    static let queueReturn: Duration = .seconds(5)

    /// Publishes the jobs of lost queues again, if the ledger has them. Jobs that only the broker had are lost.
    func republishLostJobs() async {
        while !Task.isCancelled {
            for loss in await lostQueues.next() {
                do {
                    try await Task.sleep(until: loss.noticed + Self.queueReturn, clock: .continuous)
                    let count = try await RetryLoop()(
                        isHopeless: { DatabaseFault.isData($0) },
                        {
                            try await self.store.republish(
                                subsystem: FleetBroker.subsystem(ofQueue: loss.queue),
                                urgent: FleetBroker.isUrgent(queue: loss.queue),
                                // Jobs that were published after it was found empty are still in it.
                                olderThan: loss.isCertain ? .zero : .now - loss.noticed,
                                isCertain: loss.isCertain)
                        })
                    lostQueues.remove(loss)
                    guard count > 0 || loss.isCertain else { continue }
                    let what = loss.isCertain ? "was deleted" : "was found empty and without consumers"
                    logger.notice("\(loss.queue) \(what): \(count) jobs will be published again from the ledger")
                } catch  where DatabaseFault.isData(error) {
                    lostQueues.remove(loss)
                    logger.error("the jobs of \(loss.queue), which was lost, cannot be published again: \(error)")
                } catch {
                    // The task was cancelled; no other error ends the retries.
                    return
                }
            }
        }
    }

    /// The epoch under which jobs can be claimed now.
    var owner: WorkerEpoch? { state.withLock { $0.core?.lease.owner } }

    /// What this worker reports with its lease.
    public var load: WorkerLoad {
        let (notices, holdings) = (configuration.notices(), configuration.holdings())
        let (busy, slots, stall) = state.withLock { state in
            (state.core?.running.entries.count ?? 0, state.core?.shares.slots ?? [:], state.core?.stall(at: .now))
        }
        return WorkerLoad(
            busy: busy,
            subsystems: (state.withLock { $0.core?.intake.loads(slots) } ?? [:]).map { name, load in
                WorkerLoad.Subsystem(
                    name: name, busy: load.busy, slots: slots[name] ?? 0, waiting: load.waiting,
                    notices: notices[name] ?? [], holdings: holdings[name], counters: jobMetrics.counters(of: name),
                    stalledSeconds: stall.map { Int($0 / .seconds(1)) })
            })
    }

    /// How long this worker has had jobs and free slots without claiming any; nil while claims make progress.
    var claimStall: Duration? { state.withLock { $0.core?.stall(at: .now) } }

    private func readCancellations() async throws {
        guard !Task.isCancelled, let owner, state.withLock({ $0.core?.running.isEmpty == false }) else { return }
        for (identity, reason) in try await store.cancelledJobs(owner) { feed(.cancelled(identity, reason: reason)) }
    }

    /// How often the progress of jobs is stored and published.
    static let progressInterval: Duration = .seconds(1)

    func reportProgress() async {
        while !Task.isCancelled {
            // Cancellation ends the sleep and then the loop.
            try? await Task.sleep(for: Self.progressInterval)
            let progress = state.withLock { $0.core?.running.takeProgress() ?? [] }
            if progress.isEmpty { continue }
            do {
                try await store.note(progress.map { ($0.run.identity, $0.run.ownership.token, $0.progress) })
            } catch {
                logger.debug("progress could not be written: \(error)")
            }
            let events = progress.map { run, progress in
                JobEvent(
                    .progress, job: run.arrival.job, attempt: run.ownership.attempt,
                    content: ("progress", progress.document)
                ).message()
            }
            feed(.events(events))
        }
    }
}

/// A queue of jobs that may have lost messages.
struct QueueLoss: Sendable {
    let queue: String
    /// Whether the queue was deleted while this worker consumed from it. If false, the worker found it missing or unused
    /// when it started. Then the queue may have been deleted while no worker ran, or the broker has lost its disk.
    let isCertain: Bool
    let noticed = ContinuousClock.now
}

/// Queue losses that are not handled yet, the last one of each queue. A queue that is found empty after it was deleted is the
/// same loss.
final class LostQueues: Sendable {
    private let losses = Mutex<[String: QueueLoss]>([:])
    private let wakeUp = AsyncSignal()

    func add(_ loss: QueueLoss) {
        losses.withLock { losses in
            if loss.isCertain || losses[loss.queue]?.isCertain != true { losses[loss.queue] = loss }
        }
        wakeUp.notify()
    }

    /// The loss was handled.
    func remove(_ loss: QueueLoss) {
        losses.withLock { losses in
            if losses[loss.queue]?.noticed == loss.noticed { losses[loss.queue] = nil }
        }
    }

    /// Waits for a loss, or until the task is cancelled.
    ///
    /// - Returns: all losses that are not handled yet, in the order in which they were noticed.
    func next() async -> [QueueLoss] {
        await wakeUp.wait(atMost: .seconds(3_600))
        return losses.withLock { $0.values.sorted { $0.noticed < $1.noticed } }
    }
}

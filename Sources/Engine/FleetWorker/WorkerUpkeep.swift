import FleetBroker
import FleetModel
import FleetStore
import PostgresClient
import Synchronization
import SystemThreads

/// A worker's background tasks: it follows operators' commands, and reports its load and the progress of jobs.
extension Worker {
    /// How often to read the cancelled jobs, in case a notification was lost.
    static let cancellationsInterval: Duration = .milliseconds(500)
    /// How often to read the pauses and the state of the backlogs, for the same reason.
    static let pausesInterval: Duration = .seconds(5)
    /// The same while the worker gets no notifications.
    static let pollInterval: Duration = .seconds(1)

    /// Calls `body` after each pause, until the task is cancelled.
    func every(_ pause: Duration, _ body: () async -> Void) async {
        while (try? await Task.sleep(for: pause)) != nil { await body() }
    }

    /// Pauses subsystems when an operator says so. A notification only says that something has changed; the
    /// tables say what. One task reads them, so that changes are applied in the order in which they are read.
    func followControlMessages() async {
        let wakeUp = AsyncSignal()
        await withDiscardingTaskGroup { group in
            group.addTask {
                guard let liveness = self.liveness else { return }
                let lockChannel = FleetStore.lockChannel(of: liveness.worker)
                for await notification in liveness.notifications {
                    switch notification {
                    case .message(FleetStore.limitChannel, let payload):
                        self.limits.handleNotification(payload)
                        // A changed rule can move a subsystem into the backlog, or out of it.
                        if payload.isEmpty { wakeUp.notify() }
                    case .message(FleetStore.backlogChannel, let subsystem):
                        if self.subsystems.contains(subsystem) { self.feed(.backlogChanged(subsystem)) }
                    case .message(FleetStore.reportChannel, _): self.feed(.reportRequested)
                    case .message(FleetStore.rootsChannel, let payload): self.roots?.handleNotification(payload)
                    case .message(lockChannel, _): self.locks.handle(notification)
                    case .message(_, let payload): wakeUp.notify(repeating: payload == FleetStore.morePayload)
                    // Notifications may have been missed.
                    case .reconnected, .lagged:
                        self.locks.handle(notification)
                        self.limits.notificationsLost()
                        wakeUp.notify()
                    }
                }
            }
            group.addTask {
                var looked = ContinuousClock.now
                while !Task.isCancelled {
                    let isNotified = await wakeUp.wait(atMost: Self.pollInterval / 2)
                    if isNotified { self.cancellationsDue.notify() }
                    do {
                        let interval = self.liveness?.isHeld == true ? Self.pausesInterval : Self.pollInterval
                        if isNotified || ContinuousClock.now - looked >= interval {
                            looked = .now
                            try await self.readPauses()
                            self.feed(.backlogs(try await self.currentBacklogs()))
                        }
                    } catch {
                        // Read again in the next round. The pool logs outages.
                        self.logger.debug("the pauses could not be read: \(error)")
                    }
                }
            }
        }
    }

    /// Cancels jobs when an operator says so. The worker's clock wakes this task, so it works while handlers keep all other threads busy.
    func followCancellations() async {
        await withTaskExecutorPreference(upkeepThreads) {
            while !Task.isCancelled {
                guard await cancellationsDue.wait(atMost: .seconds(60)) else { continue }
                do { try await readCancellations() } catch {
                    // Read again in the next round. The pool logs outages.
                    logger.debug("the cancellations could not be read: \(error)")
                }
            }
        }
    }

    func followRoots() async {
        guard let worker = liveness?.worker else { return }
        await roots?.follow(as: worker) { for subsystem in subsystems { feed(.backlogChanged(subsystem)) } }
    }

    /// An intake is never paused, so that cancellations find their jobs in the ledger. The ledger keeps paused jobs from remote workers.
    func currentPauses() async throws -> Pauses {
        configuration.mode == .intake ? Pauses() : try await store.pauses(of: Array(subsystems))
    }

    /// An intake stores all jobs.
    func currentBacklogs() async throws -> [String: BacklogState] {
        if configuration.mode == .push { return try await backlog.backlogStates(of: subsystems) }
        return Dictionary(uniqueKeysWithValues: subsystems.map { ($0, BacklogState(isUsed: true, wait: nil)) })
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

    /// The epoch under which jobs can be claimed now.
    var owner: WorkerEpoch? { state.withLock { $0.core?.lease.owner } }

    /// What this worker reports with its lease.
    package var load: WorkerLoad {
        let (busy, slots, stall) = state.withLock { state in
            (state.core?.running.entries.count ?? 0, state.core?.shares.slots ?? [:], state.core?.stall(at: .now))
        }
        return WorkerLoad(
            busy: busy,
            subsystems: (state.withLock { $0.core?.intake.loads(slots) } ?? [:]).map {
                name, load -> WorkerLoad.Subsystem in
                let resources = owners[name] ?? []
                let holdings = resources.compactMap { $0.resourceSummary }
                return WorkerLoad.Subsystem(
                    name: name, busy: load.busy, slots: slots[name] ?? 0, waiting: load.waiting,
                    notices: resources.flatMap { $0.reportedNotices } + troubles(of: name),
                    holdings: holdings.isEmpty ? nil : holdings.joined(separator: ", "),
                    counters: jobMetrics.counters(of: name),
                    stalledSeconds: stall.map { Int($0 / .seconds(1)) },
                    waited: state.withLock { $0.core?.intake.longestWait(of: name, at: .now) })
            }, notStopping: notStopping.map(\.identity), rates: rateMeter.withLock { $0.rates(at: .now) })
    }

    /// Why this worker gets no jobs of a subsystem, although it reaches the broker.
    private func troubles(of subsystem: String) -> [SubsystemNotice] {
        let isBrokerUp = publishing.connectedSince.map { .now - $0 >= QueueConsumers.patience } ?? false
        let fault = isBrokerUp ? consumer.fault(of: subsystem) : nil
        let notices: [SubsystemNotice?] = [
            fault.map { SubsystemNotice.noQueue(error: $0) },
            decoding.stuckKey(of: subsystem).map { SubsystemNotice.stuckDecoding(key: $0) },
            heldUpJobs.withLock { $0.notice(of: subsystem, at: .now) },
            undecodableNotice(of: subsystem),
            // It concerns the whole worker, so one subsystem reports it.
            subsystem == subsystems.first && sharedThreads.areBlocked ? SubsystemNotice.blockedThreads : nil,
        ]
        return notices.compactMap(\.self)
    }

    private var notStopping: [Run] {
        let runs: [Run] = state.withLock { $0.core?.running.notStopping(at: .now) ?? [] }
        // The grace of a step can have delayed the cancellation.
        return runs.filter { $0.handler.isCancelled(forAtLeast: Interruption.grace) }
    }

    /// Logs each handler that ignores its cancellation. The next renewal of the lease tells the ledger.
    func reportHandlersThatDoNotStop() async {
        var known: [UInt64] = []
        await every(Self.progressInterval) {
            let runs = notStopping
            for run in runs where !known.contains(run.number) {
                logger.warning(
                    "the handler of \(run.identity) does not stop, and keeps its job and its slot; restart this worker to end it",
                    metadata: metadata(run))
            }
            if runs.map(\.number) != known { feed(.reportRequested) }
            known = runs.map(\.number)
        }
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
        await every(Self.progressInterval) {
            let progress: [(run: Run, progress: JobProgress)] = activeRuns.compactMap { run in
                run.handler.takeProgress().map { (run: run, progress: $0) }
            }
            if progress.isEmpty { return }
            do {
                try await store.note(progress.map { ($0.run.identity, $0.run.ownership.token, $0.progress) })
            } catch {
                logger.debug("progress could not be written: \(error)")
            }
            let events = progress.map { run, progress in
                run.arrival.job.event(.progress, attempt: run.ownership.attempt, details: progress.document)
            }
            feed(.events(events))
        }
    }
}

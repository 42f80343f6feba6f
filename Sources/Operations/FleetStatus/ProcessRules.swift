import FleetBroker
import FleetModel
import FleetOperator
import FleetStore

/// The rules that decide whether dispatchers and workers run and consume their queues.
extension Rules {
    // MARK: Dispatchers

    func leadership() {
        guard let overview = ledger?.overview else { return }
        if overview.leader == nil {
            add(
                .bad, "There is no leader: retries and scheduled jobs are stuck.",
                "start a dispatcher", command: "gaia dispatcher", isFix: true, link: .scheduled, fault: .leaderAbsent)
        }
        if overview.overdueSeconds >= Thresholds.overdueSeconds {
            // Without a leader, that is the fault. Paused jobs stay due until they are resumed.
            let isFault = overview.leader != nil && ledger?.pauses.isEmpty == true
            add(
                .bad,
                "\(Format.capped(overview.overdue)) jobs are overdue, the first by \(Format.span(overview.overdueSeconds)).",
                overview.leader == nil ? "start a dispatcher" : "check the dispatcher's log",
                command: overview.leader == nil ? "gaia dispatcher" : "see also gaia doctor",
                isFix: overview.leader == nil, link: .scheduled,
                fault: isFault ? .scheduledOverdue : nil,
                place: "scheduled jobs")
        }
    }

    // MARK: Workers

    private var present: [WorkerRecord] { ledger?.present ?? [] }

    /// The fault of jobs that no worker serves. Nil without any worker, because then that is the fault.
    private var unserved: Fault? { present.allSatisfy(\.isRelay) ? nil : .queueUnserved }

    private func remedy(forUnserved subsystem: String) -> Remedy {
        (ledger?.parts ?? StatusParts()).remedy(forUnserved: subsystem, present)
    }

    /// The remaining time of a worker's lease, in seconds.
    private func left(_ worker: WorkerRecord) -> Double { Double(worker.leaseMilliseconds) / 1_000 }

    private var recentlyLost: [WorkerRecord] {
        let names = Set(present.map(\.name))
        return (ledger?.workers ?? []).filter {
            $0.lostSeconds.map { $0 < Thresholds.lostSeconds } ?? false && !names.contains($0.name)
        }
    }

    func workers() {
        guard ledger != nil else { return }
        let shown = present.count { !$0.isRelay }
        if shown == 0 {
            return add(
                .bad, "There are no workers: no jobs run.", "start one", command: "gaia worker", isFix: true,
                link: .workers,
                fault: .workerAbsent)
        }
        if let all = ledger?.overview.workers, all > shown,
            present.count >= FleetStore.workersMax
        {
            add(
                .note,
                "Only \(Format.count(shown)) of \(Format.count(all)) workers are shown; totals leave out the rest.",
                "use the dashboards to see all", link: .workers)
        }
        let lapsed = present.filter { !$0.isRemote && left($0) <= 0 }
        if let longest = lapsed.map({ -left($0) }).max() {
            let whose = "The lease\(lapsed.count == 1 ? "" : "s") of \(Format.list(lapsed.map(\.name)))"
            add(
                .bad, "\(whose) expired \(Format.span(longest)) ago: other workers take over the jobs.",
                "check the process and its host, then restart it", link: .workers)
        }
        let lost = recentlyLost.filter { !$0.isRemote }
        if let latest = lost.compactMap(\.lostSeconds).min() {
            add(
                .warning,
                "\(Format.list(lost.map(\.name))) died \(Format.span(latest)) ago; other workers take over the jobs.",
                "check its log and the kernel log, then restart it", link: .workers)
        }
        let stalls = present.compactMap { worker in
            worker.load.compactMap(\.stalledSeconds).max().map { (name: worker.name, seconds: $0) }
        }
        if let longest = stalls.map(\.seconds).max() {
            let isExplained = present.flatMap(\.load).filter { $0.stalledSeconds != nil }.flatMap(\.notices).contains {
                $0.kind == .lockedJob || $0.kind == .refusedJob
            }
            add(
                .bad,
                "\(Format.list(stalls.map(\.name))) received jobs but claimed none for \(Format.span(Double(longest))).",
                isExplained
                    ? "see the alarm about its locked or refused jobs; a restart does not help"
                    : "look for the reason in its log or its /health/claims, then restart it", link: .workers,
                fault: .claimsStalled,
                place: "worker \(Format.list(stalls.map(\.name)))")
        }
        let late = present.filter { !$0.isRemote }.filter {
            left($0) > 0 && left($0) < Thresholds.leaseShare * Double($0.leaseWholeMilliseconds) / 1_000
        }
        if let longest = late.map({ $0.now - $0.reported }).max() {
            add(
                .warning, "No lease renewal from \(Format.list(late.map(\.name))) for \(Format.span(longest)).",
                "check its log and its connection to the database", link: .workers)
        }
    }

    /// Remote workers come and go, and others get their jobs. So this is never worse than a warning.
    func remoteWorkers() {
        let silent = (present.filter { left($0) <= 0 } + recentlyLost).filter(\.isRemote)
        if silent.isEmpty { return }
        add(
            .warning, "\(Format.list(silent.map(\.name))) stopped sending heartbeats; others get the jobs.",
            "check the process and its connection to gaia web", link: .workers)
    }

    // MARK: Backlogs

    func backlogs() {
        for backlog in ledger?.backlogs ?? [] where !backlog.unservedTypes.isEmpty {
            let name = backlog.subsystem.name
            let (why, remedy) =
                backlog.workers > 0
                ? (
                    "no live worker runs \(Format.list(backlog.unservedTypes))",
                    Remedy("start a worker of a release that does")
                )
                : (
                    "no worker serves \(name)",
                    backlog.subsystem.isRemote
                        ? Remedy("start gaia web and a pull worker") : self.remedy(forUnserved: name)
                )
            add(
                .bad, "Jobs wait in the backlog of \(name), but \(why).", remedy.advice,
                command: remedy.command, isFix: true, link: .init("Show the backlog", "/backlog"),
                fault: unserved, place: "backlog \(name)",
                summary: .init(
                    "Jobs wait in # backlogs, but no worker runs them",
                    backlog.workers > 0 ? Format.list(backlog.unservedTypes) : name))
        }
    }

    // MARK: Queues

    func consumers() {
        let pauses = ledger?.paused ?? Pauses([])
        let live = present.filter { left($0) > 0 }
        let served = Set(live.flatMap(\.subsystems))
        let consumed = Set(live.filter { !$0.isRemote }.flatMap(\.subsystems))
        var missing: [String] = []
        for queue in broker.queues {
            if queue.ready == nil || queue.consumers == nil {
                if queue.subsystem.map(served.contains) ?? true { missing.append(queue.name) }
            } else if queue.consumers == 0, queue.subsystem.map(pauses.isPaused(subsystem:)) != true {
                report(withoutConsumer: queue, consumed: consumed)
            }
        }
        if !missing.isEmpty {
            let what = missing.count == 1 ? "Missing queue" : "Missing queues"
            add(
                .bad, "\(what): \(Format.list(missing)).", "apply the topology", command: "gaia topology apply",
                isFix: true,
                link: .checks, fault: .queueMissing)
        }
    }

    /// - Parameter consumed: the subsystems whose queues a live worker should consume.
    private func report(withoutConsumer queue: BrokerSnapshot.Queue, consumed: Set<String>) {
        let (ready, place) = (queue.ready ?? 0, "queue \(queue.name)")
        func missingConsumer(although reason: String, _ advice: String, link: Alarm.Link) {
            add(
                .bad, "\(queue.name) has no consumer, although \(reason).", advice, link: link, fault: .consumerMissing,
                place: place, summary: .init("# queues have no consumer", queue.name))
        }
        /// - Parameter plural: the reason for several queues, if it names this one's subsystem.
        func stuck(but reason: String, plural: String? = nil, _ remedy: Remedy, link: Alarm.Link, fault: Fault? = nil) {
            guard ready > 0 else { return }
            let requests = ready == 1 ? "1 request" : "\(Format.count(ready)) requests"
            let content = queue.name == FleetBroker.enqueueQueue ? requests : Format.jobs(ready)
            add(
                .bad, "\(queue.name) has \(content), but \(reason).", remedy.advice, command: remedy.command,
                isFix: true,
                link: link, fault: fault, place: place,
                summary: .init(
                    "# queues have messages, but \(plural ?? reason)", "\(queue.name) (\(Format.count(ready)))"))
        }
        if queue.name == FleetBroker.enqueueQueue, let leader = ledger?.overview.leader?.name {
            missingConsumer(
                although: "\(leader) is the leader", "check the log of \(leader), then restart it", link: .checks)
        } else if queue.name == FleetBroker.enqueueQueue || queue.name == FleetBroker.orderedQueue {
            let advice = queue.name == FleetBroker.enqueueQueue ? "start one" : "check its log, or start one"
            stuck(
                but: "no dispatcher consumes from it", plural: "no dispatcher consumes from them",
                Remedy(advice, command: "gaia dispatcher"), link: .checks,
                fault: ledger?.overview.leader == nil ? nil : .consumerMissing)
        }
        guard let subsystem = queue.subsystem else { return }
        // Then ``notices()`` reports the cause.
        let notices = present.flatMap(\.load).filter { $0.name == subsystem }.flatMap(\.notices)
        if notices.contains(where: { $0.kind == .noQueue }) { return }
        if let feature = ledger?.parts.offSubsystems[subsystem] {
            let remedy = Remedy("remove it from features.off, then restart the processes")
            stuck(but: "the feature \(feature) is off", remedy, link: .checks, fault: .queueUnserved)
        } else if ledger?.isRemote(subsystem) == true {
            let remedy = Remedy("start gaia web; if it runs, check its log")
            stuck(
                but: "no gaia web consumes from it", plural: "no gaia web consumes from them", remedy, link: .workers,
                fault: .webAbsent)
        } else if consumed.contains(subsystem) {
            let advice = "check /health/broker of the workers, then restart them"
            missingConsumer(although: "there are workers for \(subsystem)", advice, link: .workers)
        } else {
            stuck(
                but: "no worker serves \(subsystem)", plural: "no worker serves them", remedy(forUnserved: subsystem),
                link: .workers, fault: unserved)
        }
    }
}

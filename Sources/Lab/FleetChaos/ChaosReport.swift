import FleetHost
import FleetLab
import FleetModel

/// The result of a run.
package struct ChaosReport: Sendable {
    private struct Count {
        let name: String
        let value: Int
    }

    /// Why the run ended early: a fault could not be injected, so the run proves nothing. nil if all were injected.
    package let failure: ChaosError?
    package private(set) var violations: [Violation]
    private let seed: UInt64
    private let checker: Checker
    private var evidence: Evidence { checker.evidence }

    /// The memory, descriptors, threads and sockets of the fleet's processes.
    package var footprint: Footprint { evidence.footprint }

    init(_ options: ChaosOptions, _ evidence: Evidence, failure: ChaosError?) {
        self.failure = failure
        seed = options.seed
        checker = Checker(evidence)
        violations = checker.violations()
    }

    mutating func add(_ failures: [String]) {
        violations += failures.map { Violation(invariant: "processes stop normally", text: $0, keys: []) }
    }

    package func text(verbose: Bool) -> PrintableText {
        var parts: [PrintableText] = []
        if verbose { parts.append(injections.map(PrintableText.init(_:)).joined(separator: "\n")) }
        let faultCounts = Fault.allCases.compactMap { fault -> [String]? in
            let count = evidence.injections.count { $0.injection.fault == fault }
            return count > 0 ? [fault.rawValue, Terminal.grouped(count)] : nil
        }
        if !faultCounts.isEmpty { parts.append(Terminal.table(["fault", "injections"], faultCounts)) }
        parts.append(Terminal.table(["what", "count"], counts.map { [$0.name, Terminal.grouped($0.value)] }))
        if !recoveries.isEmpty { parts.append(Terminal.table(["fault", "recovery"], recoveries)) }
        let rescueSeconds = checker.rescueSeconds
        if !rescueSeconds.isEmpty {
            let spread = Spread(rescueSeconds.map { .milliseconds(Int($0 * 1_000)) })
            parts.append("time from the kill of a worker until another worker claimed its jobs:\n" + spread.text)
        }
        if violations.isEmpty {
            parts.append("All \(Checker.invariants) guarantees held.")
        } else {
            let lines = violations.map { violation -> PrintableText in
                "VIOLATED  \(violation.invariant): \(violation.text)"
                    + (violation.keys.isEmpty ? "" : "\n          \(violation.keys.joined(separator: ", "))")
            }
            parts.append((["seed \(seed)"] + lines).joined(separator: "\n"))
            if !timelines.isEmpty { parts.append(PrintableText(lines: timelines.joined(separator: "\n\n"))) }
        }
        return parts.joined(separator: "\n\n")
    }

    /// One line for each injection, with the evidence that it happened.
    private var injections: [String] {
        evidence.injections.map {
            "\(Seconds.text($0.began.inSeconds)) to \(Seconds.text($0.ended.inSeconds))  \($0.injection.fault.rawValue): \($0.evidence)"
        }
    }

    /// A row for each fault whose recovery the harness waited for.
    private var recoveries: [[String]] {
        evidence.injections.filter { $0.outcome.recovery != nil || !$0.outcome.stuck.isEmpty }.map {
            record -> [String] in
            [record.injection.fault.rawValue, record.outcome.recovery.map(Terminal.seconds) ?? "never"]
        }
    }

    /// The histories of some jobs for which a guarantee was violated.
    private var timelines: [String] {
        // What a job of a pipeline may do depends on the other jobs of its run.
        let keys = violations.flatMap { $0.keys.prefix(2) }.flatMap { key in
            evidence.pipelines.first { $0.keys.contains(key) }?.keys ?? [key]
        }
        return Array(Set(keys)).sorted().prefix(10).map { Timeline(evidence, key: $0).text }
    }

    private var counts: [Count] {
        func journal(_ outcome: JournalEntry.Outcome) -> Int {
            evidence.journal.filter { $0.outcome == outcome }.count
        }
        let jobs = evidence.ledger.filter { !ProbeJobs.isProbe($0.key) && !Pipeline.has($0.key) }
        let states = Dictionary(grouping: jobs.values, by: \.state).mapValues(\.count)
        let effects = evidence.effects.filter { $0.step == .effect && $0.isAccepted && $0.stepName == nil }
        let acknowledged = Set(evidence.journal.filter { $0.outcome == .ok }.map(\.key))
        var counts = [
            Count(name: "enqueues confirmed", value: journal(.ok)),
            Count(name: "enqueues failed", value: journal(.failed)),
            Count(name: "enqueues with unknown outcome", value: journal(.unknown)),
            Count(name: "transactions rolled back", value: journal(.rolledBack)),
            Count(name: "jobs confirmed", value: acknowledged.count),
            Count(
                name: "jobs lost with a queue or a commit",
                value: acknowledged.subtracting(evidence.ledger.keys).count),
            Count(name: "changes of jobs lost with a commit", value: checker.losses.changes.count),
            Count(
                name: "results lost with a queue", value: checker.losses.results.count { evidence.results[$0] == nil }),
        ]
        for (state, count) in states.sorted(by: { $0.key < $1.key }) {
            counts.append(
                Count(
                    name: state == "scheduled" ? "jobs that wait for failed or absent jobs" : "jobs \(state)",
                    value: count))
        }
        let pulled = Set(evidence.workload.items.filter(\.kind.isPulled).map(\.key))
        let returned = evidence.transitions.filter { $0.oldState == "running" && $0.newState == "queued" }
        let affected = Set(effects.map(\.key))
        let grouped = evidence.workload.items.filter { affected.contains($0.key) }.compactMap(\.group)
        counts += [
            Count(name: "groups with effects", value: Set(grouped).count),
            Count(name: "jobs of groups with effects", value: grouped.count),
            Count(name: "pull jobs and tasks confirmed", value: pulled.intersection(acknowledged).count),
            Count(
                name: "pull jobs and tasks returned to the backlog", value: returned.count { pulled.contains($0.key) }),
            Count(
                name: "jobs that ran after upstream jobs",
                value: evidence.workload.items.count {
                    !$0.after.isEmpty && evidence.ledger[$0.key]?.state == "succeeded"
                }),
            Count(name: "effects accepted", value: effects.count),
            Count(name: "effects repeated by a later claim", value: effects.count - affected.count),
            Count(
                name: "effects rejected for an outdated token", value: evidence.effects.filter { !$0.isAccepted }.count),
            Count(name: "results received", value: evidence.results.values.reduce(0) { $0 + $1.values.reduce(0, +) }),
            Count(
                name: "results repeated with the same id",
                value: evidence.results.values.reduce(0) { $0 + $1.values.reduce(-1, +) }),
            Count(
                name: "conflicting messages in gaia.dead",
                value: evidence.deadLetters.count { $0.reason == "conflict" }),
            Count(
                name: "good jobs discarded after three lost workers",
                value: evidence.workload.items.count { $0.kind != .poison && checker.isTakenForPoison($0.key) }),
            Count(name: "processes that ended", value: evidence.ends.count),
            Count(name: "most database connections", value: evidence.footprint.connectionsMost),
            Count(name: "most memory of a process, MB", value: evidence.footprint.most(\.residentBytes) >> 20),
            Count(name: "most descriptors of a process", value: evidence.footprint.most(\.descriptors)),
            Count(name: "most threads of a process", value: evidence.footprint.most(\.threads)),
        ]
        return counts + pipelineCounts
    }

    private var pipelineCounts: [Count] {
        func finished(_ kind: String) -> Int { evidence.steps.count { $0.kind == kind && $0.state == "succeeded" } }
        let pipelines = evidence.pipelines
        let effects = evidence.effects.filter(\.isAccepted).compactMap { effect in
            effect.stepName.map { "\(effect.key)/\($0)" }
        }
        return [
            Count(name: "runs", value: pipelines.count),
            Count(name: "runs of pull workers", value: pipelines.count(where: \.isPulled)),
            Count(name: "runs with a discarded job", value: pipelines.count { $0.ending == .fails }),
            Count(name: "runs cancelled", value: pipelines.count { $0.ending == .isCancelled }),
            Count(
                name: "clean-up jobs succeeded",
                value: pipelines.count { evidence.ledger[$0.key(.tidy)]?.state == "succeeded" }),
            Count(name: "steps recorded", value: finished("step")),
            Count(name: "steps repeated because they were not recorded", value: effects.count - Set(effects).count),
            Count(
                name: "indeterminate steps resolved",
                value: evidence.transitions.count { Pipeline.has($0.key) && $0.oldState == "indeterminate" }),
            Count(name: "sleeps ended", value: finished("sleep")),
            Count(name: "signals read", value: finished("signal")),
            Count(name: "calls answered", value: finished("call")),
        ]
    }
}

/// The history of one job, from all records.
struct Timeline {
    let key: String
    private let lines: [(at: Double, text: String)]

    init(_ evidence: Evidence, key: String) {
        self.key = key
        var lines: [(at: Double, text: String)] = evidence.journal.filter { $0.key == key }.map {
            (
                $0.at.inSeconds,
                "producer  \($0.route.rawValue): \($0.outcome.rawValue), payload '\($0.nonce)' \($0.why)"
            )
        }
        let lost = evidence.injections.flatMap(\.outcome.lostChanges).map { ($0, "lost      ") }
        lines += (evidence.transitions.map { ($0, "ledger    ") } + lost).filter { $0.0.key == key }.map {
            line, label in
            let worker = line.worker.flatMap { evidence.workerNames[$0] } ?? ""
            return (
                line.at - evidence.epoch,
                "\(label)\(line.oldState ?? "-") → \(line.newState), token \(line.token), owner \(worker) epoch \(line.epoch ?? 0), by \(line.application)"
            )
        }
        lines += evidence.effects.filter { $0.key == key }.map {
            (
                $0.at.inSeconds,
                "target    \($0.stepName ?? $0.step.rawValue) with token \($0.token), process \($0.process), payload '\($0.nonce)'"
                    + ($0.lock.map { " lock \($0)" } ?? "") + ($0.lockToken.map { " token \($0)" } ?? "")
                    + ($0.isAccepted ? "" : ": rejected")
            )
        }
        if let first = lines.map(\.at).min(), let last = lines.map(\.at).max() {
            for record in evidence.injections
            where record.ended.inSeconds > first - 5 && record.began.inSeconds < last + 5 {
                lines.append(
                    (record.began.inSeconds, "fault     \(record.injection.fault.rawValue): \(record.evidence)"))
                lines.append((record.ended.inSeconds, "          \(record.injection.fault.rawValue) ended"))
            }
        }
        if let row = evidence.ledger[key] {
            lines.append(
                (
                    .infinity,
                    "final     \(row.state), token \(row.token), attempt \(row.attempt), crashes \(row.crashes), errors \(row.errors.prefix(600))"
                ))
        }
        let results = evidence.results[key] ?? [:]
        lines.append((.infinity, "results   \(results.map { "\($0.key) × \($0.value)" }.joined(separator: ", "))"))
        self.lines = lines.sorted { $0.at < $1.at }
    }

    var text: String {
        "\(key)\n" + lines.map { "  \($0.at.isFinite ? Seconds.text($0.at) : "") \($0.text)" }.joined(separator: "\n")
    }
}

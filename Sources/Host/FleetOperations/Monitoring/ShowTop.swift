import AMQPClient
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

/// One screen of `gaia top`. Rates take several readings, so `gaia web` watches the fleet while somebody asks.
package struct ShowTop: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let lines: [String]
        /// Whether both servers have answered.
        package let complete: Bool
        /// Whether it has rates, or will not get them soon.
        package let settled: Bool
    }

    package static let endpoint = Endpoint(
        .get, "/v1/top", needs: .grant(.view), .admin,
        "Get one screen of `gaia top`. Its form can change with each release; for programs, use `/v1/status`.",
        share: share)
    /// Each keeps a thread busy while it lays out its screen.
    package static let share = Share("screens of gaia top", total: 16, perPrincipal: 2)

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        guard let watch = context.watch else { throw Problem(.notFound, "this process does not watch the fleet") }
        return Self.screen(of: watch.use(), for: context.access)
    }

    package static func screen(of watch: StatusWatch, for access: JobAccess) -> Answer {
        let (frame, isSettled) = watch.frame(hiding: access.hides)
        let alarms: [PrintableText] = frame.alarms.map { alarm in
            let text = alarm.text(hiding: access.hides, quotes: access.hidesTexts)
            return StatusView.Warning(level: alarm.level.rawValue, text: text, remedy: alarm.remedy).line
        }
        let health: PrintableText = frame.isComplete ? "✓ no problems" : "connecting …"
        let workers = frame.workers.filter { !$0.record.isRelay }.map { WorkerView($0, access) }
        let parts: [PrintableText] = [
            summary(frame), alarms.isEmpty ? health : alarms.joined(separator: "\n"), subsystems(frame),
            WorkerView.table(workers, isBrief: true),
        ]
        let text: PrintableText = parts.joined(separator: "\n\n")
        let lines = text.description.split(separator: "\n", omittingEmptySubsequences: false).map { String($0) }
        return Answer(lines: lines, complete: frame.isComplete, settled: isSettled)
    }

    private static func summary(_ frame: FleetFrame) -> PrintableText {
        guard let overview = frame.overview else { return "the ledger has not answered yet" }
        let absent = overview.isStandby ? "unknown on a standby" : "none"
        let leader: String = overview.leader.map { "\($0.name), term \($0.term)" } ?? absent
        return """
            leader: \(leader); workers: \(overview.workers); jobs/s: \(Format.rate(frame.ended))
            scheduled: \(Format.capped(overview.scheduledJobs)), \(Format.capped(overview.overdue)) of them due; \
            paused: \(Format.capped(overview.held)); discarded: \(Format.capped(overview.discardedJobs))
            """
    }

    private static func subsystems(_ frame: FleetFrame) -> PrintableText {
        let head = ["subsystem", "ready", "taken", "done/s", "discarded/s", "retried/s", "wait p95", "run p95"]
        let rows = frame.subsystems.map { row -> [String] in
            let rates = row.rates ?? SubsystemRates()
            // If some workers do not report, a rate is a minimum.
            func rate(_ value: Double?) -> String { (value != nil && rates.silent > 0 ? "≥" : "") + Format.rate(value) }
            let more = (row.backlog?.waiting ?? 0) >= FleetStore.countMax ? "+" : ""
            let ready: String = Format.count(row.ready) + more
            return [
                row.name, ready, Format.count(row.unacknowledged), rate(rates.ended), rate(rates.failed),
                rate(rates.retried), Format.time(rates.queued.quantile(0.95)), Format.time(rates.run.quantile(0.95)),
            ]
        }
        return Terminal.table(head, rows)
    }
}

extension WebContext {
    /// The watch for ``ShowTop``. You must run it.
    package func topWatch() throws -> OnDemand<StatusWatch> {
        var (amqp, database) = (configuration.amqp, configuration.database)
        (amqp.connectionName, database.applicationName) = ("\(configuration.name) top", "\(configuration.name) top")
        let (management, parts) = (try settings.management(fallback: amqp), try settings.statusParts())
        let known = settings.features.subsystems
        return OnDemand(idleTime: .seconds(60)) { [amqp, database] in
            StatusWatch(
                amqp: amqp, database: database, management: management, known: known, parts: parts,
                interval: .seconds(1))
        }
    }
}

import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore
import Foundation

/// `gaia cron`
struct CronCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cron", abstract: "Manage cron schedules.",
        discussion: """
            Each tick of a schedule creates at most one job, no matter how many dispatchers run. The job's key is \
            cron/NAME/TICK. 'gaia cron show' lists the ticks that created none.
            """,
        subcommands: [Set.self, List.self, Show.self, Run.self, Pause.self, Resume.self, Remove.self])

    /// `gaia cron set`
    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Add or change a schedule.",
            discussion: """
                --every takes the five fields of cron, MINUTE HOUR DAY MONTH WEEKDAY, as in '30 7 * * mon-fri', or one of \
                @hourly, @daily, @weekly, @monthly, @yearly. The times are local times in --zone. If daylight saving time \
                skips a time, the job runs right after the change. If a time occurs twice, the job runs once, but an hourly \
                schedule runs in both hours.

                The same schedule again changes nothing. A changed schedule stays paused, and keeps its due ticks unless \
                --every or --zone change.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Option(name: .long, help: "The cron expression.")
        var every: String
        @Option(name: .long, help: "The job type.")
        var type: String
        @Option(name: .long, help: "The payload as JSON.")
        var payload = "{}"
        @Option(name: .long, help: "The time zone, such as Europe/Berlin.")
        var zone = "UTC"
        @Option(name: .long, help: "What to do with ticks that were missed while no dispatcher ran: skip, last or all.")
        var catchUp = CronCatchUp.last.rawValue
        @Option(name: .long, help: "What a tick does while an earlier job has not ended: allow, skip or wait.")
        var overlap = CronOverlap.allow.rawValue
        @OptionGroup(title: "Options of each job") var options: JobOptions

        func run() async throws {
            try await report {
                let loaded = try settings.load()
                let schedule = try checked(payloadBytesMax: loaded.shared.payloadBytesMax)
                try loaded.features.require(subsystems: [schedule.job.type.subsystem])
                let answer = try await loaded.withMigratedStore("gaia cron set") { store in
                    if let refusal = try await store.knownTypes().refusal(of: schedule.job.type) {
                        throw ProcessFailure(.usage, "--type: \(refusal)")
                    }
                    return try await store.put(schedule)
                }
                let parts = [answer.remark, answer.isPaused ? nil : "next job at \(answer.nextAt)"]
                Terminal.print("\(name): \(parts.compactMap(\.self).joined(separator: "; "))")
            }
        }

        private func usage(_ text: String) -> ProcessFailure { ProcessFailure(.usage, text) }

        private func checked(payloadBytesMax: Int) throws -> CronSchedule {
            guard !name.isEmpty, name.utf8.count <= CronSchedule.nameBytesMax, Job.flaw(inKey: name) == nil else {
                throw usage("the name must be 1 to \(CronSchedule.nameBytesMax) bytes of printable text")
            }
            guard let catchUp = CronCatchUp(rawValue: catchUp) else {
                throw usage("--catch-up must be skip, last or all")
            }
            guard let overlap = CronOverlap(rawValue: overlap) else {
                throw usage("--overlap must be allow, skip or wait")
            }
            var schedule: CronSchedule
            do {
                schedule = CronSchedule(
                    name: name, expression: try CronExpression(every), zone: zone,
                    type: try JobType(validating: type), payload: try RawJSON(payload).text, catchUp: catchUp,
                    overlap: overlap)
            } catch let error as InvalidCronExpression {
                throw usage("--every: \(error)")
            } catch let error as JobTypeError {
                throw usage("--type: \(error)")
            } catch {
                throw usage("--payload: \(error)")
            }
            guard schedule.payload.utf8.count <= payloadBytesMax else {
                throw usage("--payload can have at most \(payloadBytesMax) bytes")
            }
            try options.apply(to: &schedule.job)
            return schedule
        }
    }

    /// A schedule as JSON.
    private struct View: Encodable {
        struct Tick: Encodable {
            let tick, reason: String
            let job: String?
        }

        let name, every, zone, type, payload, catchUp, overlap, state, next: String
        let deadline, backoff, replyTo, correlationId, subject, fault, waitsFor, last: String?
        let attempts: Int?
        let urgent, paused: Bool
        let skipped: Int
        let skippedTicks: [Tick]?

        init(_ record: CronRecord, _ ticks: [SkippedTick]? = nil) {
            (name, every, zone, type, payload) = (
                record.name, record.expression, record.zone, record.type, record.payload
            )
            (catchUp, overlap, state, next) = (record.catchUp, record.overlap, record.state, record.nextAt)
            (deadline, backoff, attempts) = (record.deadline.map(Backoff.text), record.backoff, record.attemptsMax)
            (replyTo, correlationId, subject) = (record.replyTo, record.correlationID, record.subject)
            (fault, waitsFor, last) = (record.fault, record.waitsFor, record.lastAt)
            (urgent, paused, skipped) = (record.isUrgent, record.paused, record.skipped)
            skippedTicks = ticks?.map { Tick(tick: $0.tick, reason: $0.reason.rawValue, job: $0.job?.description) }
        }
    }

    /// `gaia cron list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the schedules.")

        @OptionGroup var settings: SettingsOptions
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let records = try await settings.load().withMigratedStore("gaia cron list") { try await $0.schedules() }
                if json { return Terminal.print(try Terminal.json(records.map { View($0) })) }
                let rows = records.map { record -> [String] in
                    [
                        record.name, record.expression, record.zone, record.type, record.catchUp, record.overlap,
                        record.state, record.paused ? "-" : record.nextAt, record.lastAt ?? "-",
                        Terminal.grouped(record.skipped),
                    ]
                }
                Terminal.print(
                    Terminal.table(
                        [
                            "schedule", "every", "zone", "type", "catch up", "overlap", "state", "next", "last",
                            "skipped",
                        ],
                        rows))
            }
        }
    }

    /// `gaia cron show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Show a schedule and the ticks that it has skipped.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Flag(name: .long, help: "Print JSON, with all skipped ticks that the ledger has.")
        var json = false

        private static let ticksMax = 50

        func run() async throws {
            try await report {
                let (record, ticks) = try await settings.load().withMigratedStore("gaia cron show") { store in
                    guard let record = try await store.schedule(named: name) else { throw CronCommand.notFound(name) }
                    return (record, try await store.skippedTicks(of: name))
                }
                if json { return Terminal.print(try Terminal.json(View(record, ticks))) }
                let facts =
                    record.facts + [
                        ("payload", record.payload), ("next", record.paused ? "-" : record.nextAt),
                        ("last", record.lastAt ?? "-"),
                    ]
                Terminal.print(Terminal.table(["schedule", record.name], facts.map { [$0.0, $0.1] }))
                if ticks.isEmpty { return }
                let rows = ticks.prefix(Self.ticksMax).map {
                    [$0.tick, $0.reason.rawValue, $0.reason.explanation(job: $0.job)]
                }
                Terminal.print("\n" + Terminal.table(["skipped tick", "reason", "why"], rows))
                if ticks.count > rows.count { Terminal.print("to see older ticks, add --json") }
            }
        }
    }

    /// `gaia cron run`
    struct Run: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Create a job of a schedule now.",
            discussion: """
                This also works for a paused schedule, and does not move its next tick. The job's key is cron/NAME/run-ID. \
                Exit status 65 if the schedule allows no overlap and an earlier job has not ended.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Option(
            name: .long, help: "Names the run, so that repeating the command creates no second job; default: random.")
        var id: String?
        @Flag(name: .long, help: "Create the job even if an earlier one has not ended.")
        var force = false

        func validate() throws {
            if let id, !CronRunAnswer.isID(id) { throw ValidationError("--id: \(CronRunAnswer.idRule)") }
        }

        func run() async throws {
            try await report {
                let answer = try await settings.load().withMigratedStore("gaia cron run") {
                    try await $0.runSchedule(name, id: id ?? UUID().uuidString.lowercased(), ignoresOverlap: force)
                }
                guard let answer else { throw CronCommand.notFound(name) }
                switch answer.outcome {
                case .scheduled, .duplicate: Terminal.print("\(answer.job) \(answer.outcome.rawValue)")
                case .conflict:
                    throw ProcessFailure(
                        .refused, "another producer has used the key \(answer.job); choose another --id")
                case .overlap:
                    throw ProcessFailure(
                        .refused,
                        "\(answer.job) has not ended, and the schedule allows no overlap; wait, or add --force")
                }
            }
        }
    }

    /// `gaia cron pause`
    struct Pause: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Pause a schedule; when you resume it, --catch-up decides about its missed ticks.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(name, settings, "paused") { try await $0.pauseSchedule($1, true) }
        }
    }

    /// `gaia cron resume`
    struct Resume: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "Resume a paused schedule.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(name, settings, "resumed") { try await $0.pauseSchedule($1, false) }
        }
    }

    /// `gaia cron remove`
    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Remove a schedule; jobs that it already created stay.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(name, settings, "removed") { try await $0.removeSchedule($1) }
        }
    }

    private static func notFound(_ name: String) -> ProcessFailure {
        ProcessFailure(.notFound, "there is no schedule '\(name)'; to see all: gaia cron list")
    }

    private static func change(
        _ name: String, _ settings: SettingsOptions, _ word: String,
        _ change: @escaping @Sendable (FleetStore, String) async throws -> Bool
    ) async throws {
        try await report {
            guard try await settings.load().withMigratedStore("gaia cron", { try await change($0, name) }) else {
                throw notFound(name)
            }
            Terminal.print("\(name): \(word)")
        }
    }
}

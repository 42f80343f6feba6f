import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetStore
import SchedulesCapability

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
            commandName: "set", abstract: "Add or change a schedule.",
            discussion: """
                --every takes the five fields of cron, MINUTE HOUR DAY MONTH WEEKDAY, as in '30 7 * * mon-fri', or one of \
                @hourly, @daily, @weekly, @monthly, @yearly. The times are local times in --zone. If daylight saving time \
                skips a time, the job runs right after the change. If a time occurs twice, the job runs once, but an hourly \
                schedule runs in both hours.

                A day of the month can also be L (the last), L-2, LW or 15W (the nearest workday). A day of the week can also be \
                mon#1 (the first Monday) or friL (the last Friday).

                --every also takes an interval, such as '@every 10s', with the unit s, m, h or d. Its ticks are its multiples \
                since 1970, and it has no zone.

                The same schedule again changes nothing. A changed schedule stays paused, and keeps its due ticks unless \
                --every or --zone change.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Option(help: "The cron expression, or an interval.")
        var every: String
        @Option(help: "The job type.")
        var type: String
        @Option(help: .json("The payload."))
        var payload = "{}"
        @Option(help: "The time zone, such as Europe/Berlin.")
        var zone = "UTC"
        @Option(help: "What to do with ticks that were missed while no dispatcher ran.")
        var catchUp = CronCatchUp.last
        @Option(help: "What a tick does while an earlier run has not ended.")
        var overlap = CronOverlap.allow
        @OptionGroup(title: "Options of each job") var options: JobArguments

        func run() async throws {
            let answer = try await settings.load().perform(SetSchedule(checked()))
            let parts = [answer.message, answer.nextAt.map { "next tick at \($0)" }]
            Terminal.print("\(name): \(parts.compactMap(\.self).joined(separator: "; "))")
        }

        private func usage(_ text: String) -> ProcessFailure { ProcessFailure(.usage, text) }

        private func checked() throws -> CronSchedule {
            let json = try RawJSON(option: "--payload", payload)
            var schedule: CronSchedule
            do {
                schedule = CronSchedule(
                    name: name, expression: try CronExpression(every), zone: zone,
                    type: try JobType(validating: type), payload: json.text, catchUp: catchUp,
                    overlap: overlap)
            } catch let error as InvalidCronExpression {
                throw usage("--every: \(error)")
            } catch let error as JobTypeError {
                throw usage("--type: \(error)")
            }
            guard options.expiresAt == nil else { throw usage("each tick needs its own expiry; use --expires-in") }
            try options.apply(to: &schedule.job)
            let document = JobDocument(job: schedule.job, payload: schedule.payload, delay: nil, cron: schedule.cron)
            if let flaw = document.flawInOptions { throw usage(flaw) }
            return schedule
        }
    }

    /// `gaia cron list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "list", abstract: "List the schedules.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            var schedules: [ScheduleView] = []
            var page: [ScheduleView]
            repeat {
                page = try await loaded.perform(ListSchedules(after: schedules.last?.name)).schedules
                schedules += page
            } while page.count == ListSchedules.pageMax
            if format.json { return try CronCommand.print(json: schedules) }
            let rows = schedules.map { schedule -> [String] in
                [
                    schedule.name, schedule.every, schedule.zone, schedule.type, schedule.catchUp, schedule.overlap,
                    schedule.state, schedule.paused ? "-" : schedule.nextAt, schedule.lastAt ?? "-",
                    Terminal.grouped(schedule.skipped), schedule.tally ?? "-",
                ]
            }
            let head = [
                "schedule", "every", "zone", "type", "catch up", "overlap", "state", "next", "last", "skipped",
                "latest runs",
            ]
            Terminal.print(Terminal.table(head, rows))
        }
    }

    /// `gaia cron show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show", abstract: "Show a schedule, its latest runs and its skipped ticks.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Flag(help: "Print JSON, with all skipped ticks that the ledger has.")
        var json = false

        private static let ticksMax = 50

        func run() async throws {
            let schedule = try await settings.load().perform(ShowSchedule(name))
            if json { return try CronCommand.print(json: schedule) }
            let facts =
                schedule.facts + [
                    ("payload", schedule.payload?.text ?? "-"), ("next", schedule.paused ? "-" : schedule.nextAt),
                    ("last", schedule.lastAt ?? "-"),
                ]
            Terminal.print("\(schedule.name)")
            for (name, value) in facts { Terminal.print(Terminal.field(name, value, width: 16)) }
            let runs = schedule.runs.map { [$0.run, $0.at, $0.state, $0.code ?? "", $0.job ?? ""] }
            if !runs.isEmpty {
                Terminal.print("\n" + Terminal.table(["run", "started", "outcome", "code", "job"], runs))
            }
            guard let ticks = schedule.skippedTicks, !ticks.isEmpty else { return }
            let rows = ticks.prefix(Self.ticksMax).map { tick -> [String] in
                let why = SkippedTick.Reason(rawValue: tick.reason)?.explanation(
                    job: tick.job.flatMap { JobIdentity($0) })
                return [tick.tick, tick.reason, why ?? ""]
            }
            Terminal.print("\n" + Terminal.table(["skipped tick", "reason", "why"], rows))
            if ticks.count > rows.count { Terminal.print("to see older ticks, add --json") }
        }
    }

    /// `gaia cron run`
    struct Run: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "run", abstract: "Create a job of a schedule now.",
            discussion: """
                This also works for a paused schedule, and does not move its next tick. The job's key is cron/NAME/run-ID. \
                Exit status 65 if the schedule allows no overlap and an earlier run has not ended.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The schedule's name.")
        var name: String
        @Option(help: "Names the run; default: random.")
        var id: String?
        @Flag(help: "Create the job even if an earlier one has not ended.")
        var force = false

        func run() async throws {
            let answer = try await settings.load().perform(RunSchedule(name, id: id, force: force))
            Terminal.print("\(answer.job) \(answer.status)")
        }
    }

    /// `gaia cron pause`
    struct Pause: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "pause",
            abstract: "Pause a schedule; when you resume it, --catch-up decides about its missed ticks.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(PauseSchedule(name, true), settings)
        }
    }

    /// `gaia cron resume`
    struct Resume: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "resume", abstract: "Resume a paused schedule.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(PauseSchedule(name, false), settings)
        }
    }

    /// `gaia cron remove`
    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove", abstract: "Remove a schedule; jobs that it already created stay.")
        @OptionGroup var settings: SettingsOptions
        @Argument var name: String
        func run() async throws {
            try await CronCommand.change(RemoveSchedule(name), settings)
        }
    }

    /// Numbers in payloads keep all their digits.
    private static func print(json value: some Encodable) throws {
        Terminal.print(
            PrintableText(json: RawJSON(unchecked: try PayloadCoding.encode(value, snakeCase: true)).indented))
    }

    private static func change<Request: FleetOperation>(_ request: Request, _ settings: SettingsOptions) async throws
    where Request.Answer == Changed {
        let answer = try await settings.load().perform(request)
        Terminal.print("\(answer.name): \(answer.outcome)")
    }
}

extension CronCatchUp: ExpressibleByArgument {}
extension CronOverlap: ExpressibleByArgument {}

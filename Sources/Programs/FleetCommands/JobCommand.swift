import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetStatus
import FleetStore

/// `gaia job`
struct JobCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "job", abstract: "Find, show, explain, cancel, signal, resolve or retry jobs.",
        subcommands: [
            List.self, Show.self, Steps.self, Logs.self, Explain.self, Tree.self, Cancel.self, Signal.self,
            Resolve.self,
            Retry.self, RunNow.self, Reschedule.self, Wake.self, Lost.self,
        ])

    /// `gaia job list`
    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the jobs in the ledger, the newest first.",
            discussion: """
                It does not find jobs that are still only in a queue. It searches until it has enough jobs, so a search by type or \
                state alone can read the whole ledger. --from shortens that.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var filter: JobFilterOptions
        @Option(help: "Continue an earlier list, which has printed this value.")
        var after: String?
        @Option(help: "The maximum number to list.")
        var limit = 50
        @OptionGroup var format: OutputFormat

        func validate() throws {
            guard (1...100_000).contains(limit) else { throw ValidationError("--limit must be from 1 to 100000") }
        }

        func run() async throws {
            let loaded = try settings.load()
            var (jobs, next, total): ([ListJobs.Summary], String?, JobCount) = ([], after, JobCount())
            repeat {
                let answer = try await loaded.perform(
                    ListJobs(filter.fields, after: next, limit: min(limit - jobs.count, ListJobs.jobsMax)))
                if next == after, let notice = answer.notice { Terminal.error("gaia: \(notice)") }
                jobs += answer.jobs
                next = answer.next
                total = JobCount(jobs: max(answer.total, jobs.count), isExact: answer.totalIsExact)
            } while next != nil && jobs.count < limit
            if next == nil, after == nil { total = JobCount(jobs: jobs.count) }
            if format.json {
                if let next { Terminal.error("gaia: there can be more; add \(shell: "--after \(next)")") }
                return Terminal.print(try Terminal.json(jobs))
            }
            if jobs.isEmpty {
                return Terminal.print("no jobs found; jobs that are still only in a queue are not searched")
            }
            let rows = jobs.map {
                [
                    "\($0.subsystem)/\($0.key)", $0.type, $0.wait ?? $0.state, "\($0.attempt)", $0.createdAt,
                    $0.subject ?? "-",
                ]
            }
            Terminal.print(Terminal.table(["job", "type", "state", "attempt", "created", "subject"], rows))
            Terminal.print("\(total.text)\(next.map { "; for older ones, add \(shell: "--after \($0)")" } ?? "")")
        }
    }

    /// `gaia job show`
    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show", abstract: "Show everything that the ledger has about a job.",
            discussion: "Exit status 66 if no job has this key.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var job: JobArgument
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let found = try await settings.load().perform(FindJobs(job.key, in: job.subsystem)).jobs
            if found.isEmpty { throw ProcessFailure(.notFound, "\(job.absence): gaia status") }
            Terminal.print(format.json ? found.jsonList : found.map { JobView($0).text }.joined(separator: "\n\n"))
        }
    }
}

extension JobCommand {
    /// The only job among those with a key; nil if there is none.
    ///
    /// - Throws: ``ProcessFailure`` if several subsystems use the key.
    static func only(_ records: [RawJSON], _ key: String) throws -> JobIdentity? {
        let found = records.map { JobView($0).identity }
        guard found.count <= 1 else {
            let names = found.map(\.subsystem).joined(separator: ", ")
            throw ProcessFailure(.usage, "the key '\(key)' exists in \(names); choose one with --subsystem")
        }
        return found.first
    }

    /// `gaia job tree`
    struct Tree: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "tree", abstract: "Draw the jobs that a job waits for, and those that wait for it.",
            discussion: """
                Many jobs with the same type and state share a line. Exit status 66 if no job has this key and none waits for it.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var job: JobArgument
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            // Others can wait for a job that has not arrived.
            guard let identity = try await job.lookUp(loaded) ?? job.named else {
                throw ProcessFailure(.notFound, "no job has the key '\(job.key)'")
            }
            let tree = try await loaded.perform(ShowJobTree(identity))
            try format.print(tree, or: tree.text)
        }
    }

    /// `gaia job cancel`
    struct Cancel: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "cancel", abstract: "Cancel a job.",
            discussion: """
                A job that has not started never runs. A job with steps first stops its called children, and undoes its steps. \
                A discarded job that has steps to undo is given up, and undoes them. \
                For a running job, the task of its handler is cancelled; most handlers stop within \
                a second. If you name the subsystem, you can also cancel a job that no worker has claimed yet: it ends when it is \
                delivered. Exit status 66 if no job has this key, 65 if the job has already finished.
                """)

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var job: JobArgument
        @Option(help: "The reason; it is part of the job's result.")
        var reason = "cancelled by an operator"

        func run() async throws {
            let loaded = try settings.load()
            let identity = try await job.target(to: "cancel", loaded)
            switch CancelAnswer(rawValue: try await loaded.perform(CancelJob(identity, reason: reason)).outcome) {
            case .requested:
                Terminal.advise(
                    "\(identity) is being cancelled, and ends when its handler and its children have stopped and any undos have run; see: \(shell: "gaia job explain \(identity)")"
                )
            case .noted:
                Terminal.print("\(identity) is not in the ledger yet; it will be cancelled when it is delivered")
            default: Terminal.print("\(identity) is cancelled")
            }
        }
    }
}

extension JobCommand {
    /// `gaia job lost`
    struct Lost: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "lost", abstract: "List the long jobs that a failover or a restore has lost.",
            discussion: """
                After 10 seconds, a job in a Swift worker has no message any more. The broker keeps a note about it for 14 days, \
                without its payload. Enqueue a listed job again if it must run; it may have had its effect already. Jobs that \
                never ran for so long are not listed. Reading 100,000 notes takes a few minutes.
                """)

        @OptionGroup var settings: SettingsOptions
        @Flag(help: "Also list the jobs that had succeeded before they were lost.")
        var all = false
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let answer = try await settings.load().perform(ListLostJobs())
            let jobs = answer.jobs.filter { all || $0.state != JobState.succeeded.rawValue }
            let head = ["job", "type", "last known state", "worker", "at"]
            try format.printTable(head, jobs, empty: "no lost jobs among those that had run for 10 s") {
                [$0.id, $0.type, $0.state, $0.worker, $0.at]
            }
            if jobs.count < answer.jobs.count {
                Terminal.error(
                    "gaia: --all also lists \(Format.jobs(answer.jobs.count - jobs.count)) that had succeeded")
            }
            for gap in answer.gaps { Terminal.error("gaia: \(gap)") }
            Terminal.error(
                "gaia: jobs that had not run for 10 s in a Swift worker leave no trace; "
                    + "let your producers send again what they have sent since the time in 'gaia status'")
        }
    }
}

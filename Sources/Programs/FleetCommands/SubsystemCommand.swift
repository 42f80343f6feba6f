import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// `gaia subsystem add|set|list|remove`
struct SubsystemCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "subsystem",
        abstract: "Manage subsystems: their mode, and whether Swift or pull workers serve them.",
        subcommands: [Add.self, Set.self, List.self, Remove.self])

    enum Workers: String, EnumerableFlag, Encodable {
        case swift, pull

        var text: String { self == .swift ? "Swift" : "pull" }

        static func help(for value: Workers) -> ArgumentHelp? { "Let \(value.text) workers serve it." }
    }

    struct Options: ParsableArguments {
        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The first part of its job types, such as video.", transform: subsystemName)
        var name: String
        @Flag var workers: Workers?
        @Option(
            help: "fair: with priorities, groups and a share for each subject. fifo: first in, first out; the default.",
            transform: { text in
                guard let mode = SubsystemMode(rawValue: text) else { throw ValidationError("use fair or fifo.") }
                return mode
            })
        var mode: SubsystemMode?
        @Option(help: "For pull workers: the most attempts, unless a job or its type sets its own; at first 10.")
        var attempts: Int?
        @Option(
            duration: "For pull workers: how long a claim lasts without progress; at first 10m.",
            in: .seconds(1) ... .seconds(7 * 86_400))
        var claimLimit: Duration?
        @Flag(inversion: .prefixedNo, help: "For pull workers: whether an interrupted job can run again; at first yes.")
        var repeatable: Bool?

        var defaults: RemoteDefaults {
            RemoteDefaults(attemptsMax: attempts, claimLimit: claimLimit, isRepeatable: repeatable)
        }

        func validate() throws {
            if workers == .pull, mode == .fifo { throw ValidationError("pull workers need the mode fair.") }
            guard (1...RetryPolicy.attemptsCeiling).contains(attempts ?? 1) else {
                throw ValidationError("--attempts must be from 1 to \(RetryPolicy.attemptsCeiling).")
            }
        }

        /// - Parameter choose: gets who serves the subsystem now, or nil if it is new. Returns who will.
        func apply(_ verb: String, choose: @Sendable (Workers?) throws -> Workers) async throws -> FleetConfiguration {
            let loaded = try settings.load()
            try loaded.features.require(subsystems: [name])
            try await loaded.withMigratedStore("gaia subsystem") { store in
                let workers = try choose(try await SubsystemCommand.workers(loaded.features, store)[name])
                try await store.recordCommand("\(verb) subsystem", on: name) {
                    try await serve(by: workers, loaded.features, store)
                }
                Terminal.print("\(workers.text) workers serve \(name)")
            }
            try await applyMode(loaded)
            return loaded
        }

        func applyMode(_ loaded: FleetConfiguration) async throws {
            guard let mode else { return }
            let answer = try await loaded.perform(SetMode(mode, of: name))
            Terminal.print("\(name) \(answer.changed ? "has" : "already has") the mode \(answer.mode)")
        }

        private func serve(by workers: Workers, _ features: Features, _ store: FleetStore) async throws {
            let isBuiltInPull = features.remoteWorkers?.builtInSubsystems(of: features).contains(name) == true
            if features.subsystems.contains(name), (workers == .pull) != isBuiltInPull {
                throw ProcessFailure(.refused, "\(name) is built into gaia; \(workers.text) workers cannot serve it")
            }
            if workers == .pull {
                try features.require("a subsystem of pull workers") { $0 is any RemoteWorkersFeature }
                guard let remote = features.remoteWorkers else {
                    throw ProcessFailure(.refused, "this program has no pull workers; use --swift")
                }
                return try await remote.serve(name, defaults, in: store)
            }
            guard defaults == RemoteDefaults() else {
                throw ProcessFailure(.usage, "--attempts, --claim-limit and --repeatable need --pull")
            }
            try await store.serveDirectly(name)
        }
    }

    struct Add: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "add",
            abstract:
                "Add a subsystem and declare its queues, so that its jobs are accepted before a worker has started.",
            discussion: """
                Swift workers serve it, unless you give --pull. You can repeat the command. Exit status 65 if the subsystem \
                exists with the other kind of workers.
                """)

        @OptionGroup var options: Options

        func run() async throws {
            let (name, wanted) = (options.name, options.workers ?? .swift)
            let loaded = try await options.apply("add") { current in
                guard let current, current != wanted else { return wanted }
                throw ProcessFailure(
                    .refused,
                    "\(name) exists, and \(current.text) workers serve it; to take it from them: "
                        + "\(shell: "gaia subsystem set \(name) --\(wanted.rawValue)")")
            }
            let remedy = "its queues are not declared; run: gaia topology apply"
            do {
                let topology = FleetBroker.topology(subsystems: [name])
                if try await FleetBroker.provide(topology, loaded.amqp("gaia subsystem"), logger: loaded.logger) {
                    return
                }
                Terminal.error("gaia: \(remedy)")
            } catch {
                Terminal.error("gaia: \("\(error)"); \(remedy)")
            }
        }
    }

    struct Set: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set",
            abstract: "Change the mode of a subsystem, who serves it, or the defaults for its jobs.",
            discussion: """
                A switch loses no job. Before you switch to --pull, stop the Swift workers of the subsystem. After a switch \
                to --swift, pull workers get no more of its jobs, but can complete those that they have. After a switch \
                to --mode fifo, new jobs with a priority or a group are refused. Exit status 65 if pull workers, a schedule or \
                a weight need the mode fair. --mode alone also works over HTTP.
                """)

        @OptionGroup var options: Options

        private var changesWorkers: Bool { options.workers != nil || options.defaults != RemoteDefaults() }

        func validate() throws {
            if !changesWorkers, options.mode == nil {
                throw ValidationError("give --mode, --swift, --pull, --attempts, --claim-limit or --repeatable")
            }
        }

        func run() async throws {
            guard changesWorkers else { return try await options.applyMode(options.settings.load()) }
            _ = try await options.apply("set") { [name = options.name, wanted = options.workers] current in
                guard let current else {
                    throw ProcessFailure(.notFound, "there is no subsystem '\(name)'; use gaia subsystem add")
                }
                return wanted ?? current
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the subsystems, their modes, and who serves them.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        private struct View: Encodable {
            let name, mode: String
            let workers: Workers
            let attempts: Int?
            let claimLimit: Int64?
            let repeatable: Bool?

            enum CodingKeys: String, CodingKey {
                case name, mode, workers, repeatable
                case attempts = "max_attempts"
                case claimLimit = "claim_limit_ms"
            }
        }

        func run() async throws {
            let loaded = try settings.load()
            let (workers, fair, defaults) = try await loaded.withMigratedStore("gaia subsystem") { store in
                (
                    try await SubsystemCommand.workers(loaded.features, store),
                    try await store.subsystemRecords().filter { $0.mode == .fair }.map(\.name),
                    try await loaded.features.remoteWorkers?.subsystems(in: store) ?? [:]
                )
            }
            let views = workers.sorted { $0.key < $1.key }.map { name, workers in
                View(
                    name: name, mode: workers == .pull || fair.contains(name) ? "fair" : "fifo", workers: workers,
                    attempts: defaults[name]?.attemptsMax,
                    claimLimit: defaults[name]?.claimLimit?.milliseconds, repeatable: defaults[name]?.isRepeatable)
            }
            let rows = views.map { view -> [String] in
                [
                    view.name, view.mode, view.workers.text, view.attempts.map { String($0) } ?? "",
                    view.claimLimit.map { Backoff.text(.milliseconds($0)) } ?? "",
                    view.repeatable.map { $0 ? "yes" : "no" } ?? "",
                ]
            }
            let head = ["subsystem", "mode", "workers", "attempts", "claim limit", "repeatable"]
            try format.print(views, or: Terminal.table(head, rows))
        }
    }

    struct Remove: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "remove",
            abstract: "Remove a subsystem that is no longer used, with its types and queues.",
            discussion: """
                Its queues must be empty. If a worker that serves it starts later, it creates them again. Exit status 66 if \
                there is no such subsystem, 65 if it is still in use.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "A subsystem such as hello.", transform: subsystemName)
        var name: String

        func run() async throws {
            let loaded = try settings.load()
            if loaded.features.subsystems.contains(name) || loaded.features.offSubsystems[name] != nil {
                throw ProcessFailure(.refused, "\(name) is built into gaia and cannot be removed")
            }
            try await loaded.withMigratedStore("gaia subsystem") { [name] store in
                guard try await store.knownTypes().subsystems.contains(name) else {
                    throw ProcessFailure(.notFound, "there is no subsystem '\(name)'; see: gaia subsystem list")
                }
                try await store.recordCommand("remove subsystem", on: name) {
                    try await Self.deleteQueues(of: name, store, try loaded.amqp("gaia subsystem"))
                    _ = try await store.forget(type: name)
                }
            }
            Terminal.print("\(name) was removed")
        }

        private static func deleteQueues(of name: String, _ store: FleetStore, _ amqp: AMQPConfiguration) async throws {
            func refused(_ reason: String) -> ProcessFailure {
                ProcessFailure(.refused, "\(name) is still in use: \(reason)")
            }
            switch try await store.need(ofSubsystem: name) {
            case .worker(let worker): throw refused("the worker \(worker) serves it; stop it first")
            case .schedule(let schedule):
                throw refused("a schedule creates jobs for it; remove it: \(shell: "gaia cron remove \(schedule)")")
            case .job(let key):
                throw refused(
                    "it has a waiting job; cancel it: \(shell: "gaia job cancel \(JobIdentity(subsystem: name, key: key))")"
                )
            case nil: break
            }
            let queue = FleetBroker.jobsQueue(name)
            try await AMQPSession.withConnection(amqp) { session in
                guard let jobs = try await session.queueStatus(queue)?.messages else { return }
                // The count is also 0 if the queue answers late. The message returns to it when the session ends.
                guard jobs == 0, try await session.get(queue) == nil else {
                    throw refused(
                        "\(queue) has \(jobs > 0 ? "\(jobs) " : "")jobs; start a worker to run them, or delete them: \(shell: "rabbitmqctl purge_queue \(queue)")"
                    )
                }
                try await session.deleteQueue(queue)
            }
        }
    }

    /// Who serves each subsystem.
    private static func workers(_ features: Features, _ store: FleetStore) async throws -> [String: Workers] {
        var workers: [String: Workers] = [:]
        for name in try await store.knownTypes().subsystems.union(features.subsystems) { workers[name] = .swift }
        for record in try await store.subsystemRecords() where record.isRemote { workers[record.name] = .pull }
        for name in features.remoteWorkers?.builtInSubsystems(of: features) ?? [] { workers[name] = .pull }
        return workers
    }
}

extension Features {
    fileprivate var remoteWorkers: (any RemoteWorkersFeature)? {
        on.compactMap { $0 as? any RemoteWorkersFeature }.first
    }
}

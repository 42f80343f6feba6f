import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStatus
import FleetStore

/// `gaia job`
struct JobCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "job", abstract: "Show, explain, cancel, resolve or republish jobs.",
        subcommands: [Show.self, Explain.self, Tree.self, Cancel.self, Resolve.self, Republish.self])

    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Show everything that the ledger has about a job.",
            discussion: "Exit status 66 if no job has this key.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var key: String
        @Option(name: .long, help: "The subsystem, if several subsystems use the key.", transform: subsystemName)
        var subsystem: String?
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let found = try await settings.load().withMigratedStore("gaia job show") { [key, subsystem] store in
                    try await JobCommand.find(key, subsystem, store)
                }
                if found.isEmpty {
                    throw ProcessFailure(
                        .notFound,
                        "no job has the key '\(key)'; a job that was just published may still be in its queue: gaia status"
                    )
                }
                if json {
                    let text = found.map { RawJSON(unchecked: String(decoding: $0.document, as: UTF8.self)).indented }
                        .joined(separator: ",\n")
                    Terminal.print("[\(PrintableText(json: text))]")
                } else {
                    Terminal.print(try found.map { try JobView($0).text }.joined(separator: "\n\n"))
                }
            }
        }
    }
}

extension JobCommand {
    /// Finds jobs by key. Also accepts `subsystem/key`, the form that status and logs print.
    static func find(_ key: String, _ subsystem: String?, _ store: FleetStore) async throws -> [JobRecord] {
        let jobs = try await store.job(key, subsystem: subsystem)
        guard jobs.isEmpty, subsystem == nil, let identity = JobIdentity(key) else { return jobs }
        return try await store.job(identity.key, subsystem: identity.subsystem)
    }

    /// The only job with this key; nil if there is none.
    ///
    /// - Throws: ``ProcessFailure`` if several subsystems use the key.
    static func identity(
        _ key: String, _ subsystem: String?, _ store: FleetStore
    ) async throws -> JobIdentity? {
        let found = try await find(key, subsystem, store)
        guard found.count <= 1 else {
            let names = found.map(\.identity.subsystem).joined(separator: ", ")
            throw ProcessFailure(.usage, "the key '\(key)' exists in \(names); choose one with --subsystem")
        }
        return found.first?.identity
    }

    /// `gaia job tree`
    struct Tree: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Draw the jobs that a job waits for, and those that wait for it.",
            discussion: """
                Many jobs with the same type and state share a line. Exit status 66 if no job has this key and none waits for it.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var key: String
        @Option(name: .long, help: "The subsystem, if several subsystems use the key.", transform: subsystemName)
        var subsystem: String?
        @Flag(name: .long, help: "Print JSON.")
        var json = false

        func run() async throws {
            try await report {
                let tree = try await settings.load().withMigratedStore("gaia job tree") { [key, subsystem] store in
                    if let job = try await JobCommand.identity(key, subsystem, store) {
                        return try await JobTree(job, store)
                    }
                    // Others can wait for a job that has not arrived.
                    guard let job = subsystem.map({ JobIdentity(subsystem: $0, key: key) }) ?? JobIdentity(key),
                        try await store.related(to: job, upstream: false).total > 0
                    else { throw ProcessFailure(.notFound, "no job has the key '\(key)'") }
                    return try await JobTree(job, store)
                }
                Terminal.print(json ? try Terminal.json(tree) : tree.text)
            }
        }
    }

    /// `gaia job cancel`
    struct Cancel: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Cancel a job.",
            discussion: """
                A waiting job never runs. For a running job, the task of its handler is cancelled; most handlers stop within \
                a second. If you name the subsystem, you can also cancel a job that no worker has claimed yet: it ends when it is \
                delivered. Exit status 66 if no job has this key, 65 if the job has already finished.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var key: String
        @Option(
            name: .long, help: "The subsystem, if several subsystems use the key or no worker has claimed the job yet.",
            transform: subsystemName)
        var subsystem: String?
        @Option(name: .long, help: "The reason; it is part of the job's result.")
        var reason = "cancelled by an operator"

        func run() async throws {
            try await report {
                let (identity, answer) = try await settings.load().withMigratedStore("gaia job cancel") {
                    [key, subsystem, reason] store in
                    let found = try await JobCommand.identity(key, subsystem, store)
                    if found == nil, let flaw = Job.flaw(inKey: key) { throw ProcessFailure(.usage, flaw) }
                    var named = subsystem.map { JobIdentity(subsystem: $0, key: key) }
                    // A key can contain a slash too, so the first part must be a subsystem of the fleet.
                    if named == nil, let job = JobIdentity(key),
                        try await store.knownTypes().subsystems.contains(job.subsystem)
                    {
                        named = job
                    }
                    guard let identity = found ?? named else {
                        throw ProcessFailure(
                            .notFound,
                            "no job has the key '\(key)'; to cancel a job that is still in its queue, add --subsystem")
                    }
                    return (identity, try await store.cancel(identity, reason: reason))
                }
                switch answer {
                case .cancelled: Terminal.print("\(identity) is cancelled")
                case .requested:
                    Terminal.print(
                        "\(identity) has been claimed; it is cancelled when its handler stops, or when another worker takes it"
                    )
                case .noted:
                    Terminal.print("\(identity) is not in the ledger yet; it will be cancelled when it is delivered")
                case .finished:
                    throw ProcessFailure(.refused, "\(identity) has already finished; see: gaia job show \(identity)")
                }
            }
        }
    }

    /// `gaia job resolve`
    struct Resolve: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Resolve an indeterminate job: its worker died while it ran, and it is not safe to retry.",
            discussion: """
                First find out whether the job took effect. Then choose:
                  --as succeeded   it did; --output sets the output of the job
                  --as retry       it did not; run it again
                  --as discarded   it did not; do not run it again
                Exit status 66 if no job has this key, 65 if the job is not indeterminate.
                """)

        enum Decision: String, ExpressibleByArgument, CaseIterable { case succeeded, discarded, retry }

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The idempotency key, or SUBSYSTEM/KEY.")
        var key: String
        @Option(name: .long, help: "The subsystem, if several subsystems use the key.", transform: subsystemName)
        var subsystem: String?
        @Option(name: .customLong("as"), help: "succeeded, discarded or retry.")
        var decision: Decision
        @Option(name: .long, help: "The output of a job that succeeded, as JSON.")
        var output: String?
        @Option(name: .long, help: "How you found out; it is kept in the job's history.")
        var reason = ""

        func validate() throws {
            if output != nil, decision != .succeeded { throw ValidationError("--output needs --as succeeded") }
        }

        func run() async throws {
            try await report {
                var json: String?
                if let output {
                    do { json = try RawJSON(output).text } catch {
                        throw ProcessFailure(.usage, "--output: \(error)")
                    }
                }
                let resolution: Resolution =
                    switch decision {
                    case .succeeded: .succeeded(output: json)
                    case .discarded: .discarded
                    case .retry: .retry
                    }
                let (identity, state) = try await settings.load().withMigratedStore("gaia job resolve") {
                    [key, subsystem, reason] store in
                    guard let identity = try await JobCommand.identity(key, subsystem, store) else {
                        throw ProcessFailure(.notFound, "no job has the key '\(key)'")
                    }
                    return (identity, try await store.resolve(identity, as: resolution, reason: reason))
                }
                if let state {
                    throw ProcessFailure(.refused, "\(identity) is \(state), not indeterminate; nothing was changed")
                }
                Terminal.print("\(identity): \(decision.rawValue)")
            }
        }
    }
}

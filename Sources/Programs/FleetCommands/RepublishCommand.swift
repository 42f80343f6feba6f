import AMQPClient
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetDispatcher
import FleetHost
import FleetModel
import FleetStore

extension JobCommand {
    /// `gaia job republish`
    struct Republish: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "republish", abstract: "Find the jobs whose message is lost, and publish them again.",
            discussion: """
                The leading dispatcher does the same all the time. This compares the ledger with the queues now, and prints what it \
                finds. A queue with a backlog is checked only when its workers have reached the end of that backlog. With a key, it \
                publishes that job without a check; a second message is harmless. Exit status 1 if a queue could not be checked, \
                65 if the job needs no message, 66 if no job has this key.
                """)

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "Only this job: the idempotency key, or SUBSYSTEM/KEY.")
        var key: String?
        @Option(help: "The subsystem, if several subsystems use the key.", transform: subsystemName)
        var subsystem: String?
        @Option(duration: "How long to wait for the workers. (default: 30s)", in: .seconds(1) ... .seconds(86_400))
        var timeout: Duration?

        func validate() throws {
            if key == nil, subsystem != nil { throw ValidationError("--subsystem needs a key") }
            if key != nil, timeout != nil { throw ValidationError("--timeout cannot be used with a key") }
        }

        func run() async throws {
            let settings = try settings.load()
            try await settings.withMigratedStore("gaia job republish") { [key, subsystem, timeout] store in
                var isComplete = true
                if let key {
                    try await Self.republish(key, subsystem, store)
                } else {
                    isComplete = try await store.recordCommand("republish", on: "all lost jobs") {
                        try await Self.compare(store, settings, within: timeout ?? .seconds(30))
                    }
                }
                if try await store.leader()?.leads != true {
                    Terminal.print(
                        "no dispatcher leads, and only the leader publishes jobs; start one: gaia dispatcher")
                }
                if !isComplete { throw ProcessFailure(.workFailed, "not all queues could be checked") }
            }
        }

        private static func republish(_ key: String, _ subsystem: String?, _ store: FleetStore) async throws {
            guard let job = try await JobCommand.identity(key, subsystem, store) else {
                throw ProcessFailure(.notFound, "no job has the key '\(key)'; if its message is lost, enqueue it again")
            }
            try await store.recordCommand("republish", on: "\(job)") {
                if try await store.republish(job) { return }
                throw ProcessFailure(.refused, "\(job) needs no message now; see: \(shell: "gaia job explain \(job)")")
            }
            Terminal.print("\(job) will be published again")
        }

        /// - Returns: whether all queues were checked.
        private static func compare(_ store: FleetStore, _ settings: FleetConfiguration, within limit: Duration)
            async throws -> Bool
        {
            let amqp = try settings.amqp("gaia job republish")
            let publisher = AMQPPublisher(configuration: amqp, logger: settings.logger)
            let comparison = QueueComparison(store: store, publisher: publisher, amqp: amqp)
            let progress = Progress.shared
            defer { progress.clear() }
            func scan() async throws -> [String: QueueFindings] {
                var (findings, page): ([String: QueueFindings], Int64) = ([:], 0)
                while let (next, pages) = try await comparison.scan(from: page, wait: .zero, into: &findings) {
                    page = next
                    progress.show("reading the ledger \(Progress.bar(Int(next), of: Int(pages)))")
                }
                return findings
            }

            // Counted in the ledger, because the leader can find the same jobs first.
            let before = try await store.queueRecords()
            let findings = try await scan()
            let began = try await store.now()
            let marks = try await publisher.runDuring { try await comparison.mark(findings, patience: .zero) }
            var open = Set(marks.filter { $1 == .pending }.keys)
            let end = ContinuousClock.now + limit
            while !open.isEmpty, .now < end {
                progress.show("checking \(open.map(FleetBroker.jobsQueue).sorted().joined(separator: ", "))")
                try await Task.sleep(for: .milliseconds(200))
                try await store.confirmMarkers()
                open.subtract(
                    try await store.queueRecords().filter { $0.checkedUntil ?? .distantPast >= began }.map(\.subsystem))
            }
            if !marks.isEmpty { _ = try await scan() }
            let after = try await store.queueRecords()

            progress.clear()
            if findings.isEmpty { Terminal.print("no job in the ledger waits for a message") }
            for subsystem in findings.keys.sorted() {
                let queue = FleetBroker.jobsQueue(subsystem)
                let counts = [before, after].map { $0.first { $0.subsystem == subsystem }?.lostJobs ?? 0 }
                let lost = max(0, counts[1] - counts[0])
                let found =
                    lost == 0 ? "no message is lost" : "\(Terminal.grouped(lost)) without a message, published again"
                guard let obstacle = obstacle(marks[subsystem], isOpen: open.contains(subsystem)) else {
                    Terminal.print("\(queue): \(found)")
                    continue
                }
                Terminal.print(
                    "\(queue): \(lost == 0 ? "" : "\(found); the rest is ")not checked, because \(obstacle)")
            }
            return marks.allSatisfy { obstacle($1, isOpen: open.contains($0)) == nil }
        }

        /// Why a queue was not checked; nil if it was.
        private static func obstacle(_ mark: QueueComparison.Mark?, isOpen: Bool) -> String? {
            switch mark {
            case .pending where isOpen:
                "its workers have not reached the end of its backlog, or one of them does not answer; see gaia status"
            case .pending, nil: nil
            case .unserved: "it has messages and no consumer; start a worker, or resume its subsystem"
            case .missing: "it does not exist; run: gaia topology apply"
            case .failed(let reason): "of an error: \(reason)"
            }
        }
    }
}

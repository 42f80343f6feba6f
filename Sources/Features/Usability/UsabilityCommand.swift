import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// `gaia usability …`
struct UsabilityCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "usability", abstract: "Manage classes and the data of learners, and evaluate struggle detection.",
        subcommands: [SetClass.self, Classes.self, Consent.self, Evaluate.self, Simulate.self])

    struct SetClass: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "class", abstract: "Create or change a class.",
            discussion: "The first event of a class also creates it, without a teacher.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The class, as events name it.", transform: checked(Field.check(classID:)))
        var id: String
        @Option(
            help: ArgumentHelp("The name of the teacher's token; empty for none.", valueName: "name"),
            transform: nameOrNothing)
        var teacher: String?
        @Option(help: "What pages call the class.", transform: nameOrNothing)
        var title: String?
        @Option(
            help: ArgumentHelp("The score that raises an alert, from 0.5 to 0.95; at first 0.7.", valueName: "score"))
        var threshold: Double?
        @Option(help: ArgumentHelp("The most alerts that the teacher sees at once; at first 5.", valueName: "count"))
        var alerts: Int32?
        @Option(help: ArgumentHelp("When an unacknowledged alert escalates; at first 180.", valueName: "seconds"))
        var escalateAfter: Int32?

        func validate() throws {
            guard (0.5...Detector.thresholdMax).contains(threshold ?? 0.5) else {
                throw ValidationError("--threshold must be from 0.5 to \(Detector.thresholdMax)")
            }
            guard (1...1_000).contains(alerts ?? 1) else { throw ValidationError("--alerts must be from 1 to 1000") }
            guard escalateAfter ?? 1 > 0 else { throw ValidationError("--escalate-after must be at least 1") }
        }

        func run() async throws {
            try await settings.withUsability { store in
                try await store.setClass(
                    id, title: title, teacher: teacher, threshold: threshold, alertsMax: alerts,
                    escalateAfterSeconds: escalateAfter)
                let table = try await store.classTable(id)
                Terminal.print(Terminal.table(table.headings, table.rows))
            }
        }
    }

    struct Classes: AsyncParsableCommand {
        static let configuration = CommandConfiguration(abstract: "List the classes, and how many learners struggle.")

        @OptionGroup var settings: SettingsOptions

        func run() async throws {
            try await settings.withUsability { store in
                let table = try await store.classTable()
                Terminal.print(table.rows.isEmpty ? "there are no classes" : Terminal.table(table.headings, table.rows))
            }
        }
    }

    struct Consent: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            abstract: "Record that data about these learners can be stored.",
            discussion: "You need this with usability.require_consent, and after 'gaia forget'.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The learners, as events name them.", transform: checked(Field.check(learner:)))
        var learners: [String]

        func run() async throws {
            try await settings.withUsability { store in
                for learner in learners {
                    try await store.grantConsent(learner)
                    Terminal.print("data about \(learner) is stored from now on")
                }
            }
        }
    }
}

private func checked(_ check: @escaping @Sendable (String) throws -> Void) -> @Sendable (String) throws -> String {
    { text in
        try check(text)
        return text
    }
}

private func nameOrNothing(_ text: String) throws -> String { text.isEmpty ? text : try shortName(text) }

extension SettingsOptions {
    fileprivate func withUsability(
        _ body: @Sendable (UsabilityStore) async throws -> Void
    ) async throws {
        try await report {
            try await load().withStore("gaia usability") { store in
                try await store.requireSchema([.engine, .usability])
                try await body(UsabilityStore(pool: store.pool))
            }
        }
    }
}

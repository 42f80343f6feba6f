import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetHost
import FleetOperations
import FleetStore

/// `gaia results list`, `retry` and `drop`
struct ResultsCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "results", abstract: "List, retry or drop the results that the broker has refused.",
        discussion: """
            The broker refuses a result if a subscriber's queue is full or has no majority. The leader repeats it \
            \(FleetStore.repeatsMax) times in four and a half hours. Then it waits here for a week.
            """,
        subcommands: [List.self, Retry.self, Drop.self])

    struct Destination: ParsableArguments {
        @Option(help: "Only those for this reply queue, or for gaia.results.")
        var to: String?
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "Count the refused results by destination and type.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let groups = try await settings.load().perform(ListUnpublished()).groups
            let head = ["to", "type", "repeating", "no tries left", "since"]
            try format.printTable(head, groups, empty: "no results wait") {
                [$0.replyTo ?? FleetBroker.resultsExchange, $0.type, "\($0.repeating)", "\($0.givenUp)", $0.since]
            }
            if !format.json, groups.reduce(0, { $0 + $1.repeating + $1.givenUp }) >= FleetStore.countMax {
                Terminal.error("gaia: only \(Terminal.grouped(FleetStore.countMax)) results were counted")
            }
        }
    }

    struct Retry: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "retry",
            abstract: "Let the leader repeat refused results now, including those with no tries left.",
            discussion:
                "Subscribers that already have a result get it again, with the same id. Exit status 66 if there are none."
        )

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var destination: Destination

        func run() async throws {
            Terminal.print("\(try await settings.load().perform(RetryUnpublished(to: destination.to)).summary)")
        }
    }

    struct Drop: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "drop", abstract: "Stop repeating refused results.",
            discussion:
                "The queue that refused them never gets them. The jobs keep their outcomes. Exit status 66 if there are none."
        )

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var destination: Destination

        func run() async throws {
            Terminal.print("\(try await settings.load().perform(DropUnpublished(to: destination.to)).summary)")
        }
    }
}

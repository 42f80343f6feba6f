import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetWeb

/// `gaia forget`
struct ForgetCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "forget", abstract: "Erase a person's data everywhere, and cancel their jobs from now on.",
        discussion: """
            This cannot be undone, and is safe to repeat. It prints what it removed, what expires by itself, and what it cannot \
            reach. If something stays that it should have removed, it ends with status 65.
            """)

    @OptionGroup var settings: SettingsOptions
    @Argument(help: "The person, as the subjects and payloads of jobs name them.")
    var id: String
    @Flag(help: "Erase nothing, but accept new data about this person again.")
    var lift = false
    @OptionGroup var format: OutputFormat

    func run() async throws {
        let settings = try settings.load()
        if lift {
            let answer = try await settings.perform(LiftErasure(id))
            return try format.print(answer, or: answer.lifted ? "new data is accepted again" : "this id was not erased")
        }
        let answer = try await forget(settings)
        try format.print(answer, or: Self.text(answer.stores))
        if !answer.complete { throw ProcessFailure(.refused, ForgetPerson.incomplete) }
    }

    private func forget(_ settings: FleetConfiguration) async throws -> ForgetPerson.Answer {
        do { return try await settings.perform(ForgetPerson(id)) } catch let problem as Problem {
            guard let stores = problem.documents.first(where: { "\($0.name)" == "stores" }) else { throw problem }
            return ForgetPerson.Answer(try PayloadCoding.decode([Erasure].self, from: Array(stores.json.utf8)))
        }
    }

    private static func text(_ stores: [Erasure]) -> PrintableText {
        let headings: [(Erasure.Status, PrintableText)] = [
            (.removed, "Removed:"), (.expires, "Expires by itself:"), (.unreachable, "Cannot be reached:"),
            (.stays, "NOT removed:"),
        ]
        let width = (stores.map(\.store.count).max() ?? 0) + 2
        var lines: [PrintableText] = []
        for (status, heading) in headings where stores.contains(where: { $0.status == status }) {
            lines.append(heading)
            for line in stores where line.status == status {
                let count = line.count.map { ": \(Terminal.grouped($0))" } ?? ""
                lines.append(Terminal.field(line.store, line.detail + count, width: width))
            }
        }
        if stores.allSatisfy({ $0.count ?? 0 == 0 }) {
            lines.append("Nothing was found. If this is not a repeat, check the id, and undo the block with --lift.")
        }
        return lines.joined(separator: "\n")
    }
}

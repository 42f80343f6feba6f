import FleetBroker
import FleetModel
import FleetOperator
import FleetStore
import FleetWeb

package struct ListUnpublished: FleetOperation {
    package struct Answer: Codable, Sendable { package let groups: [UnpublishedGroup] }

    package static let endpoint = Endpoint(
        .get, "/v1/unpublished", needs: .grant(.view), .control,
        "List the results and replies that the broker has refused, by destination and type. The counts stop at 10,000 in all.",
        notes: [
            "groups.reply_to": "Absent for results in `gaia.results`.",
            "groups.repeating": "The leader still repeats these.",
            "groups.given_up": "These wait until you retry or drop them.",
        ])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        Answer(groups: try await context.store.unpublishedGroups())
    }
}

package struct RetryUnpublished: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/unpublished/retry", needs: .grant(.operate), .control,
        "Let the leader repeat refused results and replies now, including those with no tries left.",
        members: ["to": destinationText], errors: [404])
    let to: String?

    package init(to destination: String?) { to = destination }

    package var change: Change { Change("retry results", on: to ?? "all") }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        ChangeSummary("The leader publishes \(try await context.decideUnpublished(to, drops: false)) again.")
    }
}

package struct DropUnpublished: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/unpublished/drop", needs: .grant(.operate), .control,
        "Stop repeating refused results and replies. Their jobs keep their outcomes.",
        members: ["to": destinationText], errors: [404])
    let to: String?

    package init(to destination: String?) { to = destination }

    package var change: Change { Change("drop results", on: to ?? "all") }

    package func run(in context: OperationContext) async throws -> ChangeSummary {
        ChangeSummary("The leader no longer repeats \(try await context.decideUnpublished(to, drops: true)).")
    }
}

private let destinationText = JSONSchema.string(
    "A reply queue, or `gaia.results`. The default is all.", length: 1...255)

extension OperationContext {
    /// - Returns: how many results were changed, in words.
    fileprivate func decideUnpublished(_ destination: String?, drops: Bool) async throws -> String {
        if let destination, destination.isEmpty || destination.utf8.count > 255 || destination.utf8.contains(0) {
            throw Problem(.unprocessableContent, "name a reply queue, or \(FleetBroker.resultsExchange)")
        }
        let stored = destination == FleetBroker.resultsExchange ? "" : destination
        let count = try await store.decideUnpublished(for: stored, drops: drops)
        guard count > 0 else { throw Problem(.notFound, "there are no such results; see: gaia results list") }
        return count == 1 ? "1 result" : "\(count) results"
    }
}

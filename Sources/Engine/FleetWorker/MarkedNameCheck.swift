import FleetModel
import FleetStore

/// Keeps a handler from the paths, credentials and commands that the job's sender has no grant for.
///
/// The entrance checks them too, but only with the marks that the fleet knew then. A job of a trusted sender, or one without a marked
/// name, causes no question to the ledger.
struct MarkedNameCheck: Sendable {
    /// How the producers begin whose jobs can have a sender that needs grants: see senders.functions.sql.
    private static let untrusted = ["gaia http ", "sql ", "cron "]

    private let marks: [JobType: PayloadMarks]
    private let store: FleetStore

    init(_ definitions: [JobDefinition], store: FleetStore) {
        // `try?`: this program has just written the schema, so it is valid JSON.
        marks = definitions.reduce(into: [:]) { $0[$1.type] = try? PayloadMarks(schemas: [JobTypeRecord($1).schema]) }
        self.store = store
    }

    /// Nil if the handler can run.
    func failure(of run: Run) async throws -> JobFailure? {
        let arrival = run.arrival
        guard let producer = arrival.job.producer,
            Self.untrusted.contains(where: { producer.utf8.starts(with: $0.utf8) }),
            // A job that has begun its steps must be able to finish or undo them.
            !run.ownership.hasSteps, run.ownership.undoReason == nil,
            let names = marks[arrival.definition.type]?.names(in: RawJSON(unchecked: arrival.payload)), !names.isEmpty
        else { return nil }
        return try await store.senderRefusal(of: arrival.identity, names: names)
            .map { JobFailure(.permanent, code: "grant.missing", message: $0) }
    }
}

import FleetModel
import FleetStore

/// What an entrance reads from the ledger before it enqueues jobs.
package protocol LedgerReader: Sendable {
    /// The types that the fleet knows. The reader may leave out those that are not wanted.
    func knownTypes(for wanted: Set<JobType>) async throws -> KnownTypes
    /// The records of the known types, and the definitions that the reader has of them.
    func typeDetails() async throws -> (records: [JobTypeRecord], definitions: [JobDefinition])
    func schemas(of type: JobType) async throws -> [String]
    func releases(of type: JobType) async throws -> [TypeRelease]
    func roots() async throws -> [RootRecord]
    func compareWithLedger(_ documents: [JobDocument]) async throws -> [ScheduleAnswer?]
}

extension FleetStore: LedgerReader {
    package func knownTypes(for _: Set<JobType>) async throws -> KnownTypes { try await knownTypes() }
    package func typeDetails() async throws -> (records: [JobTypeRecord], definitions: [JobDefinition]) {
        (try await jobTypes(), [])
    }
}

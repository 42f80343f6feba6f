import FleetModel
import FleetStore

/// Refuses jobs that no worker would run although their type is known: the subsystem is turned off, the payload does not fit the
/// type, or a root cannot do what the job needs. Every entrance asks it before it enqueues, so that such jobs do not fill `gaia.dead`.
package struct JobCheck: Sendable {
    private let refusedSubsystems: [String: String]
    private var own: [JobType: (definition: JobDefinition, schema: String)] = [:]
    /// The types that workers describe differently from this program, or that it does not have.
    private var foreign: [JobType: (text: String, schema: PayloadValidator)] = [:]

    /// - Parameter subsystems: each with the reason why its jobs are refused.
    package init(refusing subsystems: [String: String] = [:]) { refusedSubsystems = subsystems }

    /// Adds types of this program. Their own code checks more than a schema can.
    package mutating func add(_ definitions: [JobDefinition]) {
        for definition in definitions { own[definition.type] = (definition, JobTypeRecord(definition).schema) }
    }

    /// The schema that this program has for a type.
    package func ownSchema(of type: JobType) -> String? { own[type]?.schema }

    /// Takes the types that the ledger has now.
    package mutating func follow(_ types: [JobTypeRecord]) {
        let before = foreign
        foreign = [:]
        for record in types where own[record.type]?.schema != record.schema {
            let kept = before[record.type].flatMap { $0.text == record.schema ? $0 : nil }
            foreign[record.type] = kept ?? (record.schema, PayloadValidator(record.schema))
        }
    }

    /// For each job, why it is refused, or nil.
    ///
    /// - Parameters:
    ///   - roots: reads the roots of the fleet.
    ///   - schemas: reads the schemas that workers have for a type now; see ``FleetStore/schemas(of:)``. During a rolling
    ///     deploy, a payload is valid if any release takes it.
    package func refusals(
        of documents: [JobDocument], roots: () async -> [RootRecord], schemas: (JobType) async -> [String]
    ) async -> [String?] {
        var releases: [JobType: [PayloadValidator]] = [:]
        let needsRoots = documents.contains { own[$0.job.type]?.definition.hasRootParameters == true }
        let limited = needsRoots ? await roots().filter { !$0.unsupported.isEmpty } : []
        var refusals: [String?] = []
        for document in documents {
            let (type, payload) = (document.job.type, RawJSON(unchecked: document.payload))
            var refusal = refusedSubsystems[type.subsystem]
            if refusal == nil, let flaw = flaw(in: document) {
                if releases[type] == nil {
                    let used = foreign[type]?.text ?? own[type]?.schema
                    releases[type] = await schemas(type).filter { $0 != used }.map { PayloadValidator($0) }
                }
                if releases[type]?.contains(where: { $0.flaw(in: payload) == nil }) != true {
                    refusal = "the payload is not valid for \(type): \(flaw)"
                }
            }
            refusals.append(refusal ?? inability(of: limited, for: document))
        }
        return refusals
    }

    private func inability(of roots: [RootRecord], for document: JobDocument) -> String? {
        guard !roots.isEmpty, let definition = own[document.job.type]?.definition, definition.hasRootParameters,
            // `try?`: another release takes this payload, so its handler decides.
            let parameters = (try? definition.prepare(document.job.payload))?.rootParameters
        else { return nil }
        for (path, ability) in parameters.abilities {
            guard let root = roots.first(where: { $0.name == path.rootOfPath }) else { continue }
            if root.unsupported.contains(ability.rawValue) { return ability.refusal(root: root.name) }
        }
        return nil
    }

    private func flaw(in document: JobDocument) -> String? {
        let known = foreign[document.job.type]
        let flaw = known?.schema.flaw(in: RawJSON(unchecked: document.payload))
        guard known == nil || flaw != nil, let definition = own[document.job.type]?.definition else { return flaw }
        // A type's code can take more than its schema says, such as a batch with one invalid entry.
        do { _ = try definition.prepare(document.job.payload) } catch { return flaw ?? "\(error)" }
        return nil
    }
}

extension FleetStore {
    /// The schemas of a type in all releases that run.
    package func schemas(of type: JobType) async throws -> [String] {
        try await otherHandlers(of: type, than: nil, release: nil).map(\.schema)
    }
}

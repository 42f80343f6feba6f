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
    ///   - releases: reads the releases of a type. During a rolling deploy, a payload is valid if any release takes it.
    package func refusals(
        of documents: [JobDocument], roots: () async -> [RootRecord], releases read: (JobType) async -> [TypeRelease]
    ) async -> [String?] {
        var releases: [JobType: [Release]] = [:]
        let needsRoots = documents.contains { own[$0.job.type]?.definition.hasRootParameters == true }
        let limited = needsRoots ? await roots().filter { !$0.unsupported.isEmpty } : []
        var refusals: [String?] = []
        for document in documents {
            let type = document.job.type
            var refusal = refusedSubsystems[type.subsystem]
            if refusal == nil, let flaw = flaw(in: document) {
                if releases[type] == nil { releases[type] = await read(type).map { ($0, PayloadValidator($0.schema)) } }
                refusal = self.refusal(of: document, flaw: flaw, releases[type] ?? []).map {
                    "the payload is not valid for \(type): \($0)"
                }
            }
            refusals.append(refusal ?? inability(of: limited, for: document))
        }
        return refusals
    }

    private typealias Release = (record: TypeRelease, validator: PayloadValidator)

    /// The payload has `flaw` for the schema that we checked first. Returns nil if some release of the type can run the job anyway, and
    /// otherwise the reason to refuse it.
    private func refusal(of document: JobDocument, flaw: String, _ releases: [Release]) -> String? {
        let (type, payload) = (document.job.type, RawJSON(unchecked: document.payload))
        let used = foreign[type]?.text ?? own[type]?.schema
        let valueFlaw = self.flaw(in: document, ignoringStrays: true)
        // A worker can leave a job to a live worker of another release. We only ask whether a release could ever run the job, so we
        // judge as if no other worker were live.
        var records = releases.map(\.record)
        for index in records.indices { records[index].isLive = false }
        var reason = flaw
        for (release, validator) in releases {
            let verdict = MemberVerdict(payload, for: release.schema, among: records)
            if release.schema == used {
                if valueFlaw == nil, verdict == .run { return nil }
                if case .refuse(let stray) = verdict {
                    reason = valueFlaw == nil ? stray : flaw
                } else {
                    reason = valueFlaw ?? flaw
                }
            } else if verdict == .run, validator.flaw(in: payload, ignoringStrays: true) == nil {
                if release.isLive || release.isLastStarted { return nil }
                // After a rollback, a job with a new member waits for the release that has it.
                if let used, valueFlaw == nil, case .wait = MemberVerdict(payload, for: used, among: records) {
                    return nil
                }
            }
        }
        return reason
    }

    private func inability(of roots: [RootRecord], for document: JobDocument) -> String? {
        guard !roots.isEmpty, let definition = own[document.job.type]?.definition, definition.hasRootParameters,
            // `try?`: another release takes this payload, so its handler decides.
            let parameters = (try? definition.prepare(document.job.payload, ignoringStrays: true))?.rootParameters
        else { return nil }
        for (path, ability) in parameters.abilities {
            guard let root = roots.first(where: { $0.name == path.rootOfPath }) else { continue }
            if root.unsupported.contains(ability.rawValue) { return ability.refusal(root: root.name) }
        }
        return nil
    }

    private func flaw(in document: JobDocument, ignoringStrays: Bool = false) -> String? {
        let known = foreign[document.job.type]
        let flaw = known?.schema.flaw(in: RawJSON(unchecked: document.payload), ignoringStrays: ignoringStrays)
        guard known == nil || flaw != nil, let definition = own[document.job.type]?.definition else { return flaw }
        // A type's code can take more than its schema says, such as a batch with one invalid entry.
        do { _ = try definition.prepare(document.job.payload, ignoringStrays: ignoringStrays) } catch {
            return flaw ?? "\(error)"
        }
        return nil
    }
}

extension FleetStore {
    /// The schemas of a type in all releases that run.
    package func schemas(of type: JobType) async throws -> [String] {
        try await otherHandlers(of: type, than: nil, release: nil).map(\.schema)
    }
}

import FleetHost
import FleetModel

/// A change of a job type between two releases, and how to deploy it.
///
/// Workers read parameters and write outputs. Whoever reads must accept all that is written, by either release. So a reader can
/// start to accept more only before the writers change, and less only after them. Parameters can never accept less, because old
/// payloads stay in queues and in the ledger.
package struct TypeChange: Sendable, Encodable {
    /// The most serious comes first.
    package enum Verdict: String, Sendable, Encodable, CaseIterable {
        case breaks
        case consumersFirst = "consumers first"
        case workersFirst = "workers first"
        case fine
    }

    package let type: String
    package let change: String
    package let verdict: Verdict
    package let reason: String
    package let remedy: String

    /// - Parameters:
    ///   - old: the JSON Schema of each type, by its name.
    /// - Returns: the changes, sorted by verdict and type.
    package static func all(from old: [String: JSONValue], to new: [String: JSONValue]) -> [TypeChange] {
        var changes: [TypeChange] = []
        for type in Set(old.keys).union(new.keys).sorted() {
            changes += judge(old[type], new[type]).map { change, advice in
                TypeChange(
                    type: type, change: change, verdict: advice.verdict, reason: advice.reason, remedy: advice.remedy)
            }
        }
        return Verdict.allCases.flatMap { verdict in changes.filter { $0.verdict == verdict } }
    }

    private static func judge(_ old: JSONValue?, _ new: JSONValue?) -> [(String, Advice)] {
        guard let old else { return [("the type is new", .typeAdded)] }
        guard let new else { return [("the type was removed", .typeRemoved)] }
        let (before, after) = (split(old), split(new))
        var judged: [(String, Advice)] = []
        for difference in SchemaComparison(before.parameters, after.parameters, of: "parameters", areParameters: true)
            .differences
        {
            let advice: Advice =
                switch difference.effect {
                case .narrower, .different: describesParameters(old) ? .oldPayloadsRejected : .firstDescribed
                case .wider: .newPayloadsRejected
                case .optionalAdded: .ignoredByOldWorkers
                case .optionalRemoved: .ignoredByNewWorkers
                }
            judged.append((difference.text, advice))
        }
        guard let oldOutput = before.output else {
            if after.output != nil { judged.append(("output is described now", .outputDescribed)) }
            return judged
        }
        let differences = SchemaComparison(oldOutput, after.output ?? .object([:]), of: "output").differences
        // One change needs the consumers first and another the workers, as when a member is renamed.
        let hasNoOrder =
            differences.contains { $0.effect == .narrower } && differences.contains { $0.effect == .wider }
        for difference in differences {
            let advice: Advice =
                switch difference.effect {
                case .different: .outputsRejected
                case .narrower: hasNoOrder ? .outputsRejected : .oldOutputsRejected
                case .wider: hasNoOrder ? .outputsRejected : .newOutputsRejected
                case .optionalAdded, .optionalRemoved: .optionalOutput
                }
            judged.append((difference.text, advice))
        }
        return judged
    }

    /// False for the default schema of `JobParameters`. Such a type may have no members, or only no schema.
    package static func describesParameters(_ document: JSONValue) -> Bool {
        let placeholder = JSONValue.object([
            "type": .string("object"), "properties": .object([:]), "additionalProperties": .bool(true),
        ])
        return !SchemaComparison(placeholder, split(document).parameters, of: "", areParameters: true).differences
            .isEmpty
    }

    private static func split(_ document: JSONValue) -> (parameters: JSONValue, output: JSONValue?) {
        var root = document.members ?? [:]
        var definitions = root["$defs"]?.members ?? [:]
        let output = definitions.removeValue(forKey: "output")
        root["$defs"] = definitions.isEmpty ? nil : JSONValue.object(definitions)
        return (.object(root), output)
    }
}

private struct Advice: Sendable {
    let verdict: TypeChange.Verdict
    let reason, remedy: String

    init(_ verdict: TypeChange.Verdict, _ reason: String, _ remedy: String) {
        (self.verdict, self.reason, self.remedy) = (verdict, reason, remedy)
    }

    static let typeAdded = Advice(
        .workersFirst, "The fleet refuses its jobs until a worker with the handler has started.",
        "Start one new worker before producers send it.")
    static let typeRemoved = Advice(
        .breaks, "No new worker can run the jobs that wait, or those of old producers and schedules.",
        "Keep the handler until all of them have ended. Then remove the type: gaia types remove TYPE")
    static let oldPayloadsRejected = Advice(
        .breaks, "New workers can reject jobs that wait, and jobs of old producers.",
        "Accept the old payloads too, or add a new version of the type and keep the old handler.")
    static let firstDescribed = Advice(
        .breaks, "The old release describes no parameters, so jobs that wait may not match.",
        "If you have only added the schema, ignore this. Otherwise add a new version of the type.")
    static let newPayloadsRejected = Advice(
        .workersFirst, "Old workers reject such payloads, and park them for a new worker.",
        "Deploy the workers before producers send them.")
    static let ignoredByOldWorkers = Advice(
        .workersFirst, "Old workers ignore it, and run the job without it.",
        "Deploy all workers before producers send it.")
    static let ignoredByNewWorkers = Advice(
        .fine, "New workers ignore it, also in jobs that wait.", "Deploy in any order.")
    static let outputsRejected = Advice(
        .breaks, "Old consumers cannot read the new outputs, and new consumers cannot read the old ones.",
        "Write the old and the new form for one release, or add a new version of the type.")
    static let oldOutputsRejected = Advice(
        .workersFirst, "Outputs of old workers may not match, and repeats get them for as long as they are stored.",
        "Deploy all workers before consumers rely on it.")
    static let newOutputsRejected = Advice(
        .consumersFirst, "Old consumers may not be able to read the outputs of new workers.",
        "Deploy all consumers before the first new worker.")
    static let optionalOutput = Advice(.fine, "No consumer depends on it.", "Deploy in any order.")
    static let outputDescribed = Advice(
        .fine, "The old release has no schema to compare it with.", "Check by hand that the output is the same.")
}

/// A JSON Schema (2020-12) for the parameters or the output of a job. `gaia types --json` prints it, so that producers in other
/// languages can check their payloads.
///
/// It supports only the keywords that job types need.
public indirect enum JSONSchema: Sendable, Equatable {
    /// A string. If `values` is not empty, it must be one of them.
    case string(description: String? = nil, format: String? = nil, values: [String] = [], lengthMax: Int? = nil)
    /// A whole number. The bounds are inclusive.
    case integer(description: String? = nil, min: Int? = nil, max: Int? = nil)
    /// Any number. The bounds are inclusive.
    case number(description: String? = nil, min: Double? = nil, max: Double? = nil)
    /// True or false.
    case boolean(description: String? = nil)
    /// Any JSON value.
    case any(description: String? = nil)
    /// An array whose elements all have the same schema.
    case array(of: JSONSchema, description: String? = nil)
    /// An object with any member names, whose values all have the same schema.
    case map(of: JSONSchema, description: String? = nil)
    /// Use ``object(_:required:additional:description:)`` to create it.
    case members([String: JSONSchema], required: [String], additional: Bool, description: String?)

    /// An object with known members.
    ///
    /// - Parameters:
    ///   - members: the schema of each member, by name.
    ///   - required: the names of members that must be present.
    ///   - additional: whether other members are allowed. If not, a payload with a misspelt name is refused.
    ///   - description: what the object means, for people.
    public static func object(
        _ members: [String: JSONSchema], required: [String] = [], additional: Bool = true, description: String? = nil
    ) -> JSONSchema {
        .members(members, required: required, additional: additional, description: description)
    }

    /// A `Date`: a string with an RFC 3339 time.
    public static func time(description: String? = nil) -> JSONSchema {
        .string(description: description, format: "date-time")
    }

    /// Whether it has an object that allows no other members.
    var limitsMembers: Bool {
        switch self {
        case .array(let element, _), .map(let element, _): element.limitsMembers
        case .members(let members, _, let additional, _): !additional || members.values.contains(where: \.limitsMembers)
        default: false
        }
    }

    /// Refuses a member that the schema does not allow, because decoding would ignore it. Null counts as absent.
    func checkMembers(of value: RawJSON, at path: String = "") throws(InvalidParameters) {
        let prefix = path.isEmpty ? "" : "\(path)."
        switch self {
        case .array(let schema, _) where limitsMembers:
            for (index, element) in (value.elements ?? []).enumerated() {
                try schema.checkMembers(of: element, at: "\(path)[\(index)]")
            }
        case .map(let schema, _) where limitsMembers:
            for (name, member) in value.members ?? [] { try schema.checkMembers(of: member, at: prefix + name) }
        case .members(let schemas, _, let additional, _) where limitsMembers:
            for (name, member) in value.members ?? [] where member.text != "null" {
                try schemas[name]?.checkMembers(of: member, at: prefix + name)
                guard schemas[name] == nil, !additional else { continue }
                throw InvalidParameters(Self.refusal(ofMember: name, at: prefix, known: schemas.keys))
            }
        default: break
        }
    }

    static func refusal(ofMember name: String, at prefix: String, known: some Sequence<String>) -> String {
        "'\((prefix + name).prefix(200))' is not allowed"
            + (known.closest(to: name).map { "; the closest name is '\($0)'" } ?? "")
    }

    /// The schema as a complete JSON document.
    ///
    /// - Parameter output: the schema of the job's output. It is written as `$defs.output`, unless it allows any value.
    package func document(title: String, summary: String, output: JSONSchema = .any()) -> String {
        root(title: title, summary: summary, output: output).text([.prettyPrinted])
    }

    /// The schemas of a worker's job types, as a file for `gaia types check`. It has the format of `gaia types --json`.
    public static func catalog(of definitions: [JobDefinition]) -> String {
        var types: [String: JSONValue] = [:]
        for job in definitions {
            types[job.type.name] = job.schema.root(title: job.type.name, summary: job.summary, output: job.outputSchema)
        }
        return JSONValue.object(types).text([.prettyPrinted])
    }

    /// The same file for a producer, which has the parameters but no handlers.
    public static func catalog(sending parameters: [any JobParameters.Type]) -> String {
        var types: [String: JSONValue] = [:]
        for job in parameters {
            types[job.type.name] = job.schema.root(title: job.type.name, summary: "", output: job.outputSchema)
        }
        return JSONValue.object(types).text([.prettyPrinted])
    }

    private func root(title: String, summary: String, output: JSONSchema) -> JSONValue {
        var tree = tree
        if output != .any() { tree["$defs"] = .object(["output": .object(output.tree)]) }
        tree["$schema"] = .string("https://json-schema.org/draft/2020-12/schema")
        tree["title"] = .string(title)
        if !summary.isEmpty { tree["description"] = .string(summary) }
        return .object(tree)
    }

    package var tree: [String: JSONValue] {
        var tree: [String: JSONValue] = [:]
        func describe(_ type: String, _ description: String?) {
            tree["type"] = .string(type)
            if let description { tree["description"] = .string(description) }
        }
        switch self {
        case .string(let description, let format, let values, let lengthMax):
            describe("string", description)
            if let format { tree["format"] = .string(format) }
            if !values.isEmpty { tree["enum"] = .array(values.map { .string($0) }) }
            if let lengthMax { tree["maxLength"] = .number(Double(lengthMax)) }
        case .integer(let description, let min, let max):
            describe("integer", description)
            if let min { tree["minimum"] = .number(Double(min)) }
            if let max { tree["maximum"] = .number(Double(max)) }
        case .number(let description, let min, let max):
            describe("number", description)
            if let min { tree["minimum"] = .number(min) }
            if let max { tree["maximum"] = .number(max) }
        case .boolean(let description): describe("boolean", description)
        case .any(let description): if let description { tree["description"] = .string(description) }
        case .array(let element, let description):
            describe("array", description)
            tree["items"] = .object(element.tree)
        case .map(let element, let description):
            describe("object", description)
            tree["additionalProperties"] = .object(element.tree)
        case .members(let members, let required, let additional, let description):
            describe("object", description)
            tree["properties"] = .object(members.mapValues { .object($0.tree) })
            if !required.isEmpty { tree["required"] = .array(required.sorted().map { .string($0) }) }
            tree["additionalProperties"] = .bool(additional)
        }
        return tree
    }
}

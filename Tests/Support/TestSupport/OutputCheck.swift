import FleetModel

extension JobDefinition {
    /// Returns an output of this job, if its output schema describes it. Unlike a consumer, this accepts no unknown member.
    package func checked(_ output: String) throws -> String {
        let document = try JSONValue(Array(outputSchema.document(title: "", summary: "").utf8))
        try check(JSONValue(Array(output.utf8)), document, at: "the output of \(type)")
        return output
    }

    private struct Undescribed: Error, CustomStringConvertible {
        let description: String
    }

    private func check(_ value: JSONValue, _ schema: JSONValue?, at path: String) throws {
        guard let schema else { throw Undescribed(description: "\(path) is not in the schema") }
        guard let type = schema["type"]?.string else { return }
        let fits =
            switch value {
            case .null: false
            case .bool: type == "boolean"
            case .number: type == "number" || type == "integer" && value.int != nil
            case .string: type == "string" && schema["enum"]?.array?.contains(value) != false
            case .array: type == "array"
            case .object:
                type == "object" && (schema["required"]?.array ?? []).allSatisfy { value[$0.string ?? ""] != nil }
            }
        guard fits else { throw Undescribed(description: "\(path) does not fit \(schema.text())") }
        for element in value.array ?? [] { try check(element, schema["items"], at: "\(path)[]") }
        for (name, member) in value.members ?? [:] {
            let ofMember = schema["properties"].map { $0[name] } ?? schema["additionalProperties"]
            try check(member, ofMember, at: "\(path).\(name)")
        }
    }
}

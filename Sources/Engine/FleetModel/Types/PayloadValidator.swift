/// Checks payloads against the document of a `JSONSchema`, as the ledger has it. A worker in any language can have written it.
///
/// In doubt a payload is valid, because the handler decides: formats are not checked, an optional member can be null as in
/// `Codable`, and a schema that cannot be read allows everything.
package final class PayloadValidator: Sendable {
    private let shape: Shape
    private let members: MemberCheck

    package init(_ document: String) {
        shape = Shape((try? RawJSON(document)) ?? RawJSON(unchecked: "true"))
        members = MemberCheck(document: document)
    }

    /// What is wrong with a payload, or nil. The text does not quote its values.
    package func flaw(in payload: RawJSON, ignoringStrays: Bool = false) -> String? {
        shape.flaw(in: payload) ?? (ignoringStrays ? nil : members.refusal(of: payload))
    }
}

/// Checks the values of the members that a schema describes.
private final class Shape: Sendable {
    private let type: String?
    private let lowest, highest: Double?
    private let lengthMax: Int?
    private let values: [String]?
    private let numbers: [Double]?
    private let required: [String]
    private let properties: [String: Shape]
    /// For the elements of an array, or the other members of an object.
    private let others: Shape?
    private let allowsNothing: Bool

    init(_ schema: RawJSON) {
        let words = Dictionary((schema.members ?? []).map { ($0.name, $0.value) }) { $1 }
        allowsNothing = schema.text == "false"
        type = words["type"]?.string
        lowest = words["minimum"].flatMap { Double($0.text) }
        highest = words["maximum"].flatMap { Double($0.text) }
        lengthMax = words["maxLength"].flatMap { Int($0.text) }
        values = words["enum"]?.elements?.compactMap(\.string)
        numbers = words["enum"]?.elements?.compactMap { Double($0.text) }
        required = words["required"]?.elements?.compactMap(\.string) ?? []
        properties = Dictionary((words["properties"]?.members ?? []).map { ($0.name, Shape($0.value)) }) {
            $1
        }
        others = (words["items"] ?? words["additionalProperties"]).map { Shape($0) }
    }

    func flaw(in value: RawJSON, at path: String = "") -> String? {
        var name: String { path.isEmpty ? "the payload" : "'\(path.prefix(200))'" }
        if allowsNothing { return "\(name) is not allowed" }
        guard let type else { return nil }
        var mismatch: String { "\(name) is not of type \(type)" }
        switch type {
        case "boolean": return Bool(value.text) == nil ? mismatch : nil
        case "integer", "number":
            guard let number = Double(value.text), type == "number" || number == number.rounded() else {
                return mismatch
            }
            if let lowest, number < lowest { return "\(name) must be at least \(JSONValue.number(lowest).text())" }
            if let highest, number > highest { return "\(name) must be at most \(JSONValue.number(highest).text())" }
            guard let numbers, !numbers.contains(number) else { return nil }
            return "\(name) must be one of \(numbers.map { JSONValue.number($0).text() }.joined(separator: ", "))"
        case "string":
            guard value.text.utf8.first == UInt8(ascii: "\"") else { return mismatch }
            if let lengthMax, value.text.utf8.count > lengthMax, value.string?.count ?? 0 > lengthMax {
                return "\(name) can have at most \(lengthMax) characters"
            }
            guard let values, !values.contains(value.string ?? "") else { return nil }
            return "\(name) must be one of \(values.joined(separator: ", "))"
        case "array":
            guard let elements = value.elements else { return mismatch }
            for (index, element) in elements.enumerated() {
                if let flaw = others?.flaw(in: element, at: "\(path)[\(index)]") { return flaw }
            }
            return nil
        case "object":
            guard let members = value.members else { return mismatch }
            let prefix = path.isEmpty ? "" : "\(path)."
            for name in required where !members.contains(where: { $0.name == name }) {
                return "'\(prefix)\(name)' is missing"
            }
            for (name, member) in members where member.text != "null" || required.contains(name) {
                if properties[name] == nil, others?.allowsNothing == true { continue }
                if let flaw = (properties[name] ?? others)?.flaw(in: member, at: prefix + name) { return flaw }
            }
            return nil
        default: return nil
        }
    }
}

/// Finds the strings of a payload that the schemas of its type have marked, such as its paths. See `JSONSchema.Mark`.
///
/// In doubt a string is marked, because we do not know how the worker reads the payload. So every schema counts, every branch of a
/// union, and every copy of a member that appears twice.
package struct PayloadMarks: Sendable {
    package struct Name: Sendable {
        package let mark: JSONSchema.Mark
        /// The string, with its escapes decoded.
        package let text: String
        /// Where it is in the payload, such as `steps[2].file`.
        package let place: String
    }

    /// One schema within a document. It refers to others by their index in `nodes`, because `$ref` can form a cycle.
    private struct Node {
        var mark: JSONSchema.Mark?
        /// The schemas that apply to the same value.
        var alternatives: [Int] = []
        /// Swift's decoder takes two spellings of a letter for the same name, and so does this dictionary.
        var properties: [String: [Int]] = [:]
        /// Python's decoder does not. So the schemas of other members apply unless the bytes are equal.
        var propertyNames: Set<ExactText> = []
        var otherMembers: [Int] = []
        var allMembers: [Int] = []
        var memberNames: [Int] = []
        var firstElements: [Int] = []
        var otherElements: [Int] = []
    }

    private var nodes: [Node] = []
    private var roots: [Int] = []

    /// - Parameter schemas: JSON Schemas as documents.
    package init(schemas: some Sequence<String>) throws(InvalidJSON) {
        for schema in schemas {
            let start = nodes.count
            add(try RawJSON(schema))
            if nodes[start...].contains(where: { $0.mark != nil }) {
                roots.append(start)
            } else {
                nodes.removeSubrange(start...)
            }
        }
    }

    // MARK: Reading a schema

    private mutating func add(_ document: RawJSON) {
        let start = nodes.count
        var (schemas, references) = ([document], [ExactText("#"): start])
        func index(_ schema: RawJSON) -> Int {
            schemas.append(schema)
            return start + schemas.count - 1
        }
        while nodes.count - start < schemas.count {
            var node = Node()
            for (word, value) in schemas[nodes.count - start].members ?? [] {
                switch word {
                case "format": node.mark = value.string.flatMap { JSONSchema.Mark(rawValue: $0) } ?? node.mark
                case "anyOf", "oneOf", "allOf": node.alternatives += (value.elements ?? []).map(index)
                case "then", "else": node.alternatives.append(index(value))
                case "dependentSchemas": node.alternatives += (value.members ?? []).map { index($0.value) }
                case "$ref":
                    guard let pointer = value.string else { continue }
                    if references[pointer] == nil { references[pointer] = document.part(at: pointer).map(index) }
                    if let target = references[pointer] { node.alternatives.append(target) }
                case "properties":
                    for (name, schema) in value.members ?? [] {
                        node.properties[name, default: []].append(index(schema))
                        node.propertyNames.insert(ExactText(name))
                    }
                case "additionalProperties", "unevaluatedProperties": node.otherMembers.append(index(value))
                case "patternProperties": node.allMembers += (value.members ?? []).map { index($0.value) }
                case "propertyNames": node.memberNames.append(index(value))
                case "prefixItems": node.firstElements = (value.elements ?? []).map(index)
                // Older drafts of JSON Schema have a list in `items`.
                case "items", "additionalItems", "unevaluatedItems":
                    node.otherElements += (value.elements ?? [value]).map(index)
                default: break
                }
            }
            nodes.append(node)
        }
    }

    // MARK: Reading a payload

    package func names(in payload: RawJSON) -> [Name] {
        var names: [Name] = []
        collect(in: payload, at: "", withAlternatives(roots), into: &names)
        return names
    }

    private func withAlternatives(_ indices: [Int]) -> [Node] {
        var (open, seen, found) = (indices, Set<Int>(), [Node]())
        while let index = open.popLast() {
            guard seen.insert(index).inserted else { continue }
            found.append(nodes[index])
            open += nodes[index].alternatives
        }
        return found
    }

    private func collect(in value: RawJSON, at place: String, _ schemas: [Node], into names: inout [Name]) {
        if schemas.isEmpty { return }
        if let members = value.members {
            let ofNames = withAlternatives(schemas.flatMap(\.memberNames))
            for (name, member) in members {
                let place = place.isEmpty ? name : "\(place.prefix(200)).\(name)"
                names += Self.marks(of: ofNames).map { Name(mark: $0, text: name, place: place) }
                let inner = schemas.flatMap { schema -> [Int] in
                    let others = schema.propertyNames.contains(ExactText(name)) ? [] : schema.otherMembers
                    return schema.properties[name, default: []] + others + schema.allMembers
                }
                collect(in: member, at: place, withAlternatives(inner), into: &names)
            }
        } else if let elements = value.elements {
            for (index, element) in elements.enumerated() {
                let inner = schemas.flatMap { schema -> [Int] in
                    index < schema.firstElements.count ? [schema.firstElements[index]] : schema.otherElements
                }
                collect(in: element, at: "\(place.prefix(200))[\(index)]", withAlternatives(inner), into: &names)
            }
        } else {
            for mark in Self.marks(of: schemas) {
                if let text = value.string { names.append(Name(mark: mark, text: text, place: place)) }
            }
        }
    }

    private static func marks(of schemas: [Node]) -> [JSONSchema.Mark] {
        JSONSchema.Mark.allCases.filter { mark in schemas.contains { $0.mark == mark } }
    }
}

extension RawJSON {
    /// The part of this document that a reference such as `#/$defs/Page` names. Nil if it names none.
    fileprivate func part(at pointer: String) -> RawJSON? {
        guard pointer.hasPrefix("#/") else { return nil }
        var part: RawJSON? = self
        for token in pointer.dropFirst(2).split(separator: "/", omittingEmptySubsequences: false) {
            let name = String(token).replacing("~1", with: "/").replacing("~0", with: "~")
            part = part?[name] ?? part?.elements?.enumerated().first { "\($0.offset)" == name }?.element
        }
        return part
    }
}

/// What the fleet knows about the types of some jobs, as far as the grants for their names depend on it.
package struct KnownMarks: Sendable {
    package var byType: [JobType: PayloadMarks] = [:]
    package var types = KnownTypes()

    package init() {}
}

import FleetModel

/// One difference between two payloads.
package struct PayloadChange: Codable, Sendable {
    /// A JSON Pointer (RFC 6901), such as `/json/amount`.
    package let path: String
    /// The values as JSON text, cut if they are long. Nil if the member does not exist.
    package let before, after: String?

    private static let valueMax = 200

    package var sentence: String {
        guard let before else { return "Adds \(path): \(after ?? "")" }
        guard let after else { return "Removes \(path): \(before)" }
        return "Changes \(path): \(before) → \(after)"
    }

    /// Objects are compared member by member, and all other values as a whole.
    static func between(_ old: RawJSON?, _ new: RawJSON?, at path: String = "") -> [PayloadChange] {
        if old == new { return [] }
        guard let before = old?.members, let after = new?.members else {
            if let old, let new, RawJSON.areSame(old.text, new.text) { return [] }
            return [PayloadChange(path: path, before: old.map(excerpt), after: new.map(excerpt))]
        }
        return paired(before, after).flatMap { name, old, new in
            between(old, new, at: path + "/" + name.replacing("~", with: "~0").replacing("/", with: "~1"))
        }
    }

    private static func excerpt(_ value: RawJSON) -> String {
        let start = value.text.unicodeScalars.prefix(valueMax)
        return start.endIndex == value.text.endIndex ? value.text : String(start) + "…"
    }
}

extension RawJSON {
    /// Applies this value to `target` as a JSON Merge Patch (RFC 7396). `gaia.patched` does the same for bulk actions.
    func merged(into target: RawJSON?) -> RawJSON {
        guard let changes = members else { return self }
        let kept: [String] = paired(target?.members ?? [], changes).compactMap { name, old, change in
            guard change?.text != "null", let value = change?.merged(into: old) ?? old else { return nil }
            return JSONValue.string(name).text() + ":" + value.text
        }
        return RawJSON(unchecked: "{" + kept.joined(separator: ",") + "}")
    }
}

private typealias Members = [(name: String, value: RawJSON)]

/// The members of two objects by name, in the order of the first, and then those that only the second has.
private func paired(_ first: Members, _ second: Members) -> [(name: String, first: RawJSON?, second: RawJSON?)] {
    let others = Dictionary(second.map { (ExactText($0.name), $0.value) }) { $1 }
    let names = Set(first.map { ExactText($0.name) })
    let shared: [(String, RawJSON?, RawJSON?)] = first.map { ($0.name, $0.value, others[ExactText($0.name)]) }
    return shared + second.filter { !names.contains(ExactText($0.name)) }.map { ($0.name, nil, $0.value) }
}

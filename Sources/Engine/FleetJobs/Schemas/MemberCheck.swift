/// Refuses the members of a payload that its schema does not allow, because decoding would ignore them.
///
/// It runs for each job, so it keeps only the parts of the schema that lead to an object which allows no other members.
package indirect enum MemberCheck: Sendable {
    case array(of: MemberCheck)
    case map(of: MemberCheck)
    /// `allowed` is nil if the object can have any members.
    case object([String: MemberCheck], allowed: Set<String>?)

    /// Nil if the schema allows other members everywhere.
    init?(_ schema: JSONSchema) {
        if let members = schema.properties {
            let inner = members.compactMapValues { MemberCheck($0) }
            let isClosed = schema.keywords["additionalProperties"] == .bool(false)
            guard isClosed || !inner.isEmpty else { return nil }
            self = .object(inner, allowed: isClosed ? Set(members.keys) : nil)
        } else if let inner = schema.element.flatMap({ MemberCheck($0) }) {
            self = schema.keywords["items"] == nil ? .map(of: inner) : .array(of: inner)
        } else {
            return nil
        }
    }

    /// Null counts as absent.
    func check(_ value: RawJSON, at path: String = "") throws(InvalidParameters) {
        let prefix = path.isEmpty ? "" : "\(path)."
        switch self {
        case .array(let inner):
            for (index, element) in (value.elements ?? []).enumerated() {
                try inner.check(element, at: "\(path)[\(index)]")
            }
        case .map(let inner):
            for (name, member) in value.members ?? [] { try inner.check(member, at: prefix + name) }
        case .object(let inner, let allowed):
            for (name, member) in value.members ?? [] where member.text != "null" {
                try inner[name]?.check(member, at: prefix + name)
                guard let allowed, !allowed.contains(name) else { continue }
                throw InvalidParameters(Self.refusal(ofMember: name, at: prefix, known: allowed))
            }
        }
    }

    package static func refusal(ofMember name: String, at prefix: String, known: some Sequence<String>) -> String {
        "'\((prefix + name).prefix(200))' is not allowed"
            + (known.closest(to: name).map { "; the closest name is '\($0)'" } ?? "")
    }
}

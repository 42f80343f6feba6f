/// A worker cannot start with one of its job types.
package struct UnfitType: Error, Sendable, CustomStringConvertible {
    package let description: String

    fileprivate init(_ description: String) { self.description = description }

    /// - Parameter losses: see ``SchemaFit/losses(from:to:)``.
    package init(_ type: JobType, losses: [String]) {
        description = """
            this worker cannot decode the jobs of \(type) that were sent for the release before it: \
            \(losses.prefix(5).joined(separator: "; ")). \
            Make a new member optional, or add to its type: static let defaults: JSONLiteral = ["NAME": VALUE]. \
            A nested type also needs the protocol DecodableWithDefaults. Swift's decoding ignores '= VALUE'. \
            For other changes, add a new version of the type and keep the old handler. \
            The worker starts anyway if the type has no open job, schedule or live worker, and its queue is empty. \
            Otherwise, if no program sends the old payload any more, run: \(shell: "gaia types remove \(type)")
            """
    }
}

extension JobDefinition {
    /// Throws if the `defaults` of its types have a mistake. Otherwise that would show only when an old job needs them.
    package func checkDefaults() throws(UnfitType) {
        if let flaw = (schema.flaws + outputSchema.flaws).first { throw UnfitType("\(type) cannot run: \(flaw)") }
    }
}

/// Compares the schema documents of two releases, as the ledger has them.
///
/// `gaia types check` reports each change, also a doubtful one. This stops a worker, so it finds only what `Decodable` certainly
/// refuses. For example, an old schema that allows any value does not say that producers have sent any value.
package enum SchemaFit {
    /// Why the new release cannot decode some payloads of the old one. A schema that cannot be read gives no reason.
    package static func losses(from old: String, to new: String) -> [String] {
        losses(from: json(old), to: json(new), at: "")
    }

    /// Whether a payload has a member that only the worker's own schema names. Then it was not written for the other schema, although
    /// that one allows unknown members.
    package static func isNewer(_ payload: RawJSON, than other: String, own: String) -> Bool {
        let (other, own) = (json(other)["properties"], json(own)["properties"])
        return (payload.members ?? []).contains { own?[$0.name] != nil && other?[$0.name] == nil }
    }

    /// A default that is an object can gain and lose members with its type.
    private static func differ(_ old: JSONValue, _ new: JSONValue) -> Bool {
        if let old = old.members, let new = new.members, !old.isEmpty, !new.isEmpty {
            return old.contains { name, value in new[name].map { differ(value, $0) } ?? false }
        }
        if let old = old.array, let new = new.array, old.count == new.count {
            return zip(old, new).contains { differ($0, $1) }
        }
        return old != new
    }

    private static func json(_ document: String) -> JSONValue { (try? JSONValue(Array(document.utf8))) ?? .null }

    private static func losses(from old: JSONValue?, to new: JSONValue?, at path: String) -> [String] {
        func type(of schema: JSONValue) -> String? {
            schema["type"] == .array([.string("object"), .string("null")]) ? "object" : schema["type"]?.string
        }
        guard let old, let new, let before = type(of: old), let after = type(of: new) else { return [] }
        let name = path.isEmpty ? "the payload" : "'\(path)'"
        guard before == after || (before, after) == ("integer", "number") else {
            return ["\(name) was of type \(before), and is of type \(after) now"]
        }
        var found: [String] = []
        if let cases = new["enum"]?.array {
            found += (old["enum"]?.array ?? []).filter { !cases.contains($0) }.map {
                "\(name) can no longer be \($0.text())"
            }
        }
        found += losses(from: old["items"], to: new["items"], at: path + "[]")
        found += losses(from: old["additionalProperties"], to: new["additionalProperties"], at: path + "[]")
        guard let members = old["properties"]?.members else { return found }
        let prefix = path.isEmpty ? "" : "\(path)."
        let required = old["required"]?.array ?? []
        for case .string(let member) in new["required"]?.array ?? [] where !required.contains(.string(member)) {
            found.append("'\(prefix)\(member)' is \(members[member] == nil ? "new and required" : "required now")")
        }
        for member in members.keys.sorted() {
            // A payload leaves out a member that equals its default, so the jobs that wait would get another value.
            if let was = members[member]?["default"], let now = new["properties"]?[member]?["default"], differ(was, now)
            {
                found.append("the default of '\(prefix)\(member)' was \(was.text()), and must not change")
            }
            found += losses(from: members[member], to: new["properties"]?[member], at: prefix + member)
        }
        return found
    }
}

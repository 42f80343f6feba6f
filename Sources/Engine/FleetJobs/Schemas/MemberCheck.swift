/// Finds the members of a payload that its schema does not name, because decoding would ignore them.
///
/// A worker in any language can have written the schema. What cannot be read in it allows everything.
package final class MemberCheck: Sendable {
    package enum Step: Hashable, Sendable {
        case member(String)
        case element(Int)
    }

    /// A member that its object does not name, and does not declare to take.
    package struct Stray: Sendable {
        package fileprivate(set) var path: [Step]
        /// False if the schema does not say whether the object takes other members.
        package let isRefused: Bool
        fileprivate let object: MemberCheck

        package var refusal: String {
            var (text, name) = ("", "")
            for step in path {
                switch step {
                case .member(let member): (text, name) = (text.isEmpty ? member : "\(text).\(member)", member)
                case .element(let index): text += "[\(index)]"
                }
            }
            return "'\(text.prefix(200))' is not allowed"
                + (object.members.keys.closest(to: name).map { "; the closest name is '\($0)'" } ?? "")
        }
    }

    private enum Others { case taken, refused, undeclared }

    private let schema: JSONValue
    private let members: [String: MemberCheck]
    private let others: Others
    /// For the elements of an array, or the other members of an object.
    private let rest: MemberCheck?
    /// For the first elements of an array.
    private let leading: [MemberCheck]
    /// The alternatives of a union.
    private let choices: [MemberCheck]
    /// False if no value has a stray. The check runs for each job, so it skips such parts.
    package let canFindStrays: Bool

    package convenience init(document: String) { self.init((try? JSONValue(Array(document.utf8))) ?? .null) }

    package init(_ schema: JSONValue) {
        self.schema = schema
        members = schema["properties"]?.members?.mapValues { MemberCheck($0) } ?? [:]
        let declared = schema["patternProperties"] == nil ? schema["additionalProperties"] : JSONValue.bool(true)
        if declared == .bool(false) {
            others = .refused
        } else {
            others = declared == nil && schema["properties"] != nil ? .undeclared : .taken
        }
        rest = (schema["items"] ?? declared).flatMap { $0.members == nil ? nil : MemberCheck($0) }
        leading = schema["prefixItems"]?.array?.map { MemberCheck($0) } ?? []
        choices = (schema["anyOf"] ?? schema["oneOf"])?.array?.map { MemberCheck($0) } ?? []
        let parts = Array(members.values) + leading + choices + [rest].compactMap(\.self)
        canFindStrays = others != .taken || parts.contains(where: \.canFindStrays)
    }

    /// Why the schema refuses a member of the payload, or nil.
    package func refusal(of payload: RawJSON) -> String? { strays(in: payload).first(where: \.isRefused)?.refusal }

    /// Null counts as absent. In a union, the alternative with the fewest strays counts.
    package func strays(in value: RawJSON) -> [Stray] {
        guard canFindStrays else { return [] }
        var found: [Stray] = []
        func descend(_ step: Step, _ part: RawJSON) {
            for var stray in check(for: step)?.strays(in: part) ?? [] {
                stray.path.insert(step, at: 0)
                found.append(stray)
            }
        }
        for (index, element) in (value.elements ?? []).enumerated() { descend(.element(index), element) }
        for (name, member) in value.members ?? [] where member.text != "null" {
            if members[name] == nil, others != .taken {
                found.append(Stray(path: [.member(name)], isRefused: others == .refused, object: self))
            } else {
                descend(.member(name), member)
            }
        }
        return found
            + (choices.filter { $0.mayDescribe(value) }.map { $0.strays(in: value) }.min { $0.count < $1.count } ?? [])
    }

    /// Whether the member at the end of a path is among the `properties` of its object.
    package func names(_ path: ArraySlice<Step>) -> Bool {
        guard let step = path.first else { return false }
        if path.count == 1, case .member(let name) = step, members[name] != nil { return true }
        return check(for: step)?.names(path.dropFirst()) == true || choices.contains { $0.names(path) }
    }

    private func check(for step: Step) -> MemberCheck? {
        switch step {
        case .member(let name): members[name] ?? rest
        case .element(let index): index < leading.count ? leading[index] : rest
        }
    }

    /// Tells the alternatives of a union apart, by their type, their required members and their tags.
    private func mayDescribe(_ value: RawJSON) -> Bool {
        guard let given = value.members else { return (schema["type"]?.string ?? "array") == "array" }
        let required = schema["required"]?.array?.compactMap(\.string) ?? []
        guard (schema["type"]?.string ?? "object") == "object",
            required.allSatisfy({ name in given.contains { $0.name == name } })
        else { return false }
        return given.allSatisfy { name, member in
            guard let tags = members[name]?.schema["enum"]?.array, let tag = member.string else { return true }
            return tags.contains(.string(tag))
        }
    }
}

extension JSONSchema {
    /// A copy whose objects take members that they do not name, also the nested ones. The handler then runs without those members.
    ///
    /// ```swift
    /// static let schema = JSONSchema.inferred(from: Self.self).allowingOtherMembers()
    /// ```
    ///
    /// An object that was declared with `additional: false` stays as it is.
    public func allowingOtherMembers() -> JSONSchema { declaring(additional: true) }

    /// Applies this choice to each object that has not declared whether it takes other members.
    func declaring(additional: Bool) -> JSONSchema {
        var schema = self
        if let properties {
            schema.keywords["properties"] = .object(properties.mapValues { $0.declaring(additional: additional).json })
            schema.keywords["additionalProperties"] = keywords["additionalProperties"] ?? .bool(additional)
        } else if let element {
            let keyword = keywords["items"] == nil ? "additionalProperties" : "items"
            schema.keywords[keyword] = element.declaring(additional: additional).json
        }
        return schema
    }
}

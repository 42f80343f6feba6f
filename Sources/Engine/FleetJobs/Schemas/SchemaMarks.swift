extension JSONSchema {
    /// Says that a string of the payload names something that jobs share. A client with a token then needs a grant for that name.
    /// The raw value is the `format` of the string.
    public enum Mark: String, Sendable, CaseIterable {
        /// `ROOT:PATH` of a file or directory that the job only reads. It needs the grant `read-file`.
        case readPath = "gaia-read-path"
        /// `ROOT:PATH` of a file or directory that the job creates, changes or deletes. It needs the grant `write-file`.
        case writePath = "gaia-write-path"
        /// The name of a credential. It needs the grant `credential`.
        case credential = "gaia-credential"
        /// The name of a command. It needs the grant `command`.
        case command = "gaia-command"
        /// The name of a browser's saved sign-in that the job uses. It needs the grant `credential` for `use-sign-in/NAME`.
        case usedSignIn = "gaia-use-sign-in"
        /// The name under which the job saves a browser's sign-in. It needs the grant `credential` for `save-sign-in/NAME`.
        case savedSignIn = "gaia-save-sign-in"
    }

    /// A copy in which a member is marked, so that only clients with a grant for its value can send the job.
    ///
    /// ```swift
    /// static let schema = JSONSchema.inferred(from: Self.self).marking("source", as: .readPath)
    /// ```
    ///
    /// - Parameters:
    ///   - member: its name in the JSON, or names with dots between them, such as `pages.file`. In an array or a dictionary, every
    ///     value is marked. An inferred schema does not describe the inner levels of a type that contains itself, so keep such members
    ///     out of it.
    ///   - mark: what the member names.
    /// - Precondition: the schema has such a member, and it is a string.
    public func marking(_ member: String, as mark: Mark) -> JSONSchema {
        guard let marked = marking(member.split(separator: ".")[...], as: mark) else {
            // This depends only on the type, so it happens at the first start or test. A lost mark would let every client through.
            preconditionFailure("cannot mark '\(member)', because the schema has no such string; check its name")
        }
        return marked
    }

    private func marking(_ names: ArraySlice<Substring>, as mark: Mark) -> JSONSchema? {
        switch self {
        case .string(let description, _, let values, let lengthMax) where names.isEmpty:
            return .string(description: description, format: mark.rawValue, values: values, lengthMax: lengthMax)
        case .array(let element, let description):
            return element.marking(names, as: mark).map { .array(of: $0, description: description) }
        case .map(let element, let description):
            return element.marking(names, as: mark).map { .map(of: $0, description: description) }
        case .members(var members, let required, let additional, let description):
            guard let name = names.first, let marked = members[String(name)]?.marking(names.dropFirst(), as: mark)
            else { return nil }
            members[String(name)] = marked
            return .members(members, required: required, additional: additional, description: description)
        default: return nil
        }
    }
}

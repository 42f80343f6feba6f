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
        if let element {
            let keyword = keywords["items"] == nil ? "additionalProperties" : "items"
            return element.marking(names, as: mark).map { setting(keyword, $0.json) }
        }
        guard let name = names.first.map({ String($0) }) else {
            return keywords["type"] == .string("string") ? setting("format", .string(mark.rawValue)) : nil
        }
        guard var members = properties, let marked = members[name]?.marking(names.dropFirst(), as: mark) else {
            return nil
        }
        members[name] = marked
        return setting("properties", .object(members.mapValues(\.json)))
    }
}

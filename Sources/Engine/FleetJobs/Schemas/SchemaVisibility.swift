extension JSONSchema {
    /// With the value `true`, viewers see the value that the schema describes, and all that is in it.
    package static let visibleKeyword = "x-gaia-visible"

    /// A copy in which viewers see the values of these members. Of all others, they see only names and shapes.
    ///
    /// ```swift
    /// static let schema = JSONSchema.inferred(from: Self.self).showing("source")
    /// ```
    ///
    /// - Parameter members: their names in the JSON, or names with dots between them, such as `pages.number`. Without any, viewers see
    ///   the whole value.
    /// - Precondition: the schema has these members.
    public func showing(_ members: String...) -> JSONSchema {
        if members.isEmpty { return setting(Self.visibleKeyword, .bool(true)) }
        return members.reduce(self) { schema, member in
            guard let shown = schema.showing(path: member.split(separator: ".")[...]) else {
                // This depends only on the type, so it happens at the first start or test.
                preconditionFailure("cannot show '\(member)', because the schema has no such member; check its name")
            }
            return shown
        }
    }

    private func showing(path: ArraySlice<Substring>) -> JSONSchema? {
        guard let name = path.first.map({ String($0) }) else { return showing() }
        if let element { return element.showing(path: path).map { setting(elementKeyword, $0.json) } }
        guard var members = properties, let shown = members[name]?.showing(path: path.dropFirst()) else { return nil }
        members[name] = shown
        return setting("properties", .object(members.mapValues(\.json)))
    }

    private var elementKeyword: String { keywords["items"] == nil ? "additionalProperties" : "items" }

    /// A copy in which viewers see numbers, booleans, choices from a list, and marked names.
    fileprivate var showingAllButText: JSONSchema {
        let isMarked = Mark(rawValue: keywords["format"]?.string ?? "") != nil
        if isMarked || keywords["enum"] != nil || ["integer", "number", "boolean"].contains(keywords["type"]?.string) {
            return showing()
        }
        var schema = self
        if let element { schema = schema.setting(elementKeyword, element.showingAllButText.json) }
        if let properties {
            schema = schema.setting("properties", .object(properties.mapValues(\.showingAllButText.json)))
        }
        return schema
    }
}

extension JobDefinition {
    /// For a built-in type. Its numbers and choices only say how the job works. What a user sends or gets is a text, or any JSON.
    package var showingAllButText: JobDefinition {
        var definition = self
        (definition.schema, definition.outputSchema) = (schema.showingAllButText, outputSchema.showingAllButText)
        return definition
    }
}

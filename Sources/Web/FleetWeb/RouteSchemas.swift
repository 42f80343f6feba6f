import FleetModel

/// What the schema of a parameter, a body or an answer can say in `/openapi.json`, besides what that of a job type can.
///
/// If a Swift type has the shape, derive the schema with ``of(_:_:)``. A string literal is only a description. Nearly every member
/// of a route has a description, so these functions take it without a label. A call that has no description can also fit a public
/// function of `JSONSchema`, with the same result; `@_disfavoredOverload` lets the compiler choose.
extension JSONSchema: ExpressibleByStringInterpolation {
    // Swift requires `public` here, but users do not import this module.
    @_documentation(visibility: internal) public init(stringLiteral text: String) { self = .any(description: text) }

    var isOnlyDescription: Bool { keywords.count == 1 && keywords["description"] != nil }
    package var isNumberOrBoolean: Bool { ["integer", "number", "boolean"].contains(keywords["type"]?.string) }

    // MARK: From Swift types

    /// The schema of a `Codable` type, with its properties in snake case.
    ///
    /// - Parameter notes: what the type cannot say, by the path of a member, such as `lines.level`. A description is added to
    ///   the member, and any other schema replaces it.
    package static func of(_ type: any Decodable.Type, _ notes: APIMembers = [:]) -> JSONSchema {
        of(JSONSchema.inferred(from: type), notes)
    }

    /// The same for the schema of a job type.
    package static func of(_ schema: JSONSchema, _ notes: APIMembers = [:]) -> JSONSchema {
        var result = JSONSchema(type: nil, nil, uses: notes.entries.map(\.schema))
        result.keywords = notes.entries.reduce(snakeCased(schema.keywords)) { tree, note in
            refining(tree, at: note.name.split(separator: ".").map { String($0) }[...], by: note.schema)
        }
        return result
    }

    private static func snakeCased(_ tree: [String: JSONValue]) -> [String: JSONValue] {
        var result = tree
        for keyword in ["items", "additionalProperties"] {
            if let inner = tree[keyword]?.members { result[keyword] = .object(snakeCased(inner)) }
        }
        if let members = tree["properties"]?.members {
            let pairs = members.map { ($0.key.snakeCased, JSONValue.object(snakeCased($0.value.members ?? [:]))) }
            result["properties"] = .object(Dictionary(uniqueKeysWithValues: pairs))
        }
        if let names = tree["required"]?.array {
            result["required"] = .array(names.compactMap(\.string).map { JSONValue.string($0.snakeCased) })
        }
        return result
    }

    private static func refining(_ tree: [String: JSONValue], at path: ArraySlice<String>, by note: JSONSchema)
        -> [String: JSONValue]
    {
        guard let name = path.first else {
            return note.isOnlyDescription ? tree.merging(note.keywords) { $1 } : note.keywords
        }
        var tree = tree
        if let items = tree["items"]?.members {
            tree["items"] = .object(refining(items, at: path, by: note))
        } else if var members = tree["properties"]?.members, let member = members[name]?.members {
            members[name] = .object(refining(member, at: path.dropFirst(), by: note))
            tree["properties"] = .object(members)
        } else {
            preconditionFailure("a note describes the member '\(name)', which its type does not have")
        }
        return tree
    }

    /// The schema of one member, with a note as in ``of(_:_:)``.
    package func member(_ name: String, _ note: JSONSchema = .any()) -> JSONSchema {
        guard note.isOnlyDescription || note.keywords.isEmpty else { return note }
        var member = note
        member.keywords.merge(keywords["properties"]?[name]?.members ?? [:]) { own, _ in own }
        return member
    }

    // MARK: Values

    package static func any(_ text: String?) -> JSONSchema { .any(description: text) }
    package static func boolean(_ text: String?) -> JSONSchema { .boolean(description: text) }
    package static func time(_ text: String?) -> JSONSchema { .time(description: text) }

    @_disfavoredOverload
    package static func integer(_ text: String? = nil, in range: ClosedRange<Int>? = nil, default value: Int? = nil)
        -> JSONSchema
    {
        let (lowest, highest) = (bound(range?.lowerBound), bound(range?.upperBound))
        return JSONSchema(type: "integer", text, ["minimum": lowest, "maximum": highest, "default": bound(value)])
    }

    @_disfavoredOverload
    package static func number(_ text: String? = nil, in range: ClosedRange<Double>? = nil) -> JSONSchema {
        .number(description: text, min: range?.lowerBound, max: range?.upperBound)
    }

    @_disfavoredOverload
    package static func string(
        _ text: String? = nil, length: ClosedRange<Int>? = nil, pattern: String? = nil, format: String? = nil
    ) -> JSONSchema {
        var schema = string(description: text, format: format).bounding("Length", length)
        schema.keywords["pattern"] = pattern.map(JSONValue.string)
        return schema
    }

    /// A string without NUL, which PostgreSQL cannot store.
    package static func text(_ text: String? = nil, length: ClosedRange<Int>? = nil) -> JSONSchema {
        string(text, length: length, pattern: #"^[^\u0000]*$"#)
    }

    /// A string without control characters.
    package static func line(_ text: String? = nil, length: ClosedRange<Int>? = nil) -> JSONSchema {
        string(text, length: length, pattern: #"^[^\u0000-\u001f\u007f]*$"#)
    }

    package static func choice(_ values: [String], _ text: String? = nil, default value: String? = nil) -> JSONSchema {
        let all = JSONValue.array(values.map { .string($0) })
        return JSONSchema(type: "string", text, ["enum": all, "default": value.map { JSONValue.string($0) }])
    }

    package static func cases<Value: CaseIterable & RawRepresentable<String>>(of _: Value.Type, _ text: String? = nil)
        -> JSONSchema
    {
        choice(Value.allCases.map(\.rawValue), text)
    }

    private static func bound(_ value: Int?) -> JSONValue? { value.flatMap { $0 == .max ? nil : .number(Double($0)) } }

    private func bounding(_ suffix: String, _ range: ClosedRange<Int>?) -> JSONSchema {
        var schema = self
        schema.keywords["min\(suffix)"] = range?.lowerBound == 0 ? nil : Self.bound(range?.lowerBound)
        schema.keywords["max\(suffix)"] = Self.bound(range?.upperBound)
        return schema
    }

    // MARK: Collections

    @_disfavoredOverload
    package static func array(of element: JSONSchema, _ text: String? = nil, count: ClosedRange<Int>? = nil)
        -> JSONSchema
    {
        array(of: element, description: text).bounding("Items", count)
    }

    package static func map(of value: JSONSchema, _ text: String?) -> JSONSchema { .map(of: value, description: text) }

    package static func anyOf(_ schemas: [JSONSchema], _ text: String? = nil) -> JSONSchema {
        JSONSchema(type: nil, text, ["anyOf": .array(schemas.map(\.json))], uses: schemas)
    }

    /// An object that can have further members.
    package static func object(_ text: String? = nil, required: APIMembers = [:], optional: APIMembers = [:])
        -> JSONSchema
    {
        JSONSchema(type: "object", text).adding(required: required, optional: optional)
    }

    /// An object in a request. It has no further members, and null counts as absent.
    package static func body(_ text: String? = nil, required: APIMembers = [:], optional: APIMembers = [:])
        -> JSONSchema
    {
        object(text, required: required, optional: optional).closed.acceptingNull
    }

    // MARK: Changes

    /// The object with further members.
    package func adding(required: APIMembers = [:], optional: APIMembers = [:]) -> JSONSchema {
        let added = required.entries + optional.entries
        var (schema, members) = (self, keywords["properties"]?.members ?? [:])
        for (name, member) in added { members[name] = member.json }
        let names = requiredNames + required.names
        schema.keywords["properties"] = members.isEmpty ? nil : .object(members)
        schema.keywords["required"] = names.isEmpty ? nil : .array(names.map { .string($0) })
        schema.components = Self.components(of: [self] + added.map(\.schema))
        schema.memberNames += added.map(\.name)
        return schema
    }

    /// The object without further members.
    package var closed: JSONSchema { setting("additionalProperties", .bool(false)) }

    /// The object whose optional members can be null.
    package var acceptingNull: JSONSchema {
        guard var members = keywords["properties"]?.members else { return self }
        for name in Set(members.keys).subtracting(requiredNames) {
            members[name] = .object(Self.orNull(members[name]?.members ?? [:]))
        }
        return setting("properties", .object(members))
    }

    package var orNull: JSONSchema {
        var schema = self
        schema.keywords = Self.orNull(keywords)
        return schema
    }

    private static func orNull(_ keywords: [String: JSONValue]) -> [String: JSONValue] {
        var keywords = keywords
        if let reference = keywords.removeValue(forKey: "$ref") {
            keywords["anyOf"] = .array([.object(["$ref": reference]), .object(["type": .string("null")])])
        } else if let type = keywords["type"], type.string != nil {
            keywords["type"] = .array([type, .string("null")])
            keywords["enum"] = keywords["enum"]?.array.map { .array($0 + [.null]) }
        }
        return keywords
    }

    /// Makes it a component. Generated clients get a type with this name.
    package func named(_ name: String) -> JSONSchema {
        var reference = self
        reference.components[name] = json
        reference.keywords = ["$ref": .string("#/components/schemas/\(name)")]
        return reference
    }

    package func described(_ text: String) -> JSONSchema { setting("description", .string(text)) }
    package func examples(_ texts: String...) -> JSONSchema { setting("examples", .array(texts.map { .string($0) })) }

    /// Adds a rare keyword.
    package func with(_ keyword: String, json: String) -> JSONSchema {
        guard let value = try? JSONValue(Array(json.utf8)) else { preconditionFailure("\(json) is not JSON") }
        return setting(keyword, value)
    }
}

/// Schemas by name, in order.
package struct APIMembers: Sendable, ExpressibleByDictionaryLiteral {
    package var entries: [(name: String, schema: JSONSchema)]

    package init(_ entries: [(name: String, schema: JSONSchema)]) { self.entries = entries }
    package init(dictionaryLiteral entries: (String, JSONSchema)...) { self.entries = entries.map { ($0.0, $0.1) } }

    package var names: [String] { entries.map(\.name) }
    package subscript(name: String) -> JSONSchema? { entries.first { $0.name == name }?.schema }

    package func adding(_ others: APIMembers) -> APIMembers { APIMembers(entries + others.entries) }
}

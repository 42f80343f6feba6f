import FleetModel
import FleetPages
import FleetStatus

/// A form for a payload, made from the JSON Schema of its type. Lists and objects are entered as JSON.
///
/// A payload that is shown and sent back stays the same. So a value that its field cannot hold, such as an empty string or null, goes into
/// the field for other members.
struct SchemaForm {
    private struct Field {
        enum Kind {
            case string, number, json
            /// The values of the options, and whether they are strings or JSON.
            case choice([String], areStrings: Bool)
        }

        let name: String
        let schema: RawJSON
        let description, placeholder: String?
        let isRequired: Bool
        let kind: Kind

        /// The name in the form, where the job's own fields are too.
        var key: String { "payload.\(name)" }
    }

    /// Further members can be entered as JSON.
    private static let fieldsMax = 60
    /// With more values, a field is a text field.
    private static let choicesMax = 50
    /// What an empty field shows for a `format`.
    private static let formats = [
        "date-time": "such as 2026-01-31T08:00:00Z", "date": "such as 2026-01-31", "gaia-read-path": "ROOT:PATH",
        "gaia-write-path": "ROOT:PATH",
    ]

    private let fields: [Field]

    /// - Parameter document: nil if the fleet knows no schema. Then the whole payload is entered as JSON.
    init(_ document: String?) throws {
        let root = try DashboardPages.json(document ?? "{}", "The schema of this type")
        let schema = Self.resolved(root, in: root)
        let required = schema["required"]?.elements?.compactMap(\.string) ?? []
        let members = schema["properties"]?.members ?? []
        // Two spellings of one letter are the same name in a form.
        var names: Set<String> = []
        let all = members.filter {
            Self.fitsField($0.name) && !$0.name.contains("\n") && names.insert($0.name).inserted
        }.map { name, given -> Field in
            let schema = Self.resolved(given, in: root)
            let preset = given["default"].flatMap { $0.text == "null" ? nil : $0.plain }
            return Field(
                name: name, schema: schema, description: (given["description"] ?? schema["description"])?.string,
                placeholder: preset ?? schema["format"]?.string.flatMap { Self.formats[$0] },
                isRequired: required.contains(name),
                kind: Self.kind(of: schema))
        }
        fields = Array((all.filter(\.isRequired) + all.filter { !$0.isRequired }).prefix(Self.fieldsMax))
    }

    /// Pydantic writes an optional member as `anyOf` with null, and an enumeration as `$ref`.
    private static func resolved(_ schema: RawJSON, in root: RawJSON, depth: Int = 0) -> RawJSON {
        guard depth < 5 else { return schema }
        if let reference = schema["$ref"]?.string, reference.hasPrefix("#/"),
            let target = reference.split(separator: "/").dropFirst().reduce(
                root, { (node: RawJSON?, name) in node?[String(name)] })
        {
            return resolved(target, in: root, depth: depth + 1)
        }
        let options = (schema["anyOf"] ?? schema["allOf"])?.elements?.filter { $0["type"]?.string != "null" } ?? []
        return options.count == 1 ? resolved(options[0], in: root, depth: depth + 1) : schema
    }

    private static func type(of schema: RawJSON) -> String? {
        let types = schema["type"]?.elements?.compactMap(\.string).filter { $0 != "null" } ?? []
        return types.count == 1 ? types[0] : schema["type"]?.string
    }

    private static func kind(of schema: RawJSON) -> Field.Kind {
        if let values = schema["enum"]?.elements, values.count <= choicesMax {
            let areStrings = values.allSatisfy { $0.string.map { fitsField($0) && !$0.contains("\n") } == true }
            return .choice(values.map { areStrings ? $0.plain : $0.text }, areStrings: areStrings)
        }
        return switch type(of: schema) {
        case "boolean": .choice(["true", "false"], areStrings: false)
        case "integer", "number": .number
        case "string": .string
        default: .json
        }
    }

    /// An empty field means that the member is absent, and browsers change or hide control characters. Half of a surrogate
    /// pair is read as a replacement character.
    private static func fitsField(_ text: String) -> Bool {
        !text.isEmpty && !text.unicodeScalars.contains("\u{FFFD}")
            && ExactText(PrintableText(lines: text).description) == ExactText(text)
    }

    // MARK: Showing

    /// - Parameter payload: what the fields have at first.
    func html(_ payload: RawJSON?) -> HTML {
        var texts: [String: String] = [:]
        var rest: [String] = []
        for (name, value) in payload?.members ?? [] {
            let field = fields.first { ExactText($0.name) == ExactText(name) }
            if let field, texts[field.key] == nil, let text = Self.text(of: value, in: field) {
                texts[field.key] = text
            } else {
                rest.append("\(JSONValue.string(name).text()):\(value.text)")
            }
        }
        let others =
            payload?.members == nil
            ? payload : rest.isEmpty ? nil : RawJSON(unchecked: "{\(rest.joined(separator: ","))}")
        let labels: [HTML] = fields.map {
            Self.label($0, texts[$0.key] ?? "", isRequired: $0.isRequired && others == nil)
        }
        let area = Self.area("name='others' placeholder='{ }'", others.map(Self.indented) ?? "")
        let last: HTML =
            "<label class='wide'>\(fields.isEmpty ? "Payload as JSON" : "Further members as a JSON object, also empty strings and null")\(area)</label>"
        return "<div class='fields'>\(for: labels, { $0 })\(last)</div>"
    }

    /// Nil if the field cannot hold the value.
    private static func text(of value: RawJSON, in field: Field) -> String? {
        switch field.kind {
        case .string: value.string.flatMap { fitsField($0) ? $0 : nil }
        case .number: Double(value.text)?.isFinite == true ? value.text : nil
        case .choice(let values, let areStrings):
            (areStrings ? value.string : value.text).flatMap { values.contains($0) ? $0 : nil }
        case .json: indented(value)
        }
    }

    private static func indented(_ value: RawJSON) -> String { PrintableText(json: value.indented).description }

    /// A browser drops the first line break in the element, so we add one.
    private static func area(_ attributes: HTML, _ text: String) -> HTML {
        "<textarea rows='1' spellcheck='false' \(attributes)>\n\(text)</textarea>"
    }

    private static func label(_ field: Field, _ text: String, isRequired: Bool) -> HTML {
        let name: HTML = "name='\(field.key)'\(if: isRequired, " required")"
        func attribute(_ name: HTML, _ value: String?) -> HTML {
            "\(with: value, { " \(name)='\(String($0.prefix(100)))'" })"
        }
        let input: HTML
        switch field.kind {
        case .choice(let values, _): input = "<select \(name)>\(HTML.options([""] + values, selected: text))</select>"
        case .number:
            let bounds: HTML =
                "\(attribute("min", field.schema["minimum"]?.text))\(attribute("max", field.schema["maximum"]?.text))"
            input =
                "<input type='number' step='any' \(name) value='\(text)'\(bounds)\(attribute("placeholder", field.placeholder))>"
        case .string: input = area("\(name)\(attribute("placeholder", field.placeholder))", text)
        case .json: input = area("\(name) placeholder='JSON \(type(of: field.schema) ?? "value")'", text)
        }
        return """
            <label><span>\(field.name, max: 100)\(if: field.isRequired, " <em>required</em>")</span>\(input)\
            \(with: field.description, { "<small>\($0, max: 400)</small>" })</label>
            """
    }

    // MARK: Reading

    /// The payload from the filled form. Empty fields are left out, and numbers keep all their digits.
    func payload(_ form: [String: String]) throws -> RawJSON {
        // The type can have another schema since the form was opened.
        for (key, text) in form
        where key.hasPrefix("payload.") && !text.isEmpty && !fields.contains(where: { $0.key == key }) {
            throw PageError("The type has no field '\(key.dropFirst("payload.".count))'. Open the form again.")
        }
        var members: [(name: String, json: String)] = []
        for field in fields {
            // Browsers send line breaks as CR LF.
            let text = (form[field.key] ?? "").replacing("\r\n", with: "\n")
            if text.isEmpty { continue }
            switch field.kind {
            case .string, .choice(_, areStrings: true): members.append((field.name, JSONValue.string(text).text()))
            default: members.append((field.name, try DashboardPages.json(text, "'\(field.name)'").text))
            }
        }
        let typed = form["others"].flatMap { $0.allSatisfy(\.isWhitespace) ? nil : $0 }
        let others = try DashboardPages.json(typed ?? "{}", fields.isEmpty ? "The payload" : "The other members")
        if members.isEmpty { return others }
        guard let further = others.members else {
            throw PageError("The other members must be a JSON object, in braces.")
        }
        for (name, value) in further {
            guard !members.contains(where: { ExactText($0.name) == ExactText(name) }) else {
                // A copy has its nulls there, and the person has filled in the field since.
                if value.text == "null" { continue }
                throw PageError("'\(name)' is in its field and among the other members. Remove one of them.")
            }
            members.append((name, value.text))
        }
        return try RawJSON(
            JSONWriter.object { json in for member in members { json.member(named: member.name, json: member.json) } }
                .text)
    }
}

import FleetModel
import FleetPages
import FleetStatus

/// A form for a payload, made from the JSON Schema of its type. Lists and objects are entered as JSON.
struct SchemaForm {
    private struct Field {
        let name: String
        let schema: RawJSON
        let isRequired: Bool

        /// The name in the form, where the job's own fields are too.
        var key: String { "payload.\(name)" }
        var type: String? { schema["type"]?.string }
    }

    /// Further members can be entered as JSON.
    private static let fieldsMax = 60
    /// With more values, a field is a text field.
    private static let choicesMax = 50

    private let fields: [Field]
    private let hasOthers: Bool

    init(_ document: String) throws {
        let schema = try Self.json(document, "The schema of this type")
        let required = schema["required"]?.elements?.compactMap(\.string) ?? []
        let all = (schema["properties"]?.members ?? []).map {
            Field(name: $0.name, schema: $0.value, isRequired: required.contains($0.name))
        }
        fields = Array((all.filter(\.isRequired) + all.filter { !$0.isRequired }).prefix(Self.fieldsMax))
        hasOthers = schema["additionalProperties"]?.text != "false" || all.count > Self.fieldsMax
    }

    var html: HTML {
        let others: HTML = """
            <label>\(fields.isEmpty ? "Payload" : "Other members")<textarea name='others' rows='2' placeholder='{ }'></textarea>\
            <small>a JSON object</small></label>
            """
        return "<div class='fields'>\(for: fields, Self.label)\(if: hasOthers, others)</div>"
    }

    private static func label(_ field: Field) -> HTML {
        """
        <label><span>\(field.name, max: 100)\(if: field.isRequired, " <em>required</em>")</span>\(input(field))\
        \(with: field.schema["description"]?.string, { "<small>\($0, max: 400)</small>" })</label>
        """
    }

    private static func input(_ field: Field) -> HTML {
        let name: HTML = "name='\(field.key)'\(if: field.isRequired, " required")"
        func attribute(_ name: HTML, _ keyword: String) -> HTML {
            "\(with: field.schema[keyword], { " \(name)='\($0.plain)'" })"
        }
        let choices = field.type == "boolean" ? ["true", "false"] : field.schema["enum"]?.elements?.map(\.plain)
        if let choices, choices.count <= choicesMax {
            return "<select \(name)>\(HTML.options([""] + choices))</select>"
        }
        switch field.type {
        case "integer", "number":
            let step = field.type == "integer" ? "1" : "any"
            return
                "<input type='number' step='\(step)' \(name)\(attribute("min", "minimum"))\(attribute("max", "maximum"))>"
        case "string":
            return
                "<textarea rows='1' \(name)\(attribute("maxlength", "maxLength"))\(attribute("placeholder", "format"))></textarea>"
        default: return "<textarea rows='1' \(name) placeholder='JSON \(field.type ?? "value")'></textarea>"
        }
    }

    /// The payload from the filled form. Empty fields are left out, and numbers keep all their digits.
    func payload(_ form: [String: String]) throws -> RawJSON {
        var members: [String] = []
        for field in fields {
            // Browsers send line breaks as CR LF.
            let text = (form[field.key] ?? "").replacing("\r\n", with: "\n")
            if text.isEmpty {
                if field.isRequired { throw PageError("Fill in '\(field.name)'.") }
                continue
            }
            let value =
                try field.type == "string" ? JSONValue.string(text).text() : Self.json(text, "'\(field.name)'").text
            members.append("\(JSONValue.string(field.name).text()):\(value)")
        }
        let others = try Self.object(form["others"].flatMap { $0.isEmpty ? nil : $0 } ?? "{}")
        return try others.setting(Self.object("{\(members.joined(separator: ","))}"))
    }

    /// Reads JSON that a person has typed.
    static func json(_ text: String, _ name: String) throws -> RawJSON {
        do { return try RawJSON(text) } catch { throw PageError("\(name) must be JSON: \(error)") }
    }

    static func object(_ text: String) throws -> RawJSON {
        let json = try json(text, "The payload")
        guard json.members != nil else { throw PageError("The payload must be a JSON object, in braces.") }
        return json
    }
}

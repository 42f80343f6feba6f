import AllFeatures
import FeatureTestKit
import FleetDispatcher
import FleetHost
import FleetModel
import FleetTestKit
import FleetWeb
import Testing

@Suite("Marked names, and the grants for them", .wholeProduct)
struct MarkTests {
    /// Members that sound like paths, but are not under a root.
    private static let notPaths: Set<String> = [
        "session.task.v1 paths",  // Only labels, which keep tasks apart.
        "file.list.v1 glob",  // It filters the entries under `path`.
        "browser.visit.v1 page.cookies.path", "browser.script.v1 page.cookies.path",  // Parts of URLs.
    ]

    /// The strings of a schema, each with the names that lead to it, its description and its format.
    private func strings(in schema: JSONSchema, at place: String = "", about: String = "")
        -> [(place: String, about: String, format: String?)]
    {
        let description = schema.keywords["description"]?.string ?? ""
        if let element = schema.element { return strings(in: element, at: place, about: description) }
        if let members = schema.properties {
            return members.flatMap { strings(in: $0.value, at: place.isEmpty ? $0.key : "\(place).\($0.key)") }
        }
        guard schema.keywords["type"]?.string == "string", schema.keywords["enum"] == nil else { return [] }
        return [(place, "\(about) \(description)", schema.keywords["format"]?.string)]
    }

    @Test("Every path of a built-in type is marked")
    func builtInTypes() async throws {
        let definitions = try await Features.standard.definitions()
        var marked: Set<String> = []
        for definition in definitions {
            for (place, about, format) in strings(in: definition.schema) {
                let name = "\(definition.type) \(place)"
                if let format, format.hasPrefix("gaia-") {
                    #expect(JSONSchema.Mark(rawValue: format) != nil, "\(name) has the unknown format \(format)")
                    marked.insert(definition.type.subsystem)
                } else if format == nil, !Self.notPaths.contains(name) {
                    let isPath =
                        place.contains(#/(^|[._])(paths?|files?|from|to|directory|glob)$/#)
                        || about.lowercased().contains(#/root:|data:|under a root/#)
                    #expect(!isPath, "mark \(name), or add it to notPaths")
                }
            }
        }
        #expect(marked.isSuperset(of: ["api", "browser", "file", "network"]))
    }

    @Test(
        "The walk finds a mark behind every keyword, and in every copy and spelling of a member",
        arguments: [
            (#"{"properties": {"a": MARK}}"#, #"{"a":"x","b":"no","\u0061":"y\/z"}"#, ["x", "y/z"]),
            (#"{"properties": {"K": MARK}}"#, #"{"\u212a":"x"}"#, ["x"]),
            (#"{"properties": {"K": {}}, "additionalProperties": MARK}"#, #"{"K":"no","\u212a":"x"}"#, ["x"]),
            (#"{"patternProperties": {"^a": MARK}, "propertyNames": MARK}"#, #"{"a":"x"}"#, ["a", "x"]),
            (#"{"prefixItems": [{}, MARK], "items": {"items": MARK}}"#, #"["no","x",["y",1,null]]"#, ["x", "y"]),
            (#"{"anyOf": [{"type": "null"}, {"allOf": [{"oneOf": [MARK]}]}]}"#, #""x""#, ["x"]),
            (##"{"properties": {"a": MARK, "next": {"$ref": "#"}}}"##, #"{"next":{"next":{"a":"x"}}}"#, ["x"]),
            (
                ##"{"items": {"$ref": "#/$defs/a~1b"}, "$defs": {"a/b": {"anyOf": [{"$ref": "#/$defs/a~1b"}, MARK]}}}"##,
                #"["x"]"#, ["x"]
            ),
            (#"{"properties": {"format": {}}, "$defs": {"output": MARK}}"#, #"{"format":"no"}"#, []),
        ] as [(String, String, [String])])
    func walk(schema: String, payload: String, names: [String]) throws {
        let marks = try PayloadMarks(schemas: ["true", schema.replacing("MARK", with: #"{"format": "gaia-command"}"#)])
        #expect(marks.names(in: RawJSON(unchecked: payload)).map(\.text) == names)
    }

    @Test(
        "A pattern covers names by their bytes",
        arguments: [
            ("read-file:data:caf\u{E9}/*", "data:caf\u{E9}/a", true),
            ("read-file:data:caf\u{E9}/*", "data:cafe\u{301}/a", false),
            ("read-file:data:in/*", "data:in/\u{301}a", true), ("read-file:data:in", "data:in\u{301}/a", false),
            ("read-file:data:in", "data:in/a/b", true), ("read-file:data:in", "data:in*", false),
            ("read-file:data:*", "data:", true), ("read-file:data:*", "data-2:a", false),
        ])
    func patterns(held: String, path: String, isCovered: Bool) throws {
        let caller = Caller(principal: "p", name: "p", grants: [try Grant(parsing: held)])
        #expect(caller.has(try #require(Grant("read-file", path: path))) == isCovered)
    }

    @Test(
        "A pattern that could cover nothing, or more than it seems to, is not a grant",
        arguments: [
            "data", "da*", "data:", "data:/a", "data:a/", "data:a//*", "data:./a", "data:../*", "data:*.csv", "*:a",
        ])
    func invalidPatterns(pattern: String) {
        #expect(throws: InvalidGrant.self) { try GrantKinds().check(Grant("write-file", pattern)) }
    }

    @Test(
        "An error names a grant that a token can have, and that is enough",
        arguments: [
            "data:", "data:a b", "data:a*b", "data:a/.\tb", "data:" + String(repeating: "\u{E9}\u{E9}/", count: 100),
        ])
    func grantable(path: String) throws {
        let needed = try #require(Grant("write-file", path: path))
        let named = try Grant(parsing: needed.grantable.description)
        try GrantKinds().check(named)
        #expect(Caller(principal: "p", name: "p", grants: [named]).has(needed))
    }
}

import AllFeatures
import FeatureTestKit
import FleetCommands
import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing

import struct FleetHost.Features

@Suite("gaia types check", .wholeProduct, .timeLimit(.minutes(30)))
struct TypesCheckTests {
    private typealias Verdict = TypeChange.Verdict

    private struct Row: Sendable {
        let old, new: JSONSchema
        let ofParameters, ofOutput: Verdict

        init(_ old: JSONSchema, _ new: JSONSchema, _ ofParameters: Verdict, _ ofOutput: Verdict) {
            (self.old, self.new, self.ofParameters, self.ofOutput) = (old, new, ofParameters, ofOutput)
        }
    }

    private func verdict(_ old: String, _ new: String) throws -> Verdict? {
        let (before, after) = (try JSONValue(Array(old.utf8)), try JSONValue(Array(new.utf8)))
        return TypeChange.all(from: ["a.b.v1": before], to: ["a.b.v1": after]).first?.verdict
    }

    private func document(_ schema: JSONSchema = .object([:]), output: JSONSchema = .any()) -> String {
        schema.document(title: "a.b.v1", summary: "", output: output)
    }

    @Test("Schemas from other tools break if they have a limit without a type, or other tuples")
    func foreignSchemas() throws {
        #expect(try verdict(#"{"type":"integer"}"#, #"{"maximum":5}"#) == .breaks)
        #expect(try verdict(#"{"items":[{"type":"string"}]}"#, #"{"items":[{"type":"integer"}]}"#) == .breaks)
    }

    @Test("A type that begins to refuse other members breaks no job that waits, also in a union")
    func closing() throws {
        for (old, new) in [("", "false"), ("true", "false")] {
            func schema(_ additional: String) -> String {
                let keyword = additional.isEmpty ? "" : #", "additionalProperties": \#(additional)"#
                return #"{"properties": {"a": {"anyOf": [{"properties": {}\#(keyword)}]}}\#(keyword)}"#
            }
            #expect(try verdict(schema(old), schema(new)) == nil)
        }
    }

    @Test("To mark a path breaks no job that waits")
    func marks() throws {
        let schema = JSONSchema.object(["to": .string()])
        #expect(try verdict(document(schema), document(schema.marking("to", as: .writePath))) == nil)
    }

    @Test("Each kind of change has a verdict as parameters, and another as output")
    func verdicts() throws {
        let empty = JSONSchema.object([:])
        let optional = JSONSchema.object(["a": .string()])
        let required = JSONSchema.object(["a": .string()], required: ["a"])
        let closed = JSONSchema.object([:], additional: false)
        // Each of these allows more than the one before it.
        var widenings: [(JSONSchema, JSONSchema)] = [(required, optional), (required, empty)]
        widenings.append((.string(values: ["a"]), .string(values: ["a", "b"])))
        widenings.append((.string(lengthMax: 5), .string(lengthMax: 6)))
        widenings.append((.time(), .string()))
        widenings.append((.integer(), .number()))
        widenings.append((.integer(min: 1), .integer(min: 0)))
        widenings.append((.integer(min: 1), .integer()))
        widenings.append((.integer(max: 1), .integer(max: 2)))
        widenings.append((.array(of: required), .array(of: optional)))
        widenings.append((.map(of: .integer()), .map(of: .number())))
        widenings.append((.object(["a": required]), .object(["a": .any()])))
        var rows: [Row] = []
        for (narrow, wide) in widenings {
            rows.append(Row(narrow, wide, .workersFirst, .consumersFirst))
            rows.append(Row(wide, narrow, .breaks, .workersFirst))
        }
        for wide in [empty, .object(["a": .string()], additional: false)] {
            rows.append(Row(closed, wide, .workersFirst, .consumersFirst))
        }
        rows.append(Row(.object(["a": .string()], additional: false), closed, .fine, .workersFirst))
        rows.append(Row(empty, optional, .workersFirst, .fine))
        rows.append(Row(optional, empty, .fine, .fine))
        rows.append(Row(optional, .object(["a": .integer()]), .breaks, .breaks))
        rows.append(Row(required, .object(["b": .string()], required: ["b"]), .breaks, .breaks))
        rows.append(Row(.string(values: ["a"]), .string(values: ["b"]), .breaks, .breaks))
        for row in rows {
            let what: Comment = "from \(row.old) to \(row.new)"
            #expect(try verdict(document(row.old), document(row.new)) == row.ofParameters, what)
            #expect(try verdict(document(output: row.old), document(output: row.new)) == row.ofOutput, what)
        }
    }

    @Test("Descriptions are no change, and a keyword that cannot be compared is not called fine")
    func others() throws {
        #expect(try verdict(document(.string(description: "a")), document(.string(description: "b"))) == nil)
        #expect(try verdict(document(), document(output: .string())) == .fine)
        #expect(try verdict(document(output: .string()), document()) == .consumersFirst)
        #expect(try verdict(#"{"pattern": "a"}"#, #"{"pattern": "a", "title": "t"}"#) == nil)
        #expect(try verdict(#"{"pattern": "a"}"#, #"{"pattern": "b"}"#) == .breaks)
    }

    @Test("The advice for a first schema says that nothing may have changed")
    func firstSchema() throws {
        let schemas = try [document(), document(.object(["a": .string()], required: ["a"]))].map {
            ["a.b.v1": try JSONValue(Array($0.utf8))]
        }
        #expect(
            TypeChange.all(from: schemas[0], to: schemas[1]).first?.remedy.contains("only added the schema") == true)
    }

    private struct Order: Codable {
        enum Size: String, Codable, CaseIterable { case small, large }
        struct Line: Codable {
            var count: UInt8
            var parts: [Line]
        }
        var id: UUID
        var size: Size
        var isPaid: Bool
        var total: Decimal
        var lines: [Line]
        var note: String?
        var due: Date?
        var weights: [String: Double]?
        var tags: Set<String?>
        var extra: RawJSON

        enum CodingKeys: String, CodingKey {
            case id, size, total, lines, note, due, weights, tags, extra
            case isPaid = "paid"
        }
    }

    @Test("A schema that is inferred from a Swift type has its members, and says which are required")
    func inference() throws {
        let line = JSONSchema.object(["count": .integer(), "parts": .array(of: .any())], required: ["count", "parts"])
        let expected = JSONSchema.object(
            [
                "id": .string(format: "uuid"), "size": .string(values: ["small", "large"]), "paid": .boolean(),
                "total": .number(), "lines": .array(of: line), "note": .string(), "due": .time(),
                "weights": .map(of: .number()), "tags": .array(of: .any()), "extra": .any(),
            ], required: ["id", "size", "paid", "total", "lines", "tags", "extra"])
        #expect(document(.inferred(from: Order.self)) == document(expected))
    }

    /// The job of the example service, as an outdated producer has it.
    private struct Greet: JobParameters {
        static let type: JobType = "hello.greet.v1"
        static let schema = JSONSchema.object(["name": .string(lengthMax: 200)], required: ["name"])
        static let outputSchema = JSONSchema.object(["text": .string(), "to": .string()], required: ["text", "to"])
    }

    @Test("The command compares the files of a producer, a service and gaia, and fails if a change breaks")
    func command() async throws {
        let directory = temporaryDirectory("types")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        defer { #expect(throws: Never.self) { try FileManager.default.removeItem(atPath: directory) } }
        func file(_ name: String, _ text: String) throws -> String {
            try text.write(toFile: "\(directory)/\(name)", atomically: false, encoding: .utf8)
            return "\(directory)/\(name)"
        }
        func check(_ arguments: [String], status: Int32, _ parts: String...) async throws {
            let run = try await Program.run(try Program.gaia, ["types", "check"] + arguments)
            #expect(run.status == .exited(status), "\(arguments): \(run.output)")
            for part in parts { #expect(run.output.contains(part), "\(arguments): \(run.output)") }
        }
        let producer = try file("producer", JSONSchema.catalog(sending: [Greet.self]))
        let service = try file("service", try await Program.run(try Program.path("example-service"), ["types"]).output)
        let builtIn = try file("gaia", try await Program.run(try Program.gaia, ["types", "--json"]).output)

        try await check(
            [producer, service], status: 1, "breaks: hello.greet.v1: parameters.name: maxLength was 200, is 100",
            "add a new version", "consumers first: hello.greet.v1: output.to was required, and was removed")
        try await check([service, producer, "--json"], status: 0, #""verdict" : "workers first""#)
        let unchecked = try await Features.standard.definitions().filter {
            $0.outputSchema == .any(description: $0.outputSchema.keywords["description"]?.string)
        }.map(\.type.name).sorted()
        #expect(unchecked.contains("gaia.noop.v1"))
        for definition in try await Features.standard.definitions()
        where ["api", "browser", "file", "network", "process"].contains(definition.type.subsystem) {
            let schema = definition.schema.document(title: "", summary: "")
            #expect(!schema.contains(#""additionalProperties" : true"#), "\(definition.type) ignores misspelt members")
        }
        try await check(
            [builtIn], status: 0, "no schema has changed",
            "not checked: the output of \(unchecked.joined(separator: ", "))\n")
        try await check(
            [service], status: 1, "breaks: hello.greet.v1: the type was removed",
            "workers first: gaia.noop.v1: the type is new")
        try await check([service, "--subsystem", "gaia"], status: 0, "gaia.noop.v1")
        try await check([service, "--subsystem", "helo"], status: 66, "'helo'")
        try await check(["\(directory)/none"], status: 66, "gaia types --json")
        try await check([try file("text", "no")], status: 65, "is not a JSON object")
        try await check([try file("single", document())], status: 65, "not a job type")
    }
}

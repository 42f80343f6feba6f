import FleetModel
import Foundation
import Testing

private struct Parcel: Codable, Hashable, DecodableWithDefaults {
    static let defaults: JSONLiteral = ["isInsured": false, "tags": ["b", "a"]]
    var weight = 1
    var isInsured = false
    var tags: Set<String> = ["a", "b"]
}

private struct Letter { var pages: Int }

extension Letter: Codable, DecodableWithDefaults {
    static let defaults: JSONLiteral = ["sheets": 2]

    private enum CodingKeys: String, CodingKey { case pages = "sheets" }
}

/// Is written as its value, through a container.
private struct Wrapping<Value: Codable>: Codable {
    var value: Value

    init(_ value: Value) { self.value = value }
    init(from decoder: any Decoder) throws { value = try decoder.singleValueContainer().decode(Value.self) }
    func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(value)
    }
}

/// Passes its coders on.
private struct Passing<Value: Codable>: Codable {
    var value: Value

    init(_ value: Value) { self.value = value }
    init(from decoder: any Decoder) throws { value = try Value(from: decoder) }
    func encode(to encoder: any Encoder) throws { try value.encode(to: encoder) }
}

private struct Carrier<Value: Codable & Sendable>: JobParameters {
    static var type: JobType { "shop.carry.v1" }
    var value: Value
}

@Suite("Types that encode and decode themselves")
struct HandwrittenCodingTests {
    private func decode<Value: Decodable>(_ type: Value.Type, _ text: String) throws -> Value {
        try PayloadCoding.decode(type, from: Array(text.utf8))
    }

    @Test("An array keeps its order, even if a set beside it has that order by chance")
    func arrays() throws {
        struct Listed: Codable {
            var seen: Set<String>
            var list: [String]

            init(_ list: [String]) { (seen, self.list) = (Set(list), list) }
            init(from decoder: any Decoder) throws { self.init(try [String](from: decoder)) }
            func encode(to encoder: any Encoder) throws { try list.encode(to: encoder) }
        }
        struct Descending: Codable {
            var tags: Set<String>

            init(_ list: [String]) { tags = Set(list) }
            init(from decoder: any Decoder) throws { tags = try Set(from: decoder) }
            func encode(to encoder: any Encoder) throws { try tags.sorted(by: >).encode(to: encoder) }
        }
        let values: [any Encodable] = (0..<40).flatMap { _ -> [any Encodable] in
            [Listed(["b", "a"]), Descending(["b", "a"]), Passing(Descending(["b", "a"]))]
        }
        for value in values { #expect(try PayloadCoding.encode(value) == #"["b","a"]"#) }
    }

    @Test("A set is sorted behind wrappers and in a base class")
    func sets() throws {
        class Base: Codable {
            var tags: Set<String>

            init(_ list: [String]) { tags = Set(list) }
            required init(from decoder: any Decoder) throws { tags = try Set(from: decoder) }
            func encode(to encoder: any Encoder) throws { try tags.encode(to: encoder) }
        }
        final class Derived: Base {}
        let values: [any Encodable] = (0..<40).flatMap { _ -> [any Encodable] in
            [Derived(["b", "a"]), Passing(Passing(Set(["b", "a"]))), Passing(Optional(Set(["b", "a"])))]
        }
        for value in values { #expect(try PayloadCoding.encode(value) == #"["a","b"]"#) }
    }

    @Test("A payload leaves out the members that equal their defaults, and an output keeps them")
    func omitted() throws {
        let job = try Job(Carrier(value: ["k": [Parcel(), nil, Parcel(isInsured: true)]]), key: "k")
        #expect(
            String(decoding: job.payload, as: UTF8.self)
                == #"{"value":{"k":[{"weight":1},null,{"isInsured":true,"weight":1}]}}"#)
        #expect(try PayloadCoding.payload(Wrapping(Parcel())) == #"{"weight":1}"#)
        #expect(try PayloadCoding.payload(Set([Parcel()])) == #"[{"weight":1}]"#)
        let full = #"{"isInsured":false,"tags":["a","b"],"weight":1}"#
        #expect(try PayloadCoding.output(Parcel()) == full)
        #expect(try PayloadCoding.payload(JSONLiteral(Parcel())) == full)
    }

    @Test("A member stays if its type would read another value without it")
    func kept() throws {
        struct Own: Codable, DecodableWithDefaults {
            static let defaults: JSONLiteral = ["count": 1]
            var count = 1

            init() {}
            init(from decoder: any Decoder) throws {
                count = try decoder.container(keyedBy: CodingKeys.self).decodeIfPresent(Int.self, forKey: .count) ?? 7
            }
        }
        #expect(try PayloadCoding.payload(Own()) == #"{"count":1}"#)
    }

    @Test("Defaults apply behind try? and in wrappers, and a type that hides them still requires the member")
    func behind() throws {
        struct Lossy: Decodable {
            var parcel: Parcel?

            init(from decoder: any Decoder) throws { parcel = try? decoder.singleValueContainer().decode(Parcel.self) }
        }
        struct One<A: Codable>: Codable, DecodableWithDefaults {
            static var defaults: JSONLiteral { ["first": 5] }
            var first: A
        }
        struct Two<A: Codable, B: Codable>: Codable, DecodableWithDefaults {
            static var defaults: JSONLiteral { ["first": 5, "second": "b"] }
            var first: A
            var second: B
        }
        final class Box: Codable, DecodableWithDefaults {
            static let defaults: JSONLiteral = ["size": 3]
            var size: Int
        }
        #expect(try decode([Lossy].self, #"[{"weight":1},{}]"#).map(\.parcel) == [Parcel(), nil])
        #expect(try decode(Wrapping<Parcel>.self, #"{"weight":1}"#).value == Parcel())
        #expect(try decode(Wrapping<One<Int>>.self, "{}").value.first == 5)
        #expect(try decode(Wrapping<Two<Int, String>>.self, "{}").value.second == "b")
        #expect(try decode(Wrapping<Letter>.self, "{}").value.pages == 2)
        #expect(try decode(Wrapping<Box>.self, "{}").value.size == 3)
        #expect(JSONSchema.inferred(from: Wrapping<Parcel>.self).requiredNames == ["weight"])
        // So the check at a worker's start finds a deploy that relies on these defaults.
        #expect(JSONSchema.inferred(from: Passing<Parcel>.self).requiredNames.contains("isInsured"))
        #expect(throws: InvalidParameters.self) { try decode(Passing<Parcel>.self, #"{"weight":1}"#) }
    }

    @Test("A default that has changed stops a deploy")
    func changedDefault() {
        struct Changed: Codable, DecodableWithDefaults {
            static let defaults: JSONLiteral = ["isInsured": true, "tags": ["b", "a"]]
            var weight: Int
            var isInsured: Bool
            var tags: Set<String>
        }
        let old = JSONSchema.inferred(from: Parcel.self).document(title: "", summary: "")
        let new = JSONSchema.inferred(from: Changed.self).document(title: "", summary: "")
        #expect(SchemaFit.losses(from: old, to: new) == ["the default of 'isInsured' was false, and must not change"])
        #expect(SchemaFit.losses(from: old, to: old).isEmpty)
    }

    @Test("A schema must not require a member that a payload can leave out")
    func requiredDefault() {
        struct Strict: JobParameters {
            static let type: JobType = "shop.strict.v1"
            static let defaults: JSONLiteral = ["count": 1]
            static let schema = JSONSchema.object(["count": .integer()], required: ["count"])
            var count: Int
        }
        let definition = JobDefinition(Strict.self) { (_: Strict, _: JobContext) async throws -> Void in }
        #expect(throws: UnfitType.self) { try definition.checkDefaults() }
    }

    @Test("Decimal.nan cannot be stored, wherever it is")
    func notANumber() throws {
        let values: [any Encodable] = [
            Decimal.nan, ["total": Decimal.nan], Set([Decimal.nan]), JSONLiteral([Decimal.nan]),
        ]
        for value in values { #expect(throws: UnstorableOutput.self) { try PayloadCoding.output(value) } }
        #expect(try PayloadCoding.output(["\"NaN\\": RawJSON(#""NaN""#)]) == #"{"\"NaN\\":"NaN"}"#)
    }

    @Test("What jsonb would refuse is refused before it can abort a transaction")
    func jsonb() throws {
        func flaw(_ json: String) throws -> String? {
            let job = try Job(Carrier(value: RawJSON(json)), key: "k")
            do { _ = try job.document(for: .transaction, payloadBytesMax: 200_000) } catch { return "\(error)" }
            return nil
        }
        #expect(try flaw(#""\ud83d""#)?.contains("surrogate") == true)
        #expect(try flaw(#"{"\u0000":1}"#)?.contains("NUL") == true)
        for number in ["1e999999", "-1E+131072", "1e-16384", "0e99999999999999999999"] {
            #expect(try flaw(number)?.contains("too many digits") == true)
        }
        #expect(
            try flaw("[" + repeatElement("1e300", count: 700).joined(separator: ",") + "]")?.contains("211411 bytes")
                == true)
        for json in [#""\ud83d\ude00 \\u0000 \" 1e999999""#, "1e131071", "0.1e131072", "1e-16383", "[0,-1.50,true]"] {
            #expect(try flaw(json) == nil)
        }
    }
}

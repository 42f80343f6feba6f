import FleetModel
import Foundation
import Logging
import Synchronization
import Testing

/// Passes its encoder on, as most property wrappers do.
@propertyWrapper
private struct Passed<Value: Codable>: Codable {
    var wrappedValue: Value

    init(wrappedValue: Value) { self.wrappedValue = wrappedValue }
    init(from decoder: any Decoder) throws { wrappedValue = try Value(from: decoder) }
    func encode(to encoder: any Encoder) throws { try wrappedValue.encode(to: encoder) }
}

private enum Color: String, Codable { case red, green, blue }

@Suite("Equal values have equal texts")
struct FixedOrderTests {
    private let names: Set<String> = ["f", "b", "d", "a", "e", "c"]
    private let sorted = #"["a","b","c","d","e","f"]"#

    @Test("A set is sorted wherever it is, and an array keeps its order")
    func sets() throws {
        enum Choice: Codable { case tags(Set<String>) }
        struct Flags: OptionSet, Codable { var rawValue: Int }
        struct Wrapped: Codable { @Passed var tags: Set<String> }
        class Base: Encodable { var tags: Set<String> = ["f", "b", "d", "a", "e", "c"] }
        final class Derived: Base {
            override func encode(to encoder: any Encoder) throws { try super.encode(to: encoder) }
        }
        let rows: [(any Encodable, String)] = [
            (names, sorted), ([names], "[\(sorted)]"), (["k": names], #"{"k":\#(sorted)}"#),
            ([7: names], #"{"7":\#(sorted)}"#), ([names, nil], "[\(sorted),null]"),
            (Set([names, ["z"]]), #"[\#(sorted),["z"]]"#), (Choice.tags(names), #"{"tags":{"_0":\#(sorted)}}"#),
            (JSONLiteral(names), sorted), (Wrapped(tags: names), #"{"tags":\#(sorted)}"#),
            (Derived(), #"{"tags":\#(sorted)}"#), (Set([10, -1, 2, 33]), "[-1,2,10,33]"),
            ([Color.red: 1, .green: 2, .blue: 3], #"["blue",3,"green",2,"red",1]"#),
            ([Color.red, .blue, .green], #"["red","blue","green"]"#), (Flags(rawValue: 5), "5"),
            (Set<Int>(), "[]"), (3...7, "[3,7]"), (Set([Date(timeIntervalSince1970: 0)]), #"["1970-01-01T00:00:00Z"]"#),
        ]
        for (value, text) in rows { #expect(try PayloadCoding.encode(value) == text) }
    }

    @Test("A list that a type writes itself keeps its order, although the type has a set")
    func ownList() throws {
        struct Counted: Encodable {
            var tags: Set<String>

            func encode(to encoder: any Encoder) throws {
                var list = encoder.unkeyedContainer()
                try list.encode("z")
                try list.encode(tags)
            }
        }
        #expect(try PayloadCoding.encode(Counted(tags: names)) == #"["z",\#(sorted)]"#)
    }

    @Test("Other values are written as before")
    func others() throws {
        struct Empty: Codable {}
        struct All: Encodable {
            var someURL = URL(string: "https://a.example/b")
            var data = Data([1])
            var price: Decimal = 2
            var small: UInt8 = 3
            var raw: RawJSON
            var byName = ["keepMe": Empty()]
        }
        let text = try PayloadCoding.encode(All(raw: RawJSON("[1.50]")), snakeCase: true)
        #expect(
            text
                == #"{"by_name":{"keepMe":{}},"data":"AQ==","price":2,"raw":[1.50],"small":3,"some_url":"https://a.example/b"}"#
        )
    }
}

@Suite("Members that a deploy adds")
struct DefaultsTests {
    private struct Line: Codable, Equatable, DecodableWithDefaults {
        static let defaults: JSONLiteral = ["count": 1]
        var item: String
        var count = 1
    }

    private struct Order: JobParameters {
        static let type: JobType = "shop.order.v1"
        static let defaults: JSONLiteral = ["isGift": false, "due": "1970-01-01T00:00:00Z"]
        var lines: [Line]
        var byName: [String: Line]?
        var extra: RawJSON?
        var isGift = false
        var due: Date
    }

    private func decode<Value: Decodable>(_ type: Value.Type, _ text: String) throws(InvalidParameters) -> Value {
        try PayloadCoding.decode(type, from: Array(text.utf8))
    }

    private func document(_ type: any Decodable.Type) -> String {
        JSONSchema.inferred(from: type).document(title: "", summary: "")
    }

    @Test("Defaults fill the members that are missing, at any depth, and no others")
    func filling() throws {
        let order = try decode(
            Order.self,
            #"{"lines": [{"item": "a"}, {"item": "b", "count": 5}], "byName": {"c": {"item": "c"}}, "extra": 1.50, "isGift": true}"#
        )
        #expect(order.lines == [Line(item: "a"), Line(item: "b", count: 5)])
        #expect(order.byName == ["c": Line(item: "c")])
        #expect(order.isGift && order.due.timeIntervalSince1970 == 0 && order.extra?.text == "1.50")
        let error = #expect(throws: InvalidParameters.self) { try decode(Order.self, #"{"lines": [{}]}"#) }
        #expect(error?.description.hasSuffix("item' is missing") == true)
    }

    @Test("A member with a default is not required in the schema")
    func schema() {
        #expect(Order.schema.requiredNames == ["lines"])
        #expect(Order.schema.properties?["lines"]?.element?.requiredNames == ["item"])
        #expect(Order.schema.properties?["isGift"]?.keywords["default"] == .bool(false))
        #expect(Order.schema.flaws.isEmpty)
    }

    @Test("A default that can have no effect is a mistake")
    func mistakes() {
        struct Wrong: Decodable, DecodableWithDefaults {
            static let defaults: JSONLiteral = ["cuont": 1, "note": "a", "size": "large"]
            var count: Int
            var note: String?
            var size: Int
        }
        #expect(
            JSONSchema.inferred(from: Wrong.self).flaws == [
                "Wrong.defaults has 'cuont', but the type has no such member; correct or remove it",
                "Wrong.defaults has 'note', but the type needs no default for an optional member; correct or remove it",
                "Wrong.defaults has a value for 'size' that is not a valid Int; correct it",
            ])
    }

    @Test("The changes that break old payloads are found, and only those")
    func losses() {
        enum Fewer: String, Codable { case red, green }
        struct Old: Codable {
            var color: Color
            var size: Int
            var note: String?
        }
        struct Breaking: Codable {
            var color: Fewer
            var size: String
            var note: String
            var isGift = false
        }
        struct Fitting: Codable, DecodableWithDefaults {
            static let defaults: JSONLiteral = ["isGift": false]
            var color: String
            var size: Double?
            var lines: [Line]?
            var isGift = false
        }
        #expect(
            SchemaFit.losses(from: document(Old.self), to: document(Breaking.self)) == [
                "'isGift' is new and required", "'note' is required now", #"'color' can no longer be "blue""#,
                "'size' was of type integer, and is of type string now",
            ])
        #expect(SchemaFit.losses(from: document(Old.self), to: document(Fitting.self)).isEmpty)
        #expect(SchemaFit.losses(from: "{}", to: document(Old.self)).isEmpty)
    }
}

@Suite("Inferring schemas")
struct SchemaInferenceTests {
    private struct Pair<First: Codable>: Codable {
        var first: First
        var last: Int
    }

    /// The schema of a member of this type. It also checks that the member after it is still found.
    private func member<Value: Codable>(_: Value.Type, sourceLocation: SourceLocation = #_sourceLocation) -> JSONSchema?
    {
        let schema = JSONSchema.inferred(from: Pair<Value>.self)
        #expect(schema.requiredNames == ["first", "last"], sourceLocation: sourceLocation)
        return schema.properties?["first"]
    }

    @Test("Enums of all kinds")
    func enums() {
        enum Level: Int, Codable {
            case low = 10
            case high = 20
        }
        enum Only: String, Codable { case one }
        enum Bare: Codable { case a, b }
        indirect enum Sum: Codable {
            case add(Sum, Sum)
            case number(Int)
        }
        enum Tolerant: String, Codable {
            case known, other

            init(from decoder: any Decoder) throws { self = Self(rawValue: try String(from: decoder)) ?? .other }
        }
        #expect(member(Color.self) == .string(values: ["red", "green", "blue"]))
        #expect(member(Only.self) == .string(values: ["one"]))
        #expect(member(Level.self) == JSONSchema.integer().setting("enum", .array([.number(10), .number(20)])))
        #expect(member(Tolerant.self) == .string())
        #expect(member(Bare.self) == JSONSchema(type: "object", nil))
        #expect(member(Sum.self) == JSONSchema(type: "object", nil))
    }

    @Test("Types of the standard library and of Foundation")
    func standard() {
        struct Flags: OptionSet, Codable { var rawValue: UInt8 }
        #expect(member(URL.self) == .string(format: "uri"))
        #expect(member(Flags.self) == .integer())
        #expect(member(Duration.self) == .array(of: .any()))
        #expect(member(ClosedRange<Date>.self) == .array(of: .any()))
        #expect(member(Range<Int>.self) == .array(of: .any()))
        #expect(member([Color: Int].self) == .array(of: .any()))
        #expect(member(TimeZone.self) != nil && member(Locale.self) != nil && member(DateInterval.self) != nil)
        #expect(member(Passed<Set<Int>>.self) == .array(of: .any()))
        #expect(member(Passed<Int?>.self) == .any())
        #expect(member(Passed<Pair<Int>>.self)?.requiredNames == ["first", "last"])
    }

    private final class Node: Codable {
        var name: String
        var next: Node?
        var children: [Node]
    }

    private final class Growing<Value: Codable>: Codable {
        var value: Value
        var next: Growing<[Value]>?
    }

    @Test("Types that contain themselves")
    func recursion() {
        let members: [String: JSONSchema] = ["name": .string(), "next": .any(), "children": .array(of: .any())]
        #expect(member(Node.self) == .object(members, required: ["name", "children"]))
        #expect(member(Growing<Int>.self)?.requiredNames == ["value"])
    }

    @Test("The schema allows all that an init(from:) of the user accepts")
    func ownDecoding() {
        struct Lenient: Codable {
            var id: String
            var size: Int
            var title: String
            var radius: Int?
            var count: Int

            enum CodingKeys: CodingKey { case id, size, title, radius, count }
            enum Former: CodingKey { case name }

            init(from decoder: any Decoder) throws {
                let values = try decoder.container(keyedBy: CodingKeys.self)
                id = try values.decode(String.self, forKey: .id)
                size = (try? values.decode(Int.self, forKey: .size)) ?? 0
                title =
                    try values.decodeIfPresent(String.self, forKey: .title)
                    ?? decoder.container(keyedBy: Former.self).decode(String.self, forKey: .name)
                if id != "square" { radius = try values.decode(Int.self, forKey: .radius) }
                count = try values.decodeIfPresent(Int.self, forKey: .count) ?? 1
            }
        }
        struct Either: Codable {
            init(from decoder: any Decoder) throws {
                if (try? Int(from: decoder)) == nil { _ = try String(from: decoder) }
            }
        }
        struct Email: Codable {
            init(from decoder: any Decoder) throws {
                if try !String(from: decoder).contains("@") { throw InvalidParameters("no address") }
            }
        }
        let members: [String: JSONSchema] = [
            "id": .string(), "size": .any(), "title": .string(), "name": .string(), "radius": .integer(),
            "count": .integer(),
        ]
        #expect(member(Lenient.self) == .object(members, required: ["id"], additional: true))
        #expect(member(Either.self) == .any())
        #expect(member(Email.self) == .string())
    }

    @Test("A type that traps on made-up data allows any value, and the process goes on")
    func trapping() {
        struct Checked: Codable {
            init(from decoder: any Decoder) throws {
                let number = try Int(from: decoder)
                precondition(number > 100, "this trap is part of a test")
            }
        }
        struct Outer: Codable {
            var name: String
            var checked: Checked?
            var size: Int
        }
        #expect(JSONSchema.inferred(from: Checked.self) == .any())
        let members: [String: JSONSchema] = ["name": .string(), "checked": .any(), "size": .integer()]
        #expect(JSONSchema.inferred(from: Outer.self) == .object(members, required: ["name", "size"]))
    }

    @Test("A type whose keys are an enum without cases")
    func noKeys() {
        struct Empty: Codable {
            enum CodingKeys: CodingKey {}

            init(from decoder: any Decoder) throws { _ = try decoder.container(keyedBy: CodingKeys.self).allKeys }
        }
        #expect(member(Empty.self) != nil)
    }

    @Test("An enum with its own init(from:) can have further spellings")
    func formerCase() {
        enum Shade: String, Codable {
            case gray

            init(from decoder: any Decoder) throws {
                guard ["gray", "grey"].contains(try String(from: decoder)) else { throw InvalidParameters("no shade") }
                self = .gray
            }
        }
        #expect(member(Shade.self) == .string())
    }

    @Test("A type that refuses all made-up data ends the inference there")
    func refusing() {
        struct Strict: Codable {
            init(from decoder: any Decoder) throws { throw InvalidParameters("no") }
        }
        #expect(
            JSONSchema.inferred(from: Pair<Strict>.self)
                == .object(["first": .any(), "last": .any()], required: ["first"], additional: true))
    }
}

@Suite("What a handler says: its errors and its logger")
struct HandlerTextTests {
    private struct Described: LocalizedError {
        var errorDescription: String? = "The card was declined"
        var recoverySuggestion: String?
    }

    private func message(_ body: () throws -> Void) -> String? {
        do { try body() } catch { return JobFailure(error).message }
        return nil
    }

    @Test("A failure has the text that its error has for people")
    func errors() {
        struct Reply: Codable { var price = Double.nan }
        #expect(JobFailure(Described()) == JobFailure(.transient, code: "Described", message: "The card was declined"))
        #expect(
            message { throw Described(recoverySuggestion: "Use another.") } == "The card was declined. Use another.")
        #expect(message { throw Described(errorDescription: nil) }?.hasPrefix("Described(") == true)
        let info = [NSLocalizedDescriptionKey: "Out of stock"]
        #expect(message { throw NSError(domain: "shop", code: 3, userInfo: info) } == "Out of stock (shop 3)")
        #expect(message { _ = try JSONDecoder().decode(Reply.self, from: Data("{}".utf8)) } == "'price' is missing")
        #expect(message { _ = try PayloadCoding.encode(Reply()) }?.hasPrefix("'price': ") == true)
    }

    @Test("The logger's lines reach the job's log, with their metadata and their error")
    func logger() {
        final class Lines: Sendable { let log = Mutex(AttemptLog()) }
        let lines = Lines()
        let context = JobContext(
            type: "a.b.v1", key: "k", attempt: 1, token: 1, subject: nil, traceparent: nil,
            withLog: { change in lines.log.withLock { change(&$0) } })
        var logger = context.logger
        logger[metadataKey: "order"] = "17"
        logger.trace("below the level")
        logger.debug("looking")
        logger.notice("found", metadata: ["count": "2"])
        context.logger.log(level: .critical, "not paid", error: Described())
        #expect(
            lines.log.withLock { $0.unwritten }.map { "\($0.level): \($0.text)" } == [
                "debug: looking order=17", "info: found count=2 order=17",
                "error: not paid error=The card was declined",
            ])
    }
}

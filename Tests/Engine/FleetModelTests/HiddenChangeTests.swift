import FleetModel
import Foundation
import Testing

@Suite("Types and errors that are hard to read")
struct HiddenChangeTests {
    private struct Box<Value: Decodable>: Decodable {
        var value: Value
        var last: Int
    }

    private func document<Value: Decodable>(_: Value.Type) -> String {
        JSONSchema.inferred(from: Box<Value>.self).document(title: "a.b.v1", summary: "")
    }

    @Test("An enum of integers that loses a case does not fit, unless it accepts other numbers")
    func numbers() throws {
        enum Three: UInt8, Decodable { case small, medium, large }
        enum Two: Int, Decodable { case small, medium }
        enum Tolerant: Int, Decodable {
            case small

            init(from decoder: any Decoder) throws { self = Self(rawValue: try Int(from: decoder)) ?? .small }
        }
        #expect(SchemaFit.losses(from: document(Three.self), to: document(Two.self)) == ["'value' can no longer be 2"])
        #expect(SchemaFit.losses(from: document(Two.self), to: document(Three.self)).isEmpty)
        #expect(JSONSchema.inferred(from: Tolerant.self) == .integer())
        let validator = PayloadValidator(document(Two.self))
        #expect(validator.flaw(in: try RawJSON(#"{"value":1,"last":0}"#)) == nil)
        #expect(validator.flaw(in: try RawJSON(#"{"value":2,"last":0}"#)) == "'value' must be one of 0, 1")
    }

    @Test("A new member of an optional element does not fit")
    func optionalElement() throws {
        struct Old: Decodable { var number: String }
        struct New: Decodable { var number, holder: String }
        let losses = SchemaFit.losses(from: document([Old?].self), to: document([New?].self))
        #expect(losses == ["'value[].holder' is new and required"])
        #expect(PayloadValidator(document([Old?].self)).flaw(in: try RawJSON(#"{"value":[null],"last":0}"#)) == nil)
    }

    @Test("A type can recurse through its containers")
    func recursion() {
        struct Chain: Decodable {
            enum Keys: CodingKey { case next }

            init(from decoder: any Decoder) throws {
                let values = try decoder.container(keyedBy: Keys.self)
                if values.contains(.next) { _ = try Chain(from: values.superDecoder(forKey: .next)) }
            }
        }
        struct Lists: Decodable {
            static func read(_ list: inout any UnkeyedDecodingContainer) throws {
                while !list.isAtEnd {
                    if var inner = try? list.nestedUnkeyedContainer() {
                        try read(&inner)
                    } else {
                        _ = try list.decode(Int.self)
                    }
                }
            }

            init(from decoder: any Decoder) throws {
                var list = try decoder.unkeyedContainer()
                try Self.read(&list)
            }
        }
        struct Endless: Decodable {
            init(from decoder: any Decoder) throws {
                var list = try decoder.unkeyedContainer()
                for _ in 0..<9 { _ = try? Endless(from: list.superDecoder()) }
            }
        }
        for type in [Box<Chain>.self, Box<Lists>.self, Box<Endless>.self] as [any Decodable.Type] {
            #expect(JSONSchema.inferred(from: type).requiredNames == ["last", "value"], "\(type)")
        }
    }

    @Test("The member after a type of Foundation is found")
    func foundation() {
        let types: [any Decodable.Type] = [
            Box<URLComponents>.self, Box<Calendar>.self, Box<DateComponents>.self, Box<IndexPath>.self,
            Box<IndexSet>.self,
            Box<Measurement<UnitLength>>.self, Box<CGRect>.self,
        ]
        for type in types { #expect(JSONSchema.inferred(from: type).requiredNames == ["last", "value"], "\(type)") }
    }

    @Test("Foundation's errors and wrapped errors have plain texts")
    func errors() throws {
        struct Declined: LocalizedError { var errorDescription: String? { "The card was declined" } }
        enum Wrapper: Error {
            case failed(any Error)
            case step(Int, cause: any Error)
        }
        #expect(Wrapper.failed(Declined()).explanation == "failed(The card was declined)")
        #expect(
            Wrapper.step(2, cause: Wrapper.failed(Declined())).explanation
                == "step(2, cause: failed(The card was declined))")
        #expect(URLError(.timedOut).explanation.hasSuffix("(NSURLErrorDomain -1001)"))
        let missing = try #require(throws: (any Error).self) { try Data(contentsOf: URL(filePath: "/no/such/file")) }
        #expect(missing.explanation.contains("(NSCocoaErrorDomain 260"))
        for error in [
            missing, Wrapper.failed(missing), URLError(.timedOut), POSIXError(.ENOENT), NSError(domain: "a", code: 1),
        ] {
            let text = error.explanation
            #expect(!text.contains("Domain=") && !text.contains("UserInfo") && !text.contains("(null)"), "\(text)")
        }
    }
}

import FleetModel
import Foundation
import TestSupport
import Testing

private struct Message: JobParameters {
    static let type: JobType = "post.send.v1"
    static let schema = JSONSchema.inferred(from: Self.self).allowingOtherMembers()
    struct Part: Codable, Sendable {
        var id: RawJSON
    }
    var any: RawJSON?
    var parts: [Part]?
    var named: [String: [RawJSON]]?
}

private struct Times: JobParameters {
    typealias Output = Bool
    static let type: JobType = "clock.set.v1"
    var at: Date
}

private struct Values: JobParameters, Equatable {
    typealias Output = Bool
    static let type: JobType = "all.kinds.v1"
    enum Colour: String, Codable { case red }
    enum Shape: Codable, Equatable { case circle(radius: Int) }
    var data = Data([0, 255])
    var url = URL(string: "https://example.org/a?b=c")
    var id = UUID(uuidString: "6F9619FF-8B86-D011-B42D-00C04FC964FF")
    var price = Decimal(string: "12345678901234567890.05")
    var least = Int64.min
    var most = UInt64.max
    var colours = ["a": Colour.red]
    var numbers = [7: "seven"]
    var shape = Shape.circle(radius: 2)
}

private let context = JobContext(type: "a.b.v1", key: "k", attempt: 1, token: 1, subject: nil, traceparent: nil)

/// Runs a handler that returns its parameters.
private func echo<Parameters: JobParameters>(_: Parameters.Type, _ payload: String) async throws -> String {
    let definition = JobDefinition(Returning<Parameters, Parameters>.self) { job, _ in job.base }
    return try await definition.prepare(Array(payload.utf8))(context)
}

@Suite("RawJSON")
struct RawJSONTests {
    @Test("Strings and numbers are not changed", arguments: Sample.scalars + ["1e400", #""\ud800""#, "1.50"])
    func spelling(_ scalar: String) throws { #expect(try RawJSON(" \(scalar) ").text == scalar) }

    @Test("Members keep their order. For a hash they are sorted by the bytes of their names, including the quotes")
    func order() throws {
        let (given, sorted) = (
            #"{"a":1,"é":2,"a b":3,"a!":4,"\u0061.":5}"#, #"{"\u0061.":5,"a b":3,"a!":4,"a":1,"é":2}"#
        )
        #expect(try RawJSON(given).text == given)
        #expect(try RawJSON(given).sortedText == sorted)
        #expect(try Set([RawJSON(given), RawJSON(sorted)]).count == 1)
        #expect(throws: InvalidJSON.self) { try RawJSON(#"{"b":1,"a":2,"b":3}"#) }
    }

    @Test("It keeps its text in parameters and outputs, at any depth")
    func members() async throws {
        let payload =
            #"{"any":{"half":"\ud800","id":12345678901234567890},"named":{"b":[],"c":[1e400,[2.50],"\u00fc"]},"#
            + #""parts":[{"id":1.0},{"id":null},{"id":{"x":[-0]}}]}"#
        #expect(try await echo(Message.self, payload) == payload)
        #expect(try await echo(Message.self, #" { "any" : [ 1 , 1.0 ] , "else" : 1e400 } "#) == #"{"any":[1,1.0]}"#)
        let job = try Job(Message(any: RawJSON("[1e400]")), key: "k")
        #expect(String(decoding: job.payload, as: UTF8.self) == #"{"any":[1e400]}"#)
    }

    @Test(
        "A list is decoded that would take hours if each element caused a scan of the payload", .timeLimit(.minutes(30))
    )
    func length() async throws {
        let part = #"{"id":{"a":[1,2,3],"b":"some text"}}"#
        let payload = #"{"parts":[\#(Array(repeating: part, count: 50_000).joined(separator: ","))]}"#
        let isSame = try await echo(Message.self, payload) == payload
        #expect(isSame)
    }

    @Test("Other encoders and decoders work too")
    func foreignCoders() throws {
        let text = #"{"a":[1,18446744073709551615,0.1,true,null],"b":"x/y"}"#
        let value = try JSONDecoder().decode(RawJSON.self, from: Data(text.utf8))
        #expect(value.text == text)
        let written = String(decoding: try JSONEncoder().encode(value), as: UTF8.self)
        #expect(RawJSON.areSame(written, text), "\(written)")
    }

    @Test("Snake case changes the names of properties, but not the keys of dictionaries or of raw values")
    func snakeCase() throws {
        struct Value: Codable {
            let keepMs: Int
            let parts: [String: RawJSON]
        }
        let text = #"{"keep_ms":4,"parts":{"a_b":{"c_d":1,"eF":2},"gH":3}}"#
        let value = try PayloadCoding.decode(Value.self, from: Array(text.utf8), snakeCase: true)
        #expect(try PayloadCoding.encode(value, snakeCase: true) == text)
        let error = #expect(throws: InvalidParameters.self) {
            try PayloadCoding.decode(Value.self, from: Array(#"{"parts":{}}"#.utf8), snakeCase: true)
        }
        #expect(error?.description.contains("'keep_ms' is missing") == true)
    }

    @Test("Members and elements are found, also in text with spaces")
    func parts() throws {
        let value = RawJSON(
            unchecked: #" { "a" : [ 1, "x,]" , {} ] , "b\n" : "\u00fc\"" } "#.trimmingCharacters(in: .whitespaces))
        #expect(value["a"]?.elements?.map(\.text) == ["1", #""x,]""#, "{}"])
        #expect(value["b\n"]?.string == "ü\"")
        #expect(value["c"] == nil && value["a"]?.string == nil && value.elements == nil)
        #expect(value.members?.map(\.name) == ["a", "b\n"])
        for broken in ["", "{", "[", #"{"a"#, #"{"a\"#, "{}}", "[1,2", #"["\"#, "}"] {
            _ = RawJSON(unchecked: broken).members
            _ = RawJSON(unchecked: broken).elements
        }
    }

    @Test("Setting members does not change the others")
    func setting() throws {
        let value = try RawJSON(#"{"é":1e400,"b":1,"c":"\ud800"}"#)
        #expect(
            try value.setting(RawJSON(#"{"b":2.0,"d":null}"#)).text == #"{"é":1e400,"c":"\ud800","b":2.0,"d":null}"#)
        #expect(throws: InvalidJSON.self) { try value.setting(RawJSON("[]")) }
    }

    @Test("Indented text has the same meaning")
    func indented() throws {
        let value = try RawJSON(#"{"a":[1,{"b":"{,:\""}],"c":{},"d":[]}"#)
        #expect(
            value.indented == #"""
                {
                  "a": [
                    1,
                    {
                      "b": "{,:\""
                    }
                  ],
                  "c": {},
                  "d": []
                }
                """#)
        #expect(RawJSON(unchecked: value.indented).indented == value.indented)
        #expect(try RawJSON(value.indented) == value)
    }
}

@Suite("Swift's types in payloads")
struct PayloadTypeTests {
    @Test(
        "RFC 3339 times are read, and written in UTC",
        arguments: [
            ("2026-01-31T08:00:00Z", "2026-01-31T08:00:00Z"), ("2026-01-31t08:00:00.5z", "2026-01-31T08:00:00.5Z"),
            ("2026-01-31T00:30:00.123456+01:00", "2026-01-30T23:30:00.123456Z"),
            ("2024-02-29T23:59:59-05:30", "2024-03-01T05:29:59Z"), ("2016-12-31T23:59:60Z", "2017-01-01T00:00:00Z"),
            ("1969-12-31T23:59:59.75Z", "1969-12-31T23:59:59.75Z"), ("0000-01-01T00:00:00Z", "0000-01-01T00:00:00Z"),
            ("1582-10-10T00:00:00Z", "1582-10-10T00:00:00Z"), ("9999-12-31T23:59:59.5Z", "9999-12-31T23:59:59.5Z"),
        ])
    func times(_ given: String, _ written: String) async throws {
        #expect(try await echo(Times.self, #"{"at":"\#(given)"}"#) == #"{"at":"\#(written)"}"#)
    }

    @Test("Times are converted correctly")
    func instant() async throws {
        let definition = JobDefinition(Returning<Times, Double>.self) { job, _ in job.base.at.timeIntervalSince1970 }
        let payload = Array(#"{"at":"2026-12-18T18:35:20+01:00"}"#.utf8)
        #expect(try await definition.prepare(payload)(context) == "1797615320")
    }

    @Test("Every day of several centuries is read and written correctly")
    func days() async throws {
        for day in stride(from: -800_000, through: 2_932_896, by: 997) where day > -719_528 {
            let date = Date(timeIntervalSince1970: Double(day) * 86_400 + 12_345.25)
            let payload = try Job(Times(at: date), key: "k").payload
            let definition = JobDefinition(Times.self) { (times: Times, _: JobContext) -> Bool in times.at == date }
            #expect(
                try await definition.prepare(payload)(context) == "true", "\(String(decoding: payload, as: UTF8.self))")
        }
    }

    @Test(
        "Invalid times are rejected, and the error shows an example",
        arguments: [
            "1797615320", "1797615320.5", "null", #""""#, #""2026-01-31""#, #""2026-01-31T08:00:00""#,
            #""2026-02-30T08:00:00Z""#, #""2026-01-31T24:00:00Z""#, #""2026-1-31T08:00:00Z""#,
            #""2026-01-31T08:00:00Zx""#, #""2026-01-31T08:00:00.Z""#, #""2026-01-31T08:00:00+0100""#,
        ])
    func noTimes(_ value: String) async {
        let error = await #expect(throws: InvalidParameters.self) { try await echo(Times.self, #"{"at":\#(value)}"#) }
        #expect(error?.description.contains(value == "null" ? "must not be null" : "an RFC 3339 time") == true)
    }

    @Test("The handler gets the values that the producer encoded")
    func roundTrip() async throws {
        let job = try Job(Values(), key: "k")
        #expect(
            String(decoding: job.payload, as: UTF8.self)
                == #"{"colours":{"a":"red"},"data":"AP8=","id":"6F9619FF-8B86-D011-B42D-00C04FC964FF","#
                + #""least":-9223372036854775808,"most":18446744073709551615,"numbers":{"7":"seven"},"#
                + #""price":12345678901234567890.05,"shape":{"circle":{"radius":2}},"url":"https://example.org/a?b=c"}"#
        )
        let definition = JobDefinition(Values.self) { (values: Values, _: JobContext) -> Bool in values == Values() }
        #expect(try await definition.prepare(job.payload)(context) == "true")
    }
}

@Suite("ExactText")
struct ExactTextTests {
    /// The three ways to write Å in Unicode.
    private let letters = ["\u{C5}", "A\u{30A}", "\u{212B}"]

    @Test("Canonically equivalent strings are different keys, names and jobs")
    func identity() async throws {
        #expect(Set(letters).count == 1, "or this would prove nothing")
        #expect(Set(letters.map(ExactText.init)).count == 3)
        #expect(Set(letters.map { JobIdentity(subsystem: "test", key: $0) }).count == 3)
        #expect(letters.map { JobIdentity(subsystem: "test", key: $0) }.sorted().map(\.key.utf8.count) == [3, 2, 3])
        var numbers: [ExactText: Int] = [:]
        for (number, letter) in letters.enumerated() { numbers[ExactText(letter), default: 0] += number + 1 }
        #expect(letters.map { numbers[ExactText($0)] } == [1, 2, 3])
        // Taking the same lock twice would be an error.
        try await context.withLock(letters[0]) { _ in try await context.withLock(letters[1]) { _ in } }
    }

    @Test("A job's printed identity can be read again")
    func printed() {
        for key in ["k", "a/b", "\u{301}a", "", "/"] {
            let identity = JobIdentity(subsystem: "test", key: key)
            #expect(JobIdentity(identity.description) == identity)
        }
        #expect(JobIdentity("test") == nil)
    }

    @Test("Strings with equal bytes are equal")
    func equality() {
        for text in ["", "k", String(repeating: "key-", count: 40), "é😀"] {
            let copy = String(decoding: Array(text.utf8), as: UTF8.self)
            #expect(ExactText(copy) == ExactText(text) && ExactText(copy).hashValue == ExactText(text).hashValue)
            #expect(ExactText(text + "x") != ExactText(text) && ExactText(text) < ExactText(text + "x"))
        }
    }
}

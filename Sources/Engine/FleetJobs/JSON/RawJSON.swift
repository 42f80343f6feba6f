import JSONText

/// JSON that is passed on without decoding it. Numbers keep all their digits, and strings keep their escapes.
///
/// ```swift
/// struct Forward: JobParameters {
///     static let type: JobType = "mail.forward.v1"
///     var event: RawJSON
/// }
/// ```
///
/// Only white space is removed, so the members of objects keep their order. The ledger stores payloads in this form.
///
/// Use it for properties of parameters and outputs. It also works with other decoders and encoders, but they can round numbers.
public struct RawJSON: Sendable, Hashable, CustomStringConvertible {
    /// The JSON text.
    public let text: String

    /// Reads a JSON document.
    public init(_ bytes: [UInt8]) throws(InvalidJSON) { text = try JSONNormalizer.text(of: bytes, as: .asGiven) }

    /// Reads a JSON document.
    public init(_ text: String) throws(InvalidJSON) { try self.init(Array(text.utf8)) }

    /// Uses text that is known to be valid JSON, such as an output from the ledger. It is not checked.
    package init(unchecked text: String) { self.text = text }

    private init(part: Substring.UTF8View) { text = String(Substring(part)) }

    /// The JSON text.
    public var description: String { text }

    /// Compares the bytes of the texts. The order of members makes no difference.
    public static func == (left: RawJSON, right: RawJSON) -> Bool {
        ExactText(left.text) == ExactText(right.text) || ExactText(left.sortedText) == ExactText(right.sortedText)
    }

    /// Hashes the bytes of the text. The order of members makes no difference.
    public func hash(into hasher: inout Hasher) { hasher.combine(ExactText(sortedText)) }

    /// The text for a hash: the members of each object are sorted. Text that is not valid JSON stays as it is.
    package var sortedText: String { (try? JSONNormalizer.text(of: Array(text.utf8), as: .sorted)) ?? text }

    /// Whether two JSON texts mean the same, even if strings and numbers are spelled differently. False if one is not valid JSON.
    package static func areSame(_ left: String, _ right: String) -> Bool {
        if ExactText(left) == ExactText(right) { return true }
        do throws(InvalidJSON) {
            return ExactText(try CanonicalJSON.text(of: Array(left.utf8)))
                == ExactText(try CanonicalJSON.text(of: Array(right.utf8)))
        } catch {
            return false
        }
    }

    // MARK: Parts

    /// The members of an object. Nil if it is not an object.
    public var members: [(name: String, value: RawJSON)]? {
        JSONSlices.members(of: text[...].utf8)?.map { ($0.name, RawJSON(part: $0.value)) }
    }

    /// The elements of an array. Nil if it is not an array.
    public var elements: [RawJSON]? { JSONSlices.elements(of: text[...].utf8)?.map(RawJSON.init(part:)) }

    /// A member of an object. Nil if there is none with this name.
    public subscript(_ name: String) -> RawJSON? {
        members?.first { ExactText($0.name) == ExactText(name) }?.value
    }

    /// The value of a string. Unpaired surrogates become U+FFFD. Nil if it is not a string.
    public var string: String? {
        text.utf8.first == UInt8(ascii: "\"")
            ? String(decoding: JSONString.units(of: text.utf8[...]), as: UTF16.self) : nil
    }

    /// A copy of this object with the members of another object added. They replace members with the same names.
    package func setting(_ others: RawJSON) throws(InvalidJSON) -> RawJSON {
        guard let own = JSONSlices.members(of: text[...].utf8),
            let others = JSONSlices.members(of: others.text[...].utf8)
        else { throw InvalidJSON("only JSON objects can be merged") }
        let names = Set(others.map { ExactText($0.name) })
        let members = own.filter { !names.contains(ExactText($0.name)) } + others
        return try RawJSON("{" + members.map { String(Substring($0.whole)) }.joined(separator: ",") + "}")
    }

    /// The text with line breaks and indentation, for people. If it is not valid JSON, it stays as it is.
    package var indented: String {
        var (scanner, text) = (JSONScanner(Indentation(), depthMax: .max), text)
        let isValid = try? text.withUTF8 { bytes in
            _ = try scanner.feed(bytes)
            try scanner.finish()
            return true
        }
        return isValid == true ? String(decoding: scanner.sink.output, as: UTF8.self) : text
    }
}

private struct Indentation: JSONSink {
    struct Failure: Error {}

    var output: [UInt8] = []
    var depth = 0
    var (isInString, isAfterOpening) = (false, false)

    var wantsText: Bool { true }
    var isSatisfied: Bool { false }
    static func failure(_ flaw: JSONFlaw) -> Failure { Failure() }

    mutating func beginKey() { isInString = true }
    mutating func endKey() { isInString = false }
    mutating func beginValue(_ kind: JSONKind) { isInString = kind == .string }
    mutating func endValue(_ kind: JSONKind) throws(Failure) { isInString = false }

    mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure) {
        // Punctuation arrives one byte at a time.
        let mark = isInString ? nil : bytes.first.map { Unicode.Scalar($0) }
        let isClosing = mark == "}" || mark == "]"
        if isClosing { depth -= 1 }
        if isAfterOpening != isClosing { breakLine() }
        output += bytes
        isAfterOpening = mark == "{" || mark == "["
        if isAfterOpening { depth += 1 }
        if mark == "," { breakLine() }
        if mark == ":" { output.append(UInt8(ascii: " ")) }
    }

    private mutating func breakLine() {
        output += [UInt8(ascii: "\n")] + repeatElement(UInt8(ascii: " "), count: 2 * depth)
    }
}

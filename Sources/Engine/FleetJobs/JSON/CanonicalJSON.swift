import JSONText

#if canImport(Darwin)
import Darwin
#else
import Glibc
#endif

/// Converts JSON to a canonical form, so that two payloads can be compared as text. It follows the JSON Canonicalization Scheme
/// of RFC 8785: no white space, members sorted by the UTF-16 code units of their names, and one spelling for each string and
/// number.
///
/// There are two differences from the RFC, because two different payloads must never look the same:
///
/// - **Numbers keep their exact decimal value.** The RFC rounds them to a double. The format is the same: `1e2` becomes `100`,
///   `4.50` becomes `4.5`, and `1E30` becomes `1e+30`. But `12345678901234567890` does not become `12345678901234567000`. Numbers
///   whose exponent has more than 18 digits are not changed.
/// - **Unpaired surrogates** stay escaped, such as `\ud83d`. The RFC rejects them.
///
/// Payloads are stored and given to handlers as ``RawJSON``, not in this form.
package enum CanonicalJSON {
    /// The maximum nesting depth of arrays and objects.
    package static let depthMax = 100

    /// The canonical form of a JSON document.
    package static func text(of bytes: [UInt8]) throws(InvalidJSON) -> String {
        try JSONNormalizer.text(of: bytes, as: .canonical)
    }
}

/// Bytes are not valid JSON, or not accepted by the fleet. The description says why.
public struct InvalidJSON: Error, Sendable, Equatable, CustomStringConvertible {
    /// What went wrong, for people.
    public let description: String
    init(_ description: String) { self.description = description }
}

/// Rewrites a JSON document in the form of ``RawJSON`` or ``CanonicalJSON``.
///
/// It is also the first check of foreign input, before a recursive decoder sees it. It rejects bytes that are not UTF-8, text
/// that is not JSON, very deep nesting, and duplicate names in an object, which parsers treat differently.
///
/// Members are written in the order of the input. If the form asks for it, they are sorted at the end of the object.
struct JSONNormalizer: JSONSink {
    typealias Failure = InvalidJSON

    /// No form has white space.
    enum Form {
        case asGiven
        /// Members are sorted by the bytes of their names.
        case sorted
        /// Members are sorted, and strings and numbers have their canonical spelling.
        case canonical
    }

    private let form: Form
    private var output: [UInt8] = []
    /// Input that belongs at the end of the output. Copying it in long runs is much faster than copying each token.
    private var pending = UnsafeBufferPointer<UInt8>(start: nil, count: 0)
    /// For each open object an empty range, followed by the names of its members with their quotes.
    private var names: [Range<Int>] = []
    /// Where the current string or number starts in the output.
    private var start = 0

    private var isCanonical: Bool { form == .canonical }

    private init(_ form: Form) { self.form = form }

    static func text(of bytes: [UInt8], as form: Form, outerLevels: Int = 0) throws(InvalidJSON) -> String {
        var scanner = JSONScanner(JSONNormalizer(form), depthMax: CanonicalJSON.depthMax + outerLevels)
        scanner.sink.output.reserveCapacity(bytes.count)
        do throws(InvalidJSON) {
            try bytes.withUnsafeBufferPointer { bytes throws(InvalidJSON) in
                _ = try scanner.feed(bytes)
                if scanner.isBlank { throw InvalidJSON("the payload is empty; send a JSON document") }
                try scanner.finish()
                scanner.sink.flush()
            }
        } catch  where String(validating: bytes, as: UTF8.self) == nil {
            throw InvalidJSON("the payload is not UTF-8 text; send it as UTF-8, without a byte order mark")
        }
        return String(decoding: scanner.sink.output, as: UTF8.self)
    }

    static func failure(_ flaw: JSONFlaw) -> InvalidJSON {
        switch flaw {
        case .tooDeep: InvalidJSON("the payload nests deeper than \(CanonicalJSON.depthMax) levels; flatten it")
        case .unexpected(nil, let offset, let expected, let start) where start == offset:
            InvalidJSON("the payload is not valid JSON: it ends where \(expected) was expected")
        case .unexpected(_, _, let expected, let start):
            InvalidJSON("the payload is not valid JSON: expected \(expected) at byte \(start)")
        }
    }

    var wantsText: Bool { true }
    var isSatisfied: Bool { false }

    @inline(__always) mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) {
        if let first = pending.baseAddress, first + pending.count == bytes.baseAddress {
            pending = UnsafeBufferPointer(start: first, count: pending.count + bytes.count)
        } else {
            flush()
            pending = bytes
        }
    }

    private mutating func flush() {
        output.append(contentsOf: pending)
        pending = UnsafeBufferPointer(start: nil, count: 0)
    }

    private var position: Int { output.count + pending.count }

    mutating func beginValue(_ kind: JSONKind) {
        start = position
        guard kind == .object else { return }
        if names.isEmpty { names.reserveCapacity(16) }
        names.append(start..<start)
    }

    mutating func endValue(_ kind: JSONKind) throws(InvalidJSON) {
        switch kind {
        case .object: try endObject()
        case .string where isCanonical: respellString()
        case .number where isCanonical: respellNumber()
        default: break
        }
    }

    mutating func beginKey() { start = position }

    mutating func endKey() {
        if isCanonical { respellString() }
        names.append(start..<position)
    }

    // MARK: Objects

    private typealias Member = (name: Range<Int>, whole: Range<Int>)

    private mutating func endObject() throws(InvalidJSON) {
        // Not a key path: evaluating one here makes the whole pass a third slower.
        let first = (names.lastIndex { $0.isEmpty } ?? 0) + 1
        defer { names.removeLast(names.count - first + 1) }
        guard names.count - first > 1 else { return }
        flush()
        // Names that differ only in their escapes are the same name. In canonical form they are equal, and sorting finds them.
        if !isCanonical, names[first...].contains(where: hasEscape) {
            var seen: Set<[UInt16]> = []
            for name in names[first...] where !seen.insert(units(of: name)).inserted { throw duplicate(name) }
        }
        if (first + 1..<names.count).allSatisfy({ precedes(names[$0 - 1], names[$0]) }) { return }
        // A member ends before the next comma, or before the closing brace.
        let members = (first..<names.count).map { index -> Member in
            let next = index + 1 < names.count ? names[index + 1].lowerBound : output.count
            return (names[index], names[index].lowerBound..<next - 1)
        }
        try reorder(members, from: names[first].lowerBound)
    }

    private func hasEscape(_ string: Range<Int>) -> Bool {
        output.withUnsafeBufferPointer { $0[string].contains(UInt8(ascii: "\\")) }
    }

    private func units(of string: Range<Int>) -> [UInt16] { JSONString.units(of: output[string]) }

    private func duplicate(_ name: Range<Int>) -> InvalidJSON {
        InvalidJSON("an object has the member \(String(decoding: output[name], as: UTF8.self)) twice")
    }

    /// Sorts the members in `output[from...]`, which finds duplicates. A sorted form writes them again, with commas and the closing brace.
    private mutating func reorder(_ members: [Member], from start: Int) throws(InvalidJSON) {
        let sorted: [Member]
        if isCanonical, !members.allSatisfy({ hasOrderOfBytes($0.name) }) {
            let named = members.map { (units: units(of: $0.name), member: $0) }
            sorted = named.sorted { $0.units.lexicographicallyPrecedes($1.units) }.map(\.member)
        } else {
            sorted = members.sorted { precedes($0.name, $1.name) }
        }
        for (left, right) in zip(sorted, sorted.dropFirst()) where output[left.name].elementsEqual(output[right.name]) {
            throw duplicate(left.name)
        }
        if form == .asGiven { return }
        var rewritten: [UInt8] = []
        rewritten.reserveCapacity(output.count - start)
        for (index, member) in sorted.enumerated() {
            if index > 0 { rewritten.append(UInt8(ascii: ",")) }
            rewritten.append(contentsOf: output[member.whole])
        }
        rewritten.append(UInt8(ascii: "}"))
        output.replaceSubrange(start..., with: rewritten)
    }

    private func precedes(_ left: Range<Int>, _ right: Range<Int>) -> Bool {
        // The comparison includes the closing quote, so "a!" comes before "a". Do not change this: the ledger has hashes of such
        // texts.
        guard isCanonical else { return bytesPrecede(left, right) }
        if hasOrderOfBytes(left), hasOrderOfBytes(right) { return bytesPrecede(left.dropLast(), right.dropLast()) }
        return units(of: left).lexicographicallyPrecedes(units(of: right))
    }

    private func bytesPrecede(_ left: Range<Int>, _ right: Range<Int>) -> Bool {
        output.withUnsafeBytes { output in
            guard let start = output.baseAddress else { return false }
            let order = memcmp(start + left.lowerBound, start + right.lowerBound, min(left.count, right.count))
            return order == 0 ? left.count < right.count : order < 0
        }
    }

    /// Whether sorting this name by bytes gives the same order as sorting by UTF-16 code units. That is so without escapes and
    /// without characters from U+E000 on, because UTF-16 sorts some of them after characters beyond U+FFFF.
    private func hasOrderOfBytes(_ name: Range<Int>) -> Bool {
        output[name].allSatisfy { $0 < 0xEE && $0 != UInt8(ascii: "\\") }
    }

    // MARK: Canonical spelling

    /// Rewrites the last string. Each character is written as itself if JSON allows that, or else as its shortest escape.
    private mutating func respellString() {
        flush()
        guard hasEscape(start..<output.count) else { return }
        var units = units(of: start..<output.count)[...]
        output.removeSubrange((start + 1)...)
        let letters: StaticString = "btn?fr"
        while let unit = units.popFirst() {
            switch unit {
            case 0xD800...0xDBFF where units.first.map(UTF16.isTrailSurrogate) == true:
                output.append(contentsOf: String(decoding: [unit, units.removeFirst()], as: UTF16.self).utf8)
            case 0x22, 0x5C: output.append(contentsOf: [UInt8(ascii: "\\"), UInt8(unit)])
            case 0x08...0x0A, 0x0C, 0x0D:
                output.append(contentsOf: [UInt8(ascii: "\\"), letters.utf8Start[Int(unit) - 0x08]])
            case 0..<0x20, 0xD800...0xDFFF:
                output.append(contentsOf: "\\u".utf8)
                for shift in [12, 8, 4, 0] { output.append(JSONWriter.digits[Int(unit >> shift & 15)]) }
            default: UTF8.encode(Unicode.Scalar(unit) ?? "\u{FFFD}") { output.append($0) }
            }
        }
        output.append(UInt8(ascii: "\""))
    }

    /// Rewrites the last number.
    private mutating func respellNumber() {
        flush()
        let isNegative = output[start] == UInt8(ascii: "-")
        let first = isNegative ? start + 1 : start
        let mark = output[first...].firstIndex { $0 | 0x20 == UInt8(ascii: "e") } ?? output.count
        let point = output[first..<mark].firstIndex(of: UInt8(ascii: ".")) ?? mark
        let isPlain =
            point == output.count && point - first <= Self.wholeDigitsMax
            && !(isNegative && output[first] == UInt8(ascii: "0"))
        guard !isPlain,
            let exponent = mark == output.count ? 0 : Int(String(decoding: output[(mark + 1)...], as: UTF8.self)),
            exponent.magnitude < 1_000_000_000_000_000_000
        else { return }
        let digits = output[first..<mark].filter { $0 != UInt8(ascii: ".") }
        output.removeSubrange(start...)
        spell(digits, point: point - first + exponent, isNegative)
    }

    /// The maximum number of digits before the decimal point in a number without an exponent.
    private static let wholeDigitsMax = 21

    /// Writes a number in the format of ECMAScript, as RFC 8785 requires.
    ///
    /// - Parameter point: the position of the decimal point. It can be before the first digit or after the last.
    private mutating func spell(_ digits: [UInt8], point: Int, _ isNegative: Bool) {
        let zero = UInt8(ascii: "0")
        let significant = digits.drop { $0 == zero }
        let point = point - (digits.count - significant.count)
        guard let last = significant.lastIndex(where: { $0 != zero }) else { return output.append(zero) }
        let digits = Array(significant[...last])
        func zeros(_ count: Int) -> [UInt8] { Array(repeating: zero, count: count) }
        if isNegative { output.append(UInt8(ascii: "-")) }
        switch point {
        case 1...Self.wholeDigitsMax where digits.count <= point: output += digits + zeros(point - digits.count)
        case 1...Self.wholeDigitsMax: output += digits[..<point] + [UInt8(ascii: ".")] + digits[point...]
        case -5...0: output += "0.".utf8 + zeros(-point) + digits
        default:
            output.append(digits[0])
            if digits.count > 1 { output += [UInt8(ascii: ".")] + digits[1...] }
            output += "e\(point > 0 ? "+" : "")\(point - 1)".utf8
        }
    }
}

import Glibc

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
        try JSONNormalizer.text(of: bytes, isCanonical: true)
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
enum JSONNormalizer {
    static func text(of bytes: [UInt8], isCanonical: Bool) throws(InvalidJSON) -> String {
        let result = bytes.withUnsafeBufferPointer { buffer -> Result<String, InvalidJSON> in
            var reader = Reader(input: buffer, isCanonical: isCanonical)
            do throws(InvalidJSON) {
                try reader.document()
                // This checks the input too: outside of strings all bytes are ASCII, and the bytes of strings are copied.
                if let text = String(validating: reader.output, as: UTF8.self) { return .success(text) }
            } catch  where String(validating: buffer, as: UTF8.self) != nil {
                return .failure(error)
            } catch {}
            return .failure(
                InvalidJSON("the payload is not UTF-8 text; send it as UTF-8, without a byte order mark"))
        }
        return try result.get()
    }
}

/// Reads the input once and writes the output at the same time. Members are written in the order of the input, and sorted at the
/// end of the object if necessary. So an object that is already sorted is not copied again.
private struct Reader {
    let input: UnsafeBufferPointer<UInt8>
    /// Whether to rewrite strings and numbers in their canonical spelling. Otherwise they are copied.
    let isCanonical: Bool
    var position = 0
    var output: [UInt8] = []
    /// The members of all open objects. Those of the innermost object are last.
    private var members: [Member] = []
    /// Whether the last string had an escape.
    private var hasEscape = false

    init(input: UnsafeBufferPointer<UInt8>, isCanonical: Bool) {
        self.input = input
        self.isCanonical = isCanonical
        output.reserveCapacity(input.count)
    }

    mutating func document() throws(InvalidJSON) {
        skipSpace()
        guard position < input.count else { throw InvalidJSON("the payload is empty; send a JSON document") }
        try value(depth: 0)
        skipSpace()
        if position < input.count { throw unexpected("the end of the document") }
    }

    private mutating func value(depth: Int) throws(InvalidJSON) {
        guard position < input.count else { throw unexpected("a value") }
        switch input[position] {
        case UInt8(ascii: "{"): try object(depth: depth + 1)
        case UInt8(ascii: "["): try array(depth: depth + 1)
        case UInt8(ascii: "\""): try string()
        case UInt8(ascii: "t"): try word("true")
        case UInt8(ascii: "f"): try word("false")
        case UInt8(ascii: "n"): try word("null")
        case UInt8(ascii: "-"), UInt8(ascii: "0")...UInt8(ascii: "9"): try number()
        default: throw unexpected("a value")
        }
    }

    private func checkDepth(_ depth: Int) throws(InvalidJSON) {
        if depth > CanonicalJSON.depthMax {
            throw InvalidJSON("the payload nests deeper than \(CanonicalJSON.depthMax) levels; flatten it")
        }
    }

    private struct Member {
        /// Includes the quotes.
        var name: Range<Int>
        var whole: Range<Int>
    }

    private mutating func object(depth: Int) throws(InvalidJSON) {
        try checkDepth(depth)
        emitCurrent()
        skipSpace()
        if take(UInt8(ascii: "}")) { return }
        let start = output.count
        let first = members.count
        defer { members.removeSubrange(first...) }
        var (isInOrder, hasEscapes) = (true, false)
        while true {
            skipSpace()
            guard position < input.count, input[position] == UInt8(ascii: "\"") else {
                throw unexpected("a member name")
            }
            let begin = output.count
            try string()
            let name = begin..<output.count
            if isInOrder, members.count > first { isInOrder = precedes(members[members.count - 1].name, name) }
            hasEscapes = hasEscapes || hasEscape
            skipSpace()
            guard take(UInt8(ascii: ":")) else { throw unexpected("':'") }
            skipSpace()
            try value(depth: depth)
            members.append(Member(name: name, whole: begin..<output.count))
            skipSpace()
            if take(UInt8(ascii: ",")) { continue }
            if take(UInt8(ascii: "}")) { break }
            throw unexpected("',' or '}'")
        }
        // In canonical form, equal names have equal bytes, so sorting finds duplicates.
        if hasEscapes, !isCanonical { try rejectDuplicatesWithEscapes(members[first...]) }
        if !isInOrder { try reorder(members[first...], from: start) }
    }

    /// Names that differ only in their escapes are the same name.
    private func rejectDuplicatesWithEscapes(_ members: ArraySlice<Member>) throws(InvalidJSON) {
        var seen: Set<[UInt16]> = []
        for member in members where !seen.insert(units(of: member.name)).inserted { throw duplicate(member.name) }
    }

    private func units(of string: Range<Int>) -> [UInt16] { JSONString.units(of: output[string]) }

    private func duplicate(_ name: Range<Int>) -> InvalidJSON {
        InvalidJSON("an object has the member \(String(decoding: output[name], as: UTF8.self)) twice")
    }

    /// Sorts the members in `output[from...]` and writes them again, with commas and the closing brace.
    private mutating func reorder(_ members: ArraySlice<Member>, from start: Int) throws(InvalidJSON) {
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

    private mutating func array(depth: Int) throws(InvalidJSON) {
        try checkDepth(depth)
        emitCurrent()
        skipSpace()
        if take(UInt8(ascii: "]")) { return }
        while true {
            skipSpace()
            try value(depth: depth)
            skipSpace()
            if take(UInt8(ascii: ",")) { continue }
            if take(UInt8(ascii: "]")) { return }
            throw unexpected("',' or ']'")
        }
    }

    // MARK: Strings

    private mutating func string() throws(InvalidJSON) {
        hasEscape = false
        var begin = position
        position += 1
        while position < input.count {
            switch input[position] {
            case UInt8(ascii: "\""):
                position += 1
                copy(begin..<position)
                return
            case UInt8(ascii: "\\"):
                hasEscape = true
                if isCanonical {
                    copy(begin..<position)
                    try respellEscape()
                    begin = position
                } else {
                    _ = try escape()
                }
            case 0..<0x20: throw unexpected("an escape instead of a control character")
            default: position += 1
            }
        }
        throw unexpected("the end of a string")
    }

    /// Reads an escape. Writes the character itself if JSON allows that, or else its shortest escape.
    private mutating func respellEscape() throws(InvalidJSON) {
        let unit = try escape()
        if UTF16.isLeadSurrogate(unit), position < input.count, input[position] == UInt8(ascii: "\\") {
            let next = position
            let second = try escape()
            if UTF16.isTrailSurrogate(second) {
                output.append(contentsOf: String(decoding: [unit, second], as: UTF16.self).utf8)
                return
            }
            position = next
        }
        let letters: StaticString = "btn?fr"
        switch unit {
        case 0x22, 0x5C: output.append(contentsOf: [UInt8(ascii: "\\"), UInt8(unit)])
        case 0x08...0x0A, 0x0C, 0x0D:
            output.append(contentsOf: [UInt8(ascii: "\\"), letters.utf8Start[Int(unit) - 0x08]])
        case 0..<0x20, 0xD800...0xDFFF:
            output.append(contentsOf: "\\u".utf8)
            for shift in [12, 8, 4, 0] { output.append(JSONWriter.digits[Int(unit >> shift & 15)]) }
        default: output.append(contentsOf: String(decoding: [unit], as: UTF16.self).utf8)
        }
    }

    /// Reads an escape and returns its code unit.
    private mutating func escape() throws(InvalidJSON) -> UInt16 {
        position += 1
        guard position < input.count else { throw unexpected("an escape") }
        let letter = input[position]
        if letter == UInt8(ascii: "u") {
            position += 1
            guard position + 4 <= input.count, let unit = JSONString.unit(input[position..<position + 4]) else {
                throw unexpected("four hexadecimal digits")
            }
            position += 4
            return unit
        }
        guard let unit = JSONString.unit(escapedBy: letter) else { throw unexpected("an escape") }
        position += 1
        return unit
    }

    // MARK: Numbers

    private mutating func number() throws(InvalidJSON) {
        let begin = position
        let isNegative = skip(UInt8(ascii: "-"))
        let whole = try digits(hasLeadingZeros: false)
        let fraction = skip(UInt8(ascii: ".")) ? try digits() : position..<position
        var exponent = position..<position
        if skip(UInt8(ascii: "e")) || skip(UInt8(ascii: "E")) {
            if !skip(UInt8(ascii: "+")) { _ = skip(UInt8(ascii: "-")) }
            exponent = exponent.lowerBound + 1..<(try digits().upperBound)
        }
        let isPlain =
            whole.upperBound == position && whole.count <= Self.wholeDigitsMax
            && !(isNegative && input[whole.lowerBound] == UInt8(ascii: "0"))
        if isCanonical, !isPlain,
            let exponent = exponent.isEmpty ? 0 : Int(String(decoding: input[exponent], as: UTF8.self)),
            exponent.magnitude < 1_000_000_000_000_000_000
        {
            spell(Array(input[whole]) + Array(input[fraction]), point: whole.count + exponent, isNegative)
        } else {
            copy(begin..<position)
        }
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

    private mutating func digits(hasLeadingZeros: Bool = true) throws(InvalidJSON) -> Range<Int> {
        let begin = position
        if !hasLeadingZeros, skip(UInt8(ascii: "0")) { return begin..<position }
        while position < input.count, (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(input[position]) {
            position += 1
        }
        if position == begin { throw unexpected("a digit") }
        return begin..<position
    }

    private mutating func word(_ word: StaticString) throws(InvalidJSON) {
        let length = word.utf8CodeUnitCount
        let expected = UnsafeBufferPointer(start: word.utf8Start, count: length)
        guard position + length <= input.count, input[position..<position + length].elementsEqual(expected) else {
            throw unexpected("a value")
        }
        output.append(contentsOf: expected)
        position += length
    }

    private mutating func skipSpace() {
        while position < input.count {
            switch input[position] {
            case 0x20, 0x09, 0x0A, 0x0D: position += 1
            default: return
            }
        }
    }

    /// Copies input to the output.
    private mutating func copy(_ range: Range<Int>) {
        output.append(contentsOf: UnsafeBufferPointer(rebasing: input[range]))
    }

    /// Copies the current byte to the output.
    private mutating func emitCurrent() {
        output.append(input[position])
        position += 1
    }

    /// Copies the current byte if it is `byte`.
    private mutating func take(_ byte: UInt8) -> Bool {
        guard position < input.count, input[position] == byte else { return false }
        emitCurrent()
        return true
    }

    /// Skips the current byte if it is `byte`.
    private mutating func skip(_ byte: UInt8) -> Bool {
        guard position < input.count, input[position] == byte else { return false }
        position += 1
        return true
    }

    private func unexpected(_ wanted: String) -> InvalidJSON {
        position < input.count
            ? InvalidJSON("the payload is not valid JSON: expected \(wanted) at byte \(position)")
            : InvalidJSON("the payload is not valid JSON: it ends where \(wanted) was expected")
    }
}

import Glibc

/// Finds the parts of an object or array in one pass. It expects valid JSON and does not check it, but no input can make it read
/// out of bounds or recurse.
package enum JSONParts {
    /// Calls `visit` with each part: the name with its quotes (empty in an array), and the value.
    ///
    /// - Returns: false if the container is of the other kind, or not complete.
    package static func split(
        _ buffer: UnsafeBufferPointer<UInt8>, _ range: Range<Int>, isObject: Bool,
        _ visit: (_ name: Range<Int>, _ value: Range<Int>) -> Void
    ) -> Bool {
        let end = range.upperBound
        var index = skipSpaces(buffer, range.lowerBound, end)
        guard index < end, buffer[index] == UInt8(ascii: isObject ? "{" : "[") else { return false }
        index = skipSpaces(buffer, index + 1, end)
        while index < end, buffer[index] != UInt8(ascii: isObject ? "}" : "]") {
            var name = index..<index
            if isObject {
                guard buffer[index] == UInt8(ascii: "\""), let nameEnd = stringEnd(buffer, index, end) else {
                    return false
                }
                name = index..<nameEnd
                index = skipSpaces(buffer, nameEnd, end)
                guard index < end, buffer[index] == UInt8(ascii: ":") else { return false }
                index = skipSpaces(buffer, index + 1, end)
            }
            guard let valueEnd = valueEnd(buffer, index, end) else { return false }
            visit(name, index..<valueEnd)
            index = skipSpaces(buffer, valueEnd, end)
            if index < end, buffer[index] == UInt8(ascii: ",") { index = skipSpaces(buffer, index + 1, end) }
        }
        return index < end
    }

    private static func skipSpaces(_ buffer: UnsafeBufferPointer<UInt8>, _ start: Int, _ end: Int) -> Int {
        var index = start
        while index < end, buffer[index] <= 0x20 { index += 1 }
        return index
    }

    /// The index after the closing quote of the string that starts at `start`.
    private static func stringEnd(_ buffer: UnsafeBufferPointer<UInt8>, _ start: Int, _ end: Int) -> Int? {
        guard let base = buffer.baseAddress else { return nil }
        var position = start + 1
        while position < end, let quote = memchr(base + position, 0x22, end - position) {
            let index = base.distance(to: quote.assumingMemoryBound(to: UInt8.self))
            var before = index
            while before > start + 1, buffer[before - 1] == UInt8(ascii: "\\") { before -= 1 }
            // After an odd number of backslashes, a quote belongs to the string.
            if (index - before) % 2 == 0 { return index + 1 }
            position = index + 1
        }
        return nil
    }

    private static func valueEnd(_ buffer: UnsafeBufferPointer<UInt8>, _ start: Int, _ end: Int) -> Int? {
        guard start < end else { return nil }
        if buffer[start] == UInt8(ascii: "\"") { return stringEnd(buffer, start, end) }
        var index = start
        var depth = 0
        while index < end {
            switch buffer[index] {
            case UInt8(ascii: "\""):
                guard let next = stringEnd(buffer, index, end) else { return nil }
                index = next
                continue
            case UInt8(ascii: "{"), UInt8(ascii: "["):
                depth += 1
            case UInt8(ascii: "}"), UInt8(ascii: "]"):
                // This ends the enclosing object, and so a number or literal before it.
                if depth == 0 { return index > start ? index : nil }
                depth -= 1
                if depth == 0 { return index + 1 }
            case UInt8(ascii: ","), 0...0x20:
                if depth == 0 { return index > start ? index : nil }
            default: break
            }
            index += 1
        }
        return nil
    }
}

import Glibc

/// The parts of a message.
struct Message {
    /// The id of the answered command; nil for events.
    var id: Int?
    var method: String?
    var session: String?
    var params: Range<Int>?
    var result: Range<Int>?
    var error: Range<Int>?
}

/// Finds the parts of a message in one pass, without decoding them. It expects JSON from the browser, but no input can make it
/// read past the message or recurse.
enum MessageScanner {
    /// Nil if it is not an object.
    static func scan(_ bytes: [UInt8]) -> Message? {
        bytes.withUnsafeBufferPointer { buffer in
            var message = Message()
            let isObject = members(of: buffer, 0..<buffer.count) { key, value in
                func isKey(_ name: StaticString) -> Bool {
                    name.utf8CodeUnitCount == key.count
                        && memcmp(buffer.baseAddress! + key.lowerBound, name.utf8Start, key.count) == 0
                    // `baseAddress!`: a buffer that contains a key is not empty.
                }
                if isKey("id") {
                    message.id = integer(buffer, value)
                } else if isKey("method") {
                    message.method = string(buffer, value)
                } else if isKey("sessionId") {
                    message.session = string(buffer, value)
                } else if isKey("params") {
                    message.params = value
                } else if isKey("result") {
                    message.result = value
                } else if isKey("error") {
                    message.error = value
                }
            }
            return isObject ? message : nil
        }
    }

    /// The id in the beginning of an answer; browsers write it first.
    static func id(ofBeginning bytes: [UInt8]) -> Int? {
        let prefix = Array("{\"id\":".utf8)
        guard bytes.starts(with: prefix) else { return nil }
        let digits = bytes.dropFirst(prefix.count).prefix { (0x30...0x39).contains($0) }.prefix(18)
        return digits.isEmpty ? nil : digits.reduce(0) { $0 * 10 + Int($1 - 0x30) }
    }

    /// Calls `visit` with each member of an object: the key without quotes, and the value. Returns false if the object is not
    /// complete.
    @discardableResult
    static func members(
        of buffer: UnsafeBufferPointer<UInt8>, _ range: Range<Int>, _ visit: (Range<Int>, Range<Int>) -> Void
    ) -> Bool {
        let end = range.upperBound
        var index = skipSpaces(buffer, range.lowerBound, end)
        guard index < end, buffer[index] == UInt8(ascii: "{") else { return false }
        index = skipSpaces(buffer, index + 1, end)
        while index < end, buffer[index] != UInt8(ascii: "}") {
            guard buffer[index] == UInt8(ascii: "\""), let keyEnd = stringEnd(buffer, index, end) else { return false }
            let key = (index + 1)..<(keyEnd - 1)
            index = skipSpaces(buffer, keyEnd, end)
            guard index < end, buffer[index] == UInt8(ascii: ":") else { return false }
            index = skipSpaces(buffer, index + 1, end)
            guard let valueEnd = valueEnd(buffer, index, end) else { return false }
            visit(key, index..<valueEnd)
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
            case UInt8(ascii: ","):
                if depth == 0 { return index > start ? index : nil }
            default: break
            }
            index += 1
        }
        return nil
    }

    private static func integer(_ buffer: UnsafeBufferPointer<UInt8>, _ range: Range<Int>) -> Int? {
        Int(String(decoding: buffer[range], as: UTF8.self).filter { $0 != " " })
    }

    /// Names and ids contain no escapes.
    private static func string(_ buffer: UnsafeBufferPointer<UInt8>, _ range: Range<Int>) -> String? {
        guard range.count >= 2, buffer[range.lowerBound] == UInt8(ascii: "\"") else { return nil }
        return String(decoding: buffer[(range.lowerBound + 1)..<(range.upperBound - 1)], as: UTF8.self)
    }
}

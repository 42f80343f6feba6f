/// The kinds of JSON values.
@usableFromInline package enum JSONKind: String, Sendable, Codable {
    case object, array, string, number, boolean, null
}

/// Receives the events of a ``JSONScanner``.
@usableFromInline package protocol JSONSink {
    associatedtype Failure: Error
    /// The error to throw for an invalid document.
    static func failure(_ flaw: JSONFlaw) -> Failure
    /// Whether the scanner should call `text` now.
    var wantsText: Bool { get }
    /// Whether the rest of the document is not needed.
    var isSatisfied: Bool { get }
    /// Before the first byte of a value.
    mutating func beginValue(_ kind: JSONKind)
    /// After its last byte.
    mutating func endValue(_ kind: JSONKind) throws(Failure)
    /// Before the opening quote of a member's name, and after its closing one.
    mutating func beginKey()
    mutating func endKey()
    /// The document's bytes, in pieces, without the white space between tokens.
    mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure)
}

/// Why a ``JSONScanner`` rejects a document.
@usableFromInline package enum JSONFlaw {
    case tooDeep(depthMax: Int)
    /// - Parameters:
    ///   - byte: the byte at `offset`; nil if the document ends there.
    ///   - expected: what JSON needs at `start`, such as "a digit". In a word or an escape, that is before `offset`.
    case unexpected(byte: UInt8?, offset: Int, expected: String, start: Int)
}

/// Scans JSON (RFC 8259) in pieces, which can end anywhere. It remembers only the kind of each open container.
///
/// It is inlinable, so that the compiler specializes it for the sinks of other modules.
@usableFromInline package struct JSONScanner<Sink: JSONSink> {
    @usableFromInline enum State: Sendable {
        case value, valueOrEnd, keyOrEnd, key, colon, commaOrEnd, over
        case string, escape, hexadecimal, character
        case minus, zero, integer, point, fraction, exponent, exponentSign, exponentDigits
        case word
    }

    @usableFromInline package var sink: Sink
    /// Bytes read before the current piece.
    @usableFromInline package var offset = 0
    @usableFromInline var state = State.value
    /// Whether the current string is a member's name.
    @usableFromInline var isKey = false
    /// The kind of the current scalar.
    @usableFromInline var kind = JSONKind.null
    @usableFromInline var word: StaticString = "null"
    /// In an escape or a character: bytes still to read. In a word: bytes read.
    @usableFromInline var count = 0
    /// Valid values for the next byte of a multi-byte character.
    @usableFromInline var continuation: ClosedRange<UInt8> = 0x80...0xBF
    /// For each open container, whether it is an object.
    @usableFromInline var containers: [Bool] = []
    @usableFromInline let depthMax: Int

    @inlinable package init(_ sink: Sink, depthMax: Int) {
        self.sink = sink
        self.depthMax = depthMax
    }

    /// Whether only white space has been read so far.
    @inlinable package var isBlank: Bool { state == .value && containers.isEmpty }

    /// Reads a piece.
    ///
    /// - Returns: true if the sink needs no more.
    @inlinable package mutating func feed(_ bytes: UnsafeBufferPointer<UInt8>) throws(Sink.Failure) -> Bool {
        var position = 0
        while position < bytes.count {
            let begin = position
            switch state {
            case .string, .escape, .hexadecimal, .character:
                let isWhole = try string(bytes, &position)
                try tell(bytes, begin..<position)
                if isWhole { try endString() }
            case .minus, .zero, .integer, .point, .fraction, .exponent, .exponentSign, .exponentDigits:
                while position < bytes.count, try number(bytes[position], position) { position += 1 }
                try tell(bytes, begin..<position)
                if position < bytes.count { try endScalar() }
            case .word:
                guard bytes[position] == word.utf8Start[count] else { throw unexpected(bytes[position], position) }
                count += 1
                position += 1
                try tell(bytes, begin..<position)
                if count == word.utf8CodeUnitCount { try endScalar() }
            default:
                Self.skipSpace(bytes, &position)
                guard position < bytes.count else { break }
                try structure(bytes, position)
                position += 1
            }
            if sink.isSatisfied {
                offset += position
                return true
            }
        }
        offset += bytes.count
        return false
    }

    /// Call this at the end of the document.
    @inlinable package mutating func finish() throws(Sink.Failure) {
        switch state {
        case .zero, .integer, .fraction, .exponentDigits: try endScalar()
        default: break
        }
        guard state == .over else { throw unexpected(nil, 0) }
    }

    @inlinable @inline(__always) mutating func tell(_ bytes: UnsafeBufferPointer<UInt8>, _ range: Range<Int>)
        throws(Sink.Failure)
    {
        if sink.wantsText, !range.isEmpty { try sink.text(UnsafeBufferPointer(rebasing: bytes[range])) }
    }

    @usableFromInline func unexpected(_ byte: UInt8?, _ position: Int) -> Sink.Failure {
        let expected =
            switch state {
            case .value, .valueOrEnd, .word: "a value"
            case .keyOrEnd, .key: "a member name"
            case .colon: "':'"
            case .commaOrEnd: containers.last == true ? "',' or '}'" : "',' or ']'"
            case .over: "the end of the document"
            case .string, .character: byte == nil ? "the end of a string" : "an escape instead of a control character"
            case .escape: "an escape"
            case .hexadecimal: "four hexadecimal digits"
            case .minus, .zero, .integer, .point, .fraction, .exponent, .exponentSign, .exponentDigits: "a digit"
            }
        let offset = offset + position
        let start = offset - (state == .word ? count : state == .hexadecimal ? 4 - count : 0)
        return Sink.failure(.unexpected(byte: byte, offset: offset, expected: expected, start: start))
    }

    @inlinable static func skipSpace(_ bytes: UnsafeBufferPointer<UInt8>, _ position: inout Int) {
        while position < bytes.count {
            switch bytes[position] {
            case 0x20, 0x0A, 0x0D, 0x09: position += 1
            default: return
            }
        }
    }
}

extension JSONScanner: Sendable where Sink: Sendable {}

// MARK: Structure

extension JSONScanner {
    @inlinable @inline(__always) mutating func structure(
        _ bytes: UnsafeBufferPointer<UInt8>, _ position: Int
    ) throws(Sink.Failure) {
        let byte = bytes[position]
        switch state {
        case .value, .valueOrEnd:
            switch byte {
            case UInt8(ascii: "{"): try open(.object, then: .keyOrEnd)
            case UInt8(ascii: "["): try open(.array, then: .valueOrEnd)
            case UInt8(ascii: "]") where state == .valueOrEnd: return try close(.array, bytes, position)
            default: try beginScalar(byte, position)
            }
        case .keyOrEnd where byte == UInt8(ascii: "}"): return try close(.object, bytes, position)
        case .keyOrEnd where byte == UInt8(ascii: "\""), .key where byte == UInt8(ascii: "\""):
            isKey = true
            state = .string
            sink.beginKey()
        case .colon where byte == UInt8(ascii: ":"): state = .value
        case .commaOrEnd:
            let isObject = containers[containers.count - 1]
            switch byte {
            case UInt8(ascii: ","): state = isObject ? .key : .value
            case UInt8(ascii: "}") where isObject: return try close(.object, bytes, position)
            case UInt8(ascii: "]") where !isObject: return try close(.array, bytes, position)
            default: throw unexpected(byte, position)
            }
        default: throw unexpected(byte, position)
        }
        try tell(bytes, position..<position + 1)
    }

    @inlinable mutating func open(_ kind: JSONKind, then next: State) throws(Sink.Failure) {
        guard containers.count < depthMax else { throw Sink.failure(.tooDeep(depthMax: depthMax)) }
        sink.beginValue(kind)
        containers.append(kind == .object)
        state = next
    }

    @inlinable mutating func close(
        _ kind: JSONKind, _ bytes: UnsafeBufferPointer<UInt8>, _ position: Int
    ) throws(Sink.Failure) {
        // The closing bracket belongs to the container's text.
        try tell(bytes, position..<position + 1)
        containers.removeLast()
        state = containers.isEmpty ? .over : .commaOrEnd
        try sink.endValue(kind)
    }

    @inlinable @inline(__always) mutating func beginScalar(_ byte: UInt8, _ position: Int) throws(Sink.Failure) {
        func begin(_ text: StaticString, _ wordKind: JSONKind) {
            (kind, state, word, count) = (wordKind, .word, text, 1)
        }
        switch byte {
        case UInt8(ascii: "\""): (kind, state) = (.string, .string)
        case UInt8(ascii: "-"): (kind, state) = (.number, .minus)
        case UInt8(ascii: "0"): (kind, state) = (.number, .zero)
        case UInt8(ascii: "1")...UInt8(ascii: "9"): (kind, state) = (.number, .integer)
        case UInt8(ascii: "t"): begin("true", .boolean)
        case UInt8(ascii: "f"): begin("false", .boolean)
        case UInt8(ascii: "n"): begin("null", .null)
        default: throw unexpected(byte, position)
        }
        isKey = false
        sink.beginValue(kind)
    }

    @inlinable mutating func endScalar() throws(Sink.Failure) {
        state = containers.isEmpty ? .over : .commaOrEnd
        try sink.endValue(kind)
    }

    /// - Returns: whether the byte belongs to the number.
    @inlinable mutating func number(_ byte: UInt8, _ position: Int) throws(Sink.Failure) -> Bool {
        switch (state, byte) {
        case (.integer, UInt8(ascii: "0")...UInt8(ascii: "9")), (.fraction, UInt8(ascii: "0")...UInt8(ascii: "9")),
            (.exponentDigits, UInt8(ascii: "0")...UInt8(ascii: "9")):
            break
        case (.minus, UInt8(ascii: "0")): state = .zero
        case (.minus, UInt8(ascii: "1")...UInt8(ascii: "9")): state = .integer
        case (.zero, UInt8(ascii: ".")), (.integer, UInt8(ascii: ".")): state = .point
        case (.point, UInt8(ascii: "0")...UInt8(ascii: "9")): state = .fraction
        case (.zero, UInt8(ascii: "e")), (.zero, UInt8(ascii: "E")), (.integer, UInt8(ascii: "e")),
            (.integer, UInt8(ascii: "E")), (.fraction, UInt8(ascii: "e")), (.fraction, UInt8(ascii: "E")):
            state = .exponent
        case (.exponent, UInt8(ascii: "+")), (.exponent, UInt8(ascii: "-")): state = .exponentSign
        case (.exponent, UInt8(ascii: "0")...UInt8(ascii: "9")), (.exponentSign, UInt8(ascii: "0")...UInt8(ascii: "9")):
            state = .exponentDigits
        case (.zero, _), (.integer, _), (.fraction, _), (.exponentDigits, _): return false
        default: throw unexpected(byte, position)
        }
        return true
    }
}

// MARK: Strings

extension JSONScanner {
    /// Continues reading a string.
    ///
    /// - Returns: whether the closing quote has been read.
    @inlinable mutating func string(
        _ bytes: UnsafeBufferPointer<UInt8>, _ position: inout Int
    ) throws(Sink.Failure) -> Bool {
        while position < bytes.count {
            if state == .string {
                position = Self.plainEnd(bytes, position)
                guard position < bytes.count else { return false }
                if bytes[position] == UInt8(ascii: "\"") {
                    position += 1
                    return true
                }
            }
            try special(bytes[position], position)
            position += 1
        }
        return false
    }

    /// The end of the run of plain ASCII from `start` on. Most strings consist only of such bytes, so it checks eight at a time.
    @inlinable static func plainEnd(_ bytes: UnsafeBufferPointer<UInt8>, _ start: Int) -> Int {
        var position = start
        let raw = UnsafeRawBufferPointer(bytes)
        let (ones, highs): (UInt64, UInt64) = (0x0101_0101_0101_0101, 0x8080_8080_8080_8080)
        while position + 8 <= raw.count {
            let word = raw.loadUnaligned(fromByteOffset: position, as: UInt64.self)
            // The usual test for a zero byte sets the high bit of each byte that is zero after the exclusive or. It can also
            // mark bytes after the first match, which does not matter here.
            let quotes = word ^ (ones &* UInt64(UInt8(ascii: "\"")))
            let escapes = word ^ (ones &* UInt64(UInt8(ascii: "\\")))
            let controls = (word &- ones &* 0x20) & ~word
            let marks = (((quotes &- ones) & ~quotes) | ((escapes &- ones) & ~escapes) | controls | word) & highs
            if marks != 0 { return position + UInt64(littleEndian: marks).trailingZeroBitCount / 8 }
            position += 8
        }
        while position < raw.count {
            let byte = raw[position]
            if byte < 0x20 || byte >= 0x80 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") { break }
            position += 1
        }
        return position
    }

    @inlinable mutating func endString() throws(Sink.Failure) {
        if isKey {
            state = .colon
            sink.endKey()
        } else {
            try endScalar()
        }
    }

    /// Checks escapes and multi-byte characters (RFC 3629: no surrogates, no overlong forms, nothing above U+10FFFF).
    @inlinable mutating func special(_ byte: UInt8, _ position: Int) throws(Sink.Failure) {
        func character(_ left: Int, _ next: ClosedRange<UInt8>) {
            (state, count, continuation) = (.character, left, next)
        }
        switch (state, byte) {
        case (.string, UInt8(ascii: "\\")): state = .escape
        case (.string, 0xC2...0xDF): character(1, 0x80...0xBF)
        case (.string, 0xE0): character(2, 0xA0...0xBF)
        case (.string, 0xE1...0xEC), (.string, 0xEE...0xEF): character(2, 0x80...0xBF)
        case (.string, 0xED): character(2, 0x80...0x9F)
        case (.string, 0xF0): character(3, 0x90...0xBF)
        case (.string, 0xF1...0xF3): character(3, 0x80...0xBF)
        case (.string, 0xF4): character(3, 0x80...0x8F)
        case (.character, _) where continuation.contains(byte):
            continuation = 0x80...0xBF
            count -= 1
            if count == 0 { state = .string }
        case (.escape, UInt8(ascii: "u")): (state, count) = (.hexadecimal, 4)
        case (.escape, UInt8(ascii: "\"")), (.escape, UInt8(ascii: "\\")), (.escape, UInt8(ascii: "/")),
            (.escape, UInt8(ascii: "b")), (.escape, UInt8(ascii: "f")), (.escape, UInt8(ascii: "n")),
            (.escape, UInt8(ascii: "r")), (.escape, UInt8(ascii: "t")):
            state = .string
        case (.hexadecimal, UInt8(ascii: "0")...UInt8(ascii: "9")),
            (.hexadecimal, UInt8(ascii: "a")...UInt8(ascii: "f")),
            (.hexadecimal, UInt8(ascii: "A")...UInt8(ascii: "F")):
            count -= 1
            if count == 0 { state = .string }
        default: throw unexpected(byte, position)
        }
    }
}

import JSONText

/// Keeps only the value at a pointer, as compact JSON. If an object has the same name twice, the first one is used.
struct JSONSelection: JSONSink, Sendable {
    typealias Failure = DocumentError

    private let pointer: JSONPointer
    private let bytesMax: Int
    /// Whether to read to the end of the document after the value was found.
    private let readsToEnd: Bool

    /// The number of open containers.
    private var depth = 0
    /// For those of them that are on the path to the value, the index of their next element; nil for an object.
    private var indexes: [Int?] = []
    /// Whether the current member of the innermost one is on the path.
    private var isMemberOnPath = false
    private var isInKey = false
    /// The current member's name as it is in the document, with quotes and escapes. Longer names than could match are cut.
    private var key: [UInt8] = []
    private var keyBytesMax = 0

    private var isCapturing = false
    private(set) var kind: JSONKind?
    private(set) var isWhole = false
    private(set) var text: [UInt8] = []

    init(_ pointer: JSONPointer, bytesMax: Int, readsToEnd: Bool) {
        self.pointer = pointer
        self.bytesMax = bytesMax
        self.readsToEnd = readsToEnd
    }

    var wantsText: Bool { isCapturing || isInKey }
    var isSatisfied: Bool { isWhole && !readsToEnd }

    mutating func beginValue(_ newKind: JSONKind) {
        let isOnPath = kind == nil && depth == indexes.count && isNextOnPath()
        if isOnPath && depth == pointer.tokens.count {
            kind = newKind
            isCapturing = true
        }
        guard newKind == .object || newKind == .array else { return }
        depth += 1
        if isOnPath && !isCapturing {
            indexes.append(newKind == .array ? 0 : nil)
            isMemberOnPath = false
        }
    }

    mutating func endValue(_ kind: JSONKind) {
        if kind == .object || kind == .array {
            if indexes.count == depth {
                indexes.removeLast()
                isMemberOnPath = false
            }
            depth -= 1
        }
        if isCapturing && depth == pointer.tokens.count {
            isCapturing = false
            isWhole = true
        }
    }

    mutating func beginKey() {
        guard kind == nil, depth == indexes.count, depth <= pointer.tokens.count else { return }
        isInKey = true
        key.removeAll(keepingCapacity: true)
        // An escape takes up to six bytes for each byte of the name: \u0041 for one byte, two of them for a character of four.
        keyBytesMax = 2 + 6 * pointer.tokens[depth - 1].name.count
    }

    mutating func endKey() {
        guard isInKey else { return }
        isInKey = false
        isMemberOnPath = key.count <= keyBytesMax && JSONSelection.unescaped(key) == pointer.tokens[depth - 1].name
    }

    mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(DocumentError) {
        if isCapturing {
            guard text.count + bytes.count <= bytesMax else {
                let advice = kind == .array && !readsToEnd ? ", or read it in pages with 'format': 'array'" : ""
                throw DocumentError(
                    .tooLarge,
                    "the value at the pointer is larger than \(bytesMax) bytes; select a smaller part\(advice)")
            }
            text.append(contentsOf: bytes)
        } else if key.count <= keyBytesMax {
            key.append(contentsOf: bytes)
        }
    }

    /// Whether the value that starts now is on the path. Also counts it as an array element.
    private mutating func isNextOnPath() -> Bool {
        guard depth > 0 else { return true }
        guard let index = indexes[depth - 1] else { return isMemberOnPath }
        indexes[depth - 1] = index + 1
        return index == pointer.tokens[depth - 1].index
    }

    static func failure(_ flaw: JSONFlaw) -> DocumentError {
        switch flaw {
        case .tooDeep(let depthMax):
            return DocumentError(.tooDeep, "the document is nested more than \(depthMax) levels deep")
        case .unexpected(nil, let offset, _, _):
            return DocumentError(.malformed, "the document is incomplete: it ends at byte \(offset)")
        case .unexpected(let byte?, let offset, _, _):
            let found = (0x21...0x7E).contains(byte) ? "'\(Unicode.Scalar(byte))'" : "byte 0x" + String(byte, radix: 16)
            return DocumentError(.malformed, "the document is not valid JSON: unexpected \(found) at byte \(offset)")
        }
    }

    /// Decodes a string that the scanner has accepted: UTF-8 without quotes and escapes. A lone surrogate becomes U+FFFD.
    private static func unescaped(_ string: [UInt8]) -> [UInt8] {
        guard string.contains(UInt8(ascii: "\\")) else { return Array(string.dropFirst().dropLast()) }
        return Array(String(decoding: JSONString.units(of: string[...]), as: UTF16.self).utf8)
    }
}

/// A value that was found in a document.
package struct JSONFinding: Sendable, Hashable {
    package let kind: JSONKind
    /// JSON without white space between tokens. Numbers and strings are unchanged.
    package let json: String
}

/// Finds the value at a pointer in a document.
package struct JSONReader: TextReader {
    private var scanner: JSONScanner<JSONSelection>
    private var isAtStart = true

    /// - Parameters:
    ///   - bytesMax: the limit on the size of the value, as compact JSON.
    ///   - depthMax: the limit on the nesting of arrays and objects.
    ///   - readsToEnd: whether to check the rest of the document after the value was found.
    package init(_ pointer: JSONPointer, bytesMax: Int, depthMax: Int, readsToEnd: Bool = false) {
        scanner = JSONScanner(
            JSONSelection(pointer, bytesMax: bytesMax, readsToEnd: readsToEnd), depthMax: depthMax)
    }

    package var textOffset: Int { scanner.offset }

    /// - Returns: true if the reader needs no more.
    package mutating func feed(_ piece: UnsafeRawBufferPointer) throws(DocumentError) -> Bool {
        if isAtStart {
            isAtStart = false
            // UTF-16 and UTF-32 start like this. The scanner would only report an unexpected byte.
            if piece.count >= 2, piece[0] == 0 || piece[1] == 0 || piece[0] == 0xFE || piece[0] == 0xFF {
                throw DocumentError(.malformed, "the document is not UTF-8; name its 'encoding'")
            }
            if piece.count >= 3, piece[0] == 0xEF, piece[1] == 0xBB, piece[2] == 0xBF {
                return try scanner.feed(
                    UnsafeRawBufferPointer(rebasing: piece[3...]).assumingMemoryBound(to: UInt8.self))
            }
        }
        return try scanner.feed(piece.assumingMemoryBound(to: UInt8.self))
    }

    /// Call this at the end, even if ``feed(_:)`` returned true.
    ///
    /// - Returns: nil if the document has no such value.
    package mutating func finish() throws(DocumentError) -> JSONFinding? {
        if !scanner.sink.isSatisfied { try scanner.finish() }
        guard let kind = scanner.sink.kind, scanner.sink.isWhole else { return nil }
        return JSONFinding(kind: kind, json: String(decoding: scanner.sink.text, as: UTF8.self))
    }
}

/// Finds the parts of an object or array in one pass.
package enum JSONParts {
    /// Calls `visit` with each part: the name with its quotes (empty in an array), and the value.
    ///
    /// - Returns: false if the container is of the other kind, or not valid JSON. The parts before a flaw are still visited.
    package static func split(
        _ buffer: UnsafeBufferPointer<UInt8>, _ range: Range<Int>, isObject: Bool,
        _ visit: (_ name: Range<Int>, _ value: Range<Int>) -> Void
    ) -> Bool {
        guard let base = buffer.baseAddress else { return false }
        var scanner = JSONScanner(PartSink(base: base), depthMax: .max)
        let isWhole = (try? scanner.feed(UnsafeBufferPointer(rebasing: buffer[range]))) ?? false
        guard scanner.sink.container == (isObject ? .object : .array) else { return false }
        for part in scanner.sink.parts { visit(part.name, part.value) }
        return isWhole
    }
}

private struct PartSink: JSONSink {
    struct Failure: Error {}

    let base: UnsafePointer<UInt8>
    var parts: [(name: Range<Int>, value: Range<Int>)] = []
    /// The kind of the outermost value.
    var container: JSONKind?
    /// The number of open values.
    var depth = 0
    var name = 0..<0
    /// Where the current name or value of a part starts; negative until its first byte arrives.
    var start = 0
    /// Where the last text ended.
    var end = 0

    var wantsText: Bool { true }
    var isSatisfied: Bool { container != nil && depth == 0 }
    static func failure(_ flaw: JSONFlaw) -> Failure { Failure() }

    mutating func beginKey() { if depth == 1 { start = -1 } }
    mutating func endKey() { if depth == 1 { name = start..<end } }

    mutating func beginValue(_ kind: JSONKind) {
        if depth == 0 { container = kind }
        if depth == 1 { start = -1 }
        depth += 1
    }

    mutating func endValue(_ kind: JSONKind) throws(Failure) {
        depth -= 1
        if depth == 1 { parts.append((name, start..<end)) }
    }

    mutating func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(Failure) {
        guard let first = bytes.baseAddress else { return }
        if start < 0 { start = first - base }
        end = first - base + bytes.count
    }
}

/// Identifies a span of a trace across processes (W3C Trace Context, https://www.w3.org/TR/trace-context/).
package struct TraceContext: Sendable, Equatable {
    /// The trace's id, never zero.
    package let trace: UInt128
    /// The span's id, never zero.
    package let span: UInt64
    /// Whether the trace is recorded.
    package let isSampled: Bool

    package init(trace: UInt128, span: UInt64, isSampled: Bool) {
        self.trace = trace
        self.span = span
        self.isSampled = isSampled
    }

    /// Reads a `traceparent` header. Nil if it is invalid; then start a new trace.
    package init?(parsing text: String) {
        let bytes = Array(text.utf8)
        let dash = UInt8(ascii: "-")
        guard bytes.count >= 55, bytes[2] == dash, bytes[35] == dash, bytes[52] == dash,
            let version = Self.number(bytes[0..<2], UInt8.self), version != 0xff,
            // Later versions can have more fields at the end.
            version == 0 ? bytes.count == 55 : bytes.count == 55 || bytes[55] == dash,
            let trace = Self.number(bytes[3..<35], UInt128.self), trace != 0,
            let span = Self.number(bytes[36..<52], UInt64.self), span != 0,
            let flags = Self.number(bytes[53..<55], UInt8.self)
        else { return nil }
        self.init(trace: trace, span: span, isSampled: flags & 1 == 1)
    }

    /// The `traceparent` header.
    package var text: String { "00-\(traceText)-\(Self.text(span))-0\(isSampled ? 1 : 0)" }

    /// The trace's id as 32 lower-case hexadecimal digits.
    package var traceText: String { Self.text(trace) }

    /// A number in lower-case hexadecimal digits, with leading zeros.
    package static func text<Number: FixedWidthInteger>(_ number: Number) -> String {
        let digits = String(number, radix: 16)
        return String(repeating: "0", count: Number.bitWidth / 4 - digits.count) + digits
    }

    private static func number<Number: FixedWidthInteger>(_ digits: ArraySlice<UInt8>, _: Number.Type) -> Number? {
        // The standard allows neither upper case nor a sign.
        guard digits.allSatisfy({ "0123456789abcdef".utf8.contains($0) }) else { return nil }
        return Number(String(decoding: digits, as: UTF8.self), radix: 16)
    }
}

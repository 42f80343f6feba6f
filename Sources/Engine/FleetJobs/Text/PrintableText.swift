/// Text that is safe to print to a terminal or a log.
///
/// Keys, payloads, outputs and errors come from programs that we do not control. Printed as they are, they could change the
/// terminal's title, hide text, or add lines that look like ours. So this type escapes every interpolated value. Only literals in
/// the source code keep their line breaks:
///
/// ```swift
/// let text: PrintableText = "\(key)\n  state \(state)"  // always two lines
/// ```
///
/// It uses the escapes of JSON, such as `\n` and `\u001b`. Backslashes are not escaped, so the text is for people only. Programs
/// should read the JSON output.
package struct PrintableText: Sendable, Equatable, ExpressibleByStringInterpolation, CustomStringConvertible {
    package private(set) var description: String

    /// A value from any source, on one line.
    package init(_ value: String) { description = Self.escaped(value) }

    package init(stringLiteral text: String) { description = text }

    package init(stringInterpolation text: StringInterpolation) { description = text.text }

    /// Text that keeps its line breaks. Only for text that we created.
    package init(lines text: String) { description = Self.escaped(text) { $0 == "\n" ? "\n" : nil } }

    /// A JSON document. It stays valid and keeps its meaning.
    package init(json text: String) {
        // These are the only control characters in JSON, and they occur only between its parts.
        description = Self.escaped(text) { $0 == "\n" ? "\n" : $0 == "\r" || $0 == "\t" ? " " : nil }
    }

    package struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var text = ""

        package init(literalCapacity: Int, interpolationCount: Int) { text.reserveCapacity(2 * literalCapacity) }

        package mutating func appendLiteral(_ literal: String) { text += literal }
        package mutating func appendInterpolation(_ value: some Any) { text += escaped("\(value)") }
        package mutating func appendInterpolation(_ duration: Duration) { text += duration.text }
        package mutating func appendInterpolation(_ printable: PrintableText) { text += printable.description }
    }

    package static func + (left: Self, right: Self) -> Self { "\(left)\(right)" }

    package static func += (left: inout Self, right: Self) { left.description += right.description }

    // MARK: Escaping

    /// The text on one line, without control characters.
    package static func escaped(_ text: String) -> String { escaped(text) { _ in nil } }

    /// - Parameter exception: returns a replacement for a control character, or nil to escape it.
    private static func escaped(_ text: String, except exception: (Unicode.Scalar) -> String?) -> String {
        // Most text is plain ASCII.
        if text.utf8.allSatisfy({ 0x20..<0x7F ~= $0 }) { return text }
        guard text.unicodeScalars.contains(where: isUnsafe) else { return text }
        var escaped = ""
        for scalar in text.unicodeScalars {
            if isUnsafe(scalar) {
                escaped += exception(scalar) ?? escape(scalar)
            } else {
                escaped.unicodeScalars.append(scalar)
            }
        }
        return escaped
    }

    private static func escape(_ scalar: Unicode.Scalar) -> String {
        switch scalar {
        case "\n": return "\\n"
        case "\r": return "\\r"
        case "\t": return "\\t"
        default:
            let digits = String(scalar.value, radix: 16)
            return "\\u" + String(repeating: "0", count: 4 - digits.count) + digits
        }
    }

    private static func isUnsafe(_ scalar: Unicode.Scalar) -> Bool {
        switch scalar.value {
        // Control characters. Some terminals treat U+009B as ESC [.
        case 0..<0x20, 0x7F..<0xA0: true
        // Line and paragraph separators.
        case 0x2028, 0x2029: true
        // Unicode's Bidi_Control characters: they can display text in a different order.
        case 0x061C, 0x200E, 0x200F, 0x202A...0x202E, 0x2066...0x2069: true
        default: false
        }
    }
}

extension Sequence<PrintableText> {
    package func joined(separator: PrintableText = "") -> PrintableText {
        // The parts are already escaped.
        PrintableText(stringLiteral: map(\.description).joined(separator: separator.description))
    }
}

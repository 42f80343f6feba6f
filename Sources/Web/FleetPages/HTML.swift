import FleetModel
import FleetStatus
import FleetWeb

/// A piece of a page. Only literals in the source code can contain markup: every interpolated string is escaped.
///
/// ```swift
/// let item: HTML = "<li title='\(title)'>\(message, max: 200)</li>"
/// ```
///
/// Put quotes around attributes, and create addresses with ``address(_:_:)``.
package struct HTML: Sendable, ExpressibleByStringInterpolation {
    package let text: String

    package init(stringLiteral literal: StaticString) { text = literal.description }
    package init(stringInterpolation: StringInterpolation) { text = stringInterpolation.text }

    package struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var text = ""

        package init(literalCapacity: Int, interpolationCount: Int) { text.reserveCapacity(2 * literalCapacity) }

        package mutating func appendLiteral(_ literal: StaticString) { text += literal.description }
        package mutating func appendInterpolation(_ html: HTML) { text += html.text }
        package mutating func appendInterpolation(_ value: String) { escape(value, bytesMax: .max) }
        /// With separators for thousands.
        package mutating func appendInterpolation(_ number: Int) { text += Format.count(number) }

        /// Text from outside, cut to `max` bytes of the page. Control characters become visible, and right-to-left text cannot
        /// reorder its neighbours. Not for attributes.
        package mutating func appendInterpolation(_ value: String, max: Int) {
            // The message of an error can have the colours of a program. Only the log shows them.
            let value = value.utf8.prefix(max).contains(0x1B) ? TerminalText(value).plain : value
            text += "<bdi>"
            escape(PrintableText.escaped(String(decoding: value.utf8.prefix(max + 4), as: UTF8.self)), bytesMax: max)
            text += "</bdi>"
        }

        package mutating func appendInterpolation(if condition: Bool, _ html: @autoclosure () -> HTML) {
            if condition { text += html().text }
        }

        package mutating func appendInterpolation<Value>(with value: Value?, _ html: (Value) -> HTML) {
            if let value { text += html(value).text }
        }

        package mutating func appendInterpolation<Values: Sequence>(
            for values: Values, _ html: (Values.Element) -> HTML
        ) {
            for value in values { text += html(value).text }
        }

        /// Goes through scalars, since `<` and a combining accent are one `Character`.
        private mutating func escape(_ value: String, bytesMax: Int) {
            let start = text.utf8.count
            for scalar in value.unicodeScalars {
                guard text.utf8.count - start < bytesMax else { return text += "…" }
                switch scalar {
                case "&": text += "&amp;"
                case "<": text += "&lt;"
                case ">": text += "&gt;"
                case "\"": text += "&#34;"
                case "'": text += "&#39;"
                default: text.unicodeScalars.append(scalar)
                }
            }
        }
    }
}

/// A path with a percent-encoded query. Empty values are left out.
package func address(_ path: String, _ query: [String: String]) -> String {
    let fields = FormEncoding.text(of: query)
    return fields.isEmpty ? path : "\(path)?\(fields)"
}

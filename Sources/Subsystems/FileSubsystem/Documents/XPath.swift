/// A path into an XML document. It supports the subset of XPath 1.0 that can be matched while streaming:
///
/// ```
///  /catalog/book            child by child from the root
///  //book  /a//b            at any depth
///  *                        an element with any name
///  p:*  *:book              any name with this prefix; this name with any prefix or none
///  book[3]                  the third book of its parent; after another predicate, the third that matches it
///  book[@lang]  book[@lang='de']  book[@lang!='de']
///  /a/b/@id  /a/b/@*        attributes; only as the last step
///  /a/b/text()              each text node of the element; only as the last step
/// ```
///
/// Names are compared as written, including their prefix. A step can have several predicates.
package struct XPath: Sendable, Hashable {
    enum Predicate: Sendable, Hashable {
        case position(Int)
        case hasAttribute(NameTest)
        case attributeEquals(NameTest, String)
        case attributeDiffers(NameTest, String)
    }

    /// A part that is nil matches anything. An empty prefix matches names without a prefix.
    struct NameTest: Sendable, Hashable {
        var prefix: String?
        var local: String?
    }

    struct Step: Sendable, Hashable {
        let name: NameTest
        /// Whether it can be at any depth below the previous step.
        let isDescendant: Bool
        let predicates: [Predicate]
        /// The index of this step's first counter; see ``XPath/counters``.
        var firstCounter = 0
    }

    /// What to return from the matched elements.
    enum Target: Sendable, Hashable {
        case element
        case attribute(NameTest)
        case text
    }

    let steps: [Step]
    let target: Target
    /// The number of counters needed: one for each position in a predicate.
    let counters: Int

    package static let stepsMax = 32
    package static let predicatesMax = 8

    package init(_ text: String) throws(DocumentError) {
        var reader = XPathReader(text)
        (steps, target) = try reader.path()
        counters = steps.reduce(0) { $0 + $1.counterCount }
    }
}

extension XPath.Step {
    var counterCount: Int { predicates.count { if case .position = $0 { true } else { false } } }
}

/// Parses the text of a path.
private struct XPathReader {
    private let text: String
    private var rest: Substring

    init(_ text: String) {
        self.text = text
        rest = text[...]
    }

    mutating func path() throws(DocumentError) -> ([XPath.Step], XPath.Target) {
        var steps: [XPath.Step] = []
        var counters = 0
        guard rest.hasPrefix("/") else { throw invalid("a path must start with / or //") }
        while take("/") {
            let isDescendant = take("/")
            if take("@") {
                if isDescendant { throw invalid("write //*/@name instead of //@name") }
                let name = try nameTest()
                return (steps, try end(.attribute(name), steps))
            }
            if take("text()") {
                if isDescendant { throw invalid("write //*/text() instead of //text()") }
                return (steps, try end(.text, steps))
            }
            let name = try nameTest()
            var step = XPath.Step(name: name, isDescendant: isDescendant, predicates: try predicates())
            step.firstCounter = counters
            counters += step.counterCount
            steps.append(step)
            if steps.count > XPath.stepsMax { throw invalid("a path can have at most \(XPath.stepsMax) steps") }
        }
        return (steps, try end(.element, steps))
    }

    private func end(_ target: XPath.Target, _ steps: [XPath.Step]) throws(DocumentError) -> XPath.Target {
        guard rest.isEmpty else { throw invalid("unexpected '\(rest.prefix(40))'") }
        guard !steps.isEmpty else { throw invalid("a path must start with an element") }
        return target
    }

    private mutating func predicates() throws(DocumentError) -> [XPath.Predicate] {
        var predicates: [XPath.Predicate] = []
        while take("[") {
            predicates.append(try predicate())
            guard take("]") else { throw invalid("']' is missing") }
            if predicates.count > XPath.predicatesMax {
                throw invalid("a step can have at most \(XPath.predicatesMax) predicates")
            }
        }
        return predicates
    }

    private mutating func predicate() throws(DocumentError) -> XPath.Predicate {
        if take("@") {
            let name = Self.exact(try name())
            if take("=") { return .attributeEquals(name, try literal()) }
            if take("!=") { return .attributeDiffers(name, try literal()) }
            return .hasAttribute(name)
        }
        let digits = rest.prefix { $0.isASCII && $0.isNumber }
        guard let position = Int(digits), position > 0 else {
            throw invalid("a predicate must be [3], [@name], [@name='value'] or [@name!='value']")
        }
        rest = rest[digits.endIndex...]
        return .position(position)
    }

    private mutating func literal() throws(DocumentError) -> String {
        for quote in ["'", "\""] where take(quote) {
            guard let end = rest.firstIndex(of: Character(quote)) else { break }
            let value = String(rest[..<end])
            rest = rest[rest.index(after: end)...]
            return value
        }
        throw invalid("a value must be in quotes")
    }

    private mutating func nameTest() throws(DocumentError) -> XPath.NameTest {
        if take("*:") { return XPath.NameTest(local: try name()) }
        if take("*") { return XPath.NameTest() }
        let name = try name()
        return name.hasSuffix(":") && take("*") ? XPath.NameTest(prefix: String(name.dropLast())) : Self.exact(name)
    }

    private static func exact(_ name: String) -> XPath.NameTest {
        let parts = name.split(separator: ":", maxSplits: 1).map(String.init)
        return parts.count == 2
            ? XPath.NameTest(prefix: parts[0], local: parts[1]) : XPath.NameTest(prefix: "", local: name)
    }

    private mutating func name() throws(DocumentError) -> String {
        let name = rest.prefix { $0.isLetter || $0.isNumber || "_-.:".contains($0) }
        guard let first = name.first, first.isLetter || first == "_", !name.contains("::") else {
            throw invalid(
                "a name or * is missing before '\(rest.prefix(40))'; axes and functions are not supported")
        }
        rest = rest[name.endIndex...]
        return String(name)
    }

    private mutating func take(_ prefix: String) -> Bool {
        guard rest.hasPrefix(prefix) else { return false }
        rest = rest.dropFirst(prefix.count)
        return true
    }

    private func invalid(_ detail: String) -> DocumentError {
        DocumentError(.malformed, "the XPath '\(text.prefix(200))' is not valid: \(detail)")
    }
}

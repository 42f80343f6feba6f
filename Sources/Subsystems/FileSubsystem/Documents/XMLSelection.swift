/// A match of an XPath.
package struct XMLFinding: Sendable, Hashable {
    /// The element's name, or `@` and the attribute's name.
    package let name: String
    /// The attribute's value, the text of the element and its descendants, or one text node.
    package let text: String
    /// The element's attributes; empty for an attribute.
    package let attributes: [String: String]
    /// The element as markup, if requested.
    package let xml: String?
}

/// Keeps what an XPath matches. It does not keep the rest of the document, only the current position.
struct XMLSelection {
    /// An open element.
    private struct Frame {
        /// The steps that its children can match next. Bit i is set if steps 0..<i match this element, or an ancestor from
        /// which step i can match at any depth.
        var steps: UInt64
        /// For each position in a predicate, how many children have matched so far.
        var counters: [Int]
        /// The element's name, if the path selects its text nodes.
        var textName: String?
    }

    /// A match whose element or text node is still open.
    private struct Open {
        var depth: Int
        var name: String
        var attributes: [String: String]
        var text: [UInt8] = []
        var xml: [UInt8] = []
        /// Its index among the findings, which are in document order.
        var resultIndex: Int
    }

    private let path: XPath
    private let bounds: XMLReader.Bounds
    /// The first one is the document itself.
    private var frames: [Frame]
    private var open: [Open] = []
    private var results: [XMLFinding?] = []
    private var bytesKept = 0
    /// Whether a selected text node has begun. Expat delivers it in pieces.
    private var isInText = false
    /// The number of matches, including the skipped ones.
    private(set) var matches = 0
    private(set) var isFull = false

    init(_ path: XPath, _ bounds: XMLReader.Bounds) {
        self.path = path
        self.bounds = bounds
        frames = [Frame(steps: 1, counters: Array(repeating: 0, count: path.counters))]
    }

    /// Whether the rest of the document is not needed.
    var isSatisfied: Bool { isFull && !bounds.readsToEnd && open.isEmpty }
    var findings: [XMLFinding] { results.compactMap { $0 } }

    mutating func start(
        _ name: UnsafePointer<CChar>, _ attributes: UnsafePointer<UnsafePointer<CChar>?>
    ) throws(DocumentError) {
        guard frames.count <= bounds.depthMax else {
            throw DocumentError(.tooDeep, "the document is nested more than \(bounds.depthMax) levels deep")
        }
        endText()
        let parent = frames.count - 1
        var steps: UInt64 = 0
        var isMatch = false
        var left = frames[parent].steps
        while left != 0 {
            let index = left.trailingZeroBitCount
            left &= left - 1
            if path.steps[index].isDescendant { steps |= 1 << UInt64(index) }
            guard passes(path.steps[index], parent, name, attributes) else { continue }
            if index + 1 == path.steps.count { isMatch = true } else { steps |= 1 << UInt64(index + 1) }
        }
        // If no step can match below this element, there is nothing to count.
        frames.append(Frame(steps: steps, counters: steps == 0 ? [] : Array(repeating: 0, count: path.counters)))
        if isMatch { try match(name, attributes) }
        if keepsMarkup { try keepMarkup(Self.startTag(name, attributes)) }
    }

    mutating func end(_ name: UnsafePointer<CChar>) throws(DocumentError) {
        endText()
        if keepsMarkup { try keepMarkup(Array("</\(String(cString: name))>".utf8)) }
        closeMatch()
        frames.removeLast()
    }

    mutating func text(_ bytes: UnsafeRawBufferPointer) throws(DocumentError) {
        if !isInText, !bytes.isEmpty, let name = frames[frames.count - 1].textName {
            isInText = true
            if isWanted() {
                try spend(name.utf8.count)
                open.append(Open(depth: frames.count, name: name, attributes: [:], resultIndex: results.count))
                results.append(nil)
            }
        }
        for index in open.indices {
            try spend(bytes.count)
            open[index].text.append(contentsOf: bytes)
        }
        if keepsMarkup { try keepMarkup(Self.escaped(bytes, inAttribute: false)) }
    }

    /// A text node ends at a tag, a comment or a processing instruction, but not at a CDATA section.
    mutating func endText() {
        guard isInText else { return }
        isInText = false
        closeMatch()
    }

    private var keepsMarkup: Bool { bounds.wantsMarkup && path.target == .element && !open.isEmpty }

    /// Ends the match at the current depth, if there is one.
    private mutating func closeMatch() {
        guard let last = open.last, last.depth == frames.count else { return }
        results[last.resultIndex] = XMLFinding(
            name: last.name, text: String(decoding: last.text, as: UTF8.self), attributes: last.attributes,
            xml: keepsMarkup ? String(decoding: last.xml, as: UTF8.self) : nil)
        open.removeLast()
    }

    private mutating func match(
        _ name: UnsafePointer<CChar>, _ attributes: UnsafePointer<UnsafePointer<CChar>?>
    ) throws(DocumentError) {
        switch path.target {
        case .attribute(let wanted):
            try Self.each(attributes) { (name, value) throws(DocumentError) in
                guard !Self.declaresNamespace(name), wanted.matches(name), isWanted() else { return }
                let finding = XMLFinding(
                    name: "@" + String(cString: name), text: String(cString: value), attributes: [:], xml: nil)
                try spend(finding.name.utf8.count + finding.text.utf8.count)
                results.append(finding)
            }
        case .text: frames[frames.count - 1].textName = String(cString: name)
        case .element:
            guard isWanted() else { return }
            var all: [String: String] = [:]
            try Self.each(attributes) { (name, value) throws(DocumentError) in
                all[String(cString: name)] = String(cString: value)
            }
            try spend(all.reduce(0) { $0 + $1.key.utf8.count + $1.value.utf8.count })
            open.append(
                Open(depth: frames.count, name: String(cString: name), attributes: all, resultIndex: results.count))
            results.append(nil)
        }
    }

    /// Counts a match, and returns whether to keep it.
    private mutating func isWanted() -> Bool {
        matches += 1
        guard matches > bounds.skip, results.count < bounds.findingsMax else { return false }
        if results.count + 1 == bounds.findingsMax { isFull = true }
        return true
    }

    private mutating func passes(
        _ step: XPath.Step, _ parent: Int, _ name: UnsafePointer<CChar>,
        _ attributes: UnsafePointer<UnsafePointer<CChar>?>
    ) -> Bool {
        guard step.name.matches(name) else { return false }
        var counter = step.firstCounter
        for predicate in step.predicates {
            switch predicate {
            case .position(let position):
                frames[parent].counters[counter] += 1
                if frames[parent].counters[counter] != position { return false }
                counter += 1
            case .hasAttribute(let name):
                if Self.value(of: name, in: attributes) == nil { return false }
            case .attributeEquals(let name, let wanted):
                guard let value = Self.value(of: name, in: attributes), Self.isEqual(value, wanted) else {
                    return false
                }
            case .attributeDiffers(let name, let unwanted):
                guard let value = Self.value(of: name, in: attributes), !Self.isEqual(value, unwanted) else {
                    return false
                }
            }
        }
        return true
    }

    private mutating func keepMarkup(_ bytes: [UInt8]) throws(DocumentError) {
        for index in open.indices {
            try spend(bytes.count)
            open[index].xml.append(contentsOf: bytes)
        }
    }

    private mutating func spend(_ bytes: Int) throws(DocumentError) {
        bytesKept += bytes
        if bytesKept > bounds.bytesMax {
            throw DocumentError(
                .tooLarge,
                "the matches are larger than \(bounds.bytesMax) bytes; select smaller elements, or lower 'limit'")
        }
    }
}

// MARK: Names and attributes from Expat

extension XPath.NameTest {
    fileprivate func matches(_ name: UnsafePointer<CChar>) -> Bool {
        switch self {
        case .any: return true
        case .exact(let wanted): return XMLSelection.isEqual(name, wanted)
        case .prefix(let wanted): return XMLSelection.rest(of: name, after: wanted) != nil
        case .local(let wanted):
            var position = name
            while position.pointee != 0, position.pointee != UInt8(ascii: ":") { position += 1 }
            return XMLSelection.isEqual(position.pointee == 0 ? name : position + 1, wanted)
        }
    }
}

extension XMLSelection {
    private static func each(
        _ attributes: UnsafePointer<UnsafePointer<CChar>?>,
        _ body: (UnsafePointer<CChar>, UnsafePointer<CChar>) throws(DocumentError) -> Void
    ) throws(DocumentError) {
        var index = 0
        while let name = attributes[index], let value = attributes[index + 1] {
            try body(name, value)
            index += 2
        }
    }

    private static func value(
        of wanted: String, in attributes: UnsafePointer<UnsafePointer<CChar>?>
    ) -> UnsafePointer<CChar>? {
        var index = 0
        while let name = attributes[index] {
            if isEqual(name, wanted), !declaresNamespace(name) { return attributes[index + 1] }
            index += 2
        }
        return nil
    }

    /// For XPath, `xmlns` and `xmlns:p` are not attributes.
    private static func declaresNamespace(_ name: UnsafePointer<CChar>) -> Bool {
        isEqual(name, "xmlns") || rest(of: name, after: "xmlns:") != nil
    }

    fileprivate static func isEqual(_ text: UnsafePointer<CChar>, _ wanted: String) -> Bool {
        rest(of: text, after: wanted)?.pointee == 0
    }

    /// Compares without creating a string for each name. Nil if the text begins differently.
    fileprivate static func rest(of text: UnsafePointer<CChar>, after start: String) -> UnsafePointer<CChar>? {
        var position = text
        for byte in start.utf8 {
            if position.pointee == 0 || UInt8(bitPattern: position.pointee) != byte { return nil }
            position += 1
        }
        return position
    }

    private static func startTag(
        _ name: UnsafePointer<CChar>, _ attributes: UnsafePointer<UnsafePointer<CChar>?>
    ) throws(DocumentError) -> [UInt8] {
        var tag = Array("<\(String(cString: name))".utf8)
        try each(attributes) { (name, value) throws(DocumentError) in
            tag.append(contentsOf: " \(String(cString: name))=\"".utf8)
            let bytes = UnsafeBufferPointer(start: value, count: String(cString: value).utf8.count)
            tag.append(contentsOf: escaped(UnsafeRawBufferPointer(bytes), inAttribute: true))
            tag.append(UInt8(ascii: "\""))
        }
        tag.append(UInt8(ascii: ">"))
        return tag
    }

    private static func escaped(_ bytes: UnsafeRawBufferPointer, inAttribute: Bool) -> [UInt8] {
        var output: [UInt8] = []
        output.reserveCapacity(bytes.count)
        for byte in bytes {
            switch byte {
            case UInt8(ascii: "<"): output.append(contentsOf: "&lt;".utf8)
            case UInt8(ascii: ">"): output.append(contentsOf: "&gt;".utf8)
            case UInt8(ascii: "&"): output.append(contentsOf: "&amp;".utf8)
            case UInt8(ascii: "\"") where inAttribute: output.append(contentsOf: "&quot;".utf8)
            case 0x0A where inAttribute, 0x09 where inAttribute, 0x0D: output.append(contentsOf: "&#\(byte);".utf8)
            default: output.append(byte)
            }
        }
        return output
    }
}

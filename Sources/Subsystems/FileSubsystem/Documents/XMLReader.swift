import CFiles

/// Finds what an XPath matches in an XML document.
///
/// It uses Expat, which is small, reads documents in pieces, and is maintained by every distribution. Expat keeps every name
/// that it reads, and a document can have a million of them, so its allocator has a limit. A document type declaration is
/// skipped, because real documents have them. If it declares an entity, the document is refused. So there is nothing to
/// expand, and no other file is ever opened.
package struct XMLReader: ~Copyable, @unchecked Sendable {
    // Sendable: only this reader uses the engine, and Expat can be used from any thread.

    /// Limits and options.
    package struct Bounds: Sendable, Hashable {
        package var findingsMax: Int
        /// How many matches to skip.
        package var skip: Int
        /// Maximum size of all findings together, in bytes.
        package var bytesMax: Int
        package var depthMax: Int
        /// Whether to return elements as markup too.
        package var wantsMarkup: Bool
        /// Whether to read to the end of the document, to check it and to count all matches.
        package var readsToEnd: Bool
        /// The memory limit of Expat, in bytes. A single tag must fit in it too.
        package var parserBytesMax: Int

        package init(
            findingsMax: Int, skip: Int = 0, bytesMax: Int, depthMax: Int, wantsMarkup: Bool = false,
            readsToEnd: Bool = false, parserBytesMax: Int = 8 << 20
        ) {
            self.findingsMax = findingsMax
            self.skip = skip
            self.bytesMax = bytesMax
            self.depthMax = depthMax
            self.wantsMarkup = wantsMarkup
            self.readsToEnd = readsToEnd
            self.parserBytesMax = parserBytesMax
        }
    }

    /// Real document type declarations have a few kilobytes.
    static let doctypeBytesMax = 64 << 10

    private let engine: Engine

    package init(_ path: XPath, _ bounds: Bounds) throws(DocumentError) { engine = try Engine(path, bounds) }

    package var findings: [XMLFinding] { engine.selection.findings }
    /// The number of matches so far, including the skipped ones.
    package var matches: Int { engine.selection.matches }
    /// Bytes read.
    package var bytes: Int64 { engine.bytes }

    /// - Returns: true if the reader needs no more.
    package mutating func feed(_ piece: UnsafeRawBufferPointer) throws(DocumentError) -> Bool {
        if engine.isSatisfied { return true }
        try engine.parse(piece, isLast: false)
        return engine.isSatisfied
    }

    /// Call this at the end of the document.
    package mutating func finish() throws(DocumentError) {
        if !engine.isSatisfied { try engine.parse(UnsafeRawBufferPointer(start: nil, count: 0), isLast: true) }
    }
}

/// Receives the callbacks of Expat. A class, because its address must not change when the reader is moved.
private final class Engine {
    var selection: XMLSelection
    private(set) var isSatisfied = false
    private(set) var bytes: Int64 = 0
    private var failure: DocumentError?
    private let bounds: XMLReader.Bounds
    // Nil only within the initializer, which needs `self` to create it.
    private var parser: OpaquePointer?

    init(_ path: XPath, _ bounds: XMLReader.Bounds) throws(DocumentError) {
        self.bounds = bounds
        selection = XMLSelection(path, bounds)
        let handlers = gaia_xml_handlers(
            start: { user, name, attributes in
                Engine.of(user).tell { (selection) throws(DocumentError) in try selection.start(name, attributes) }
            },
            end: { user, name in
                Engine.of(user).tell { (selection) throws(DocumentError) in try selection.end(name) }
            },
            text: { user, bytes, count in
                Engine.of(user).tell { (selection) throws(DocumentError) in
                    try selection.text(UnsafeRawBufferPointer(start: bytes, count: count))
                }
            },
            other: { user in Engine.of(user).tell { $0.endText() } })
        // Unretained: `deinit` closes the parser, and it only calls back during `gaia_xml_feed`.
        parser = gaia_xml_open(
            handlers, Unmanaged.passUnretained(self).toOpaque(), bounds.parserBytesMax, XMLReader.doctypeBytesMax)
        if parser == nil { throw DocumentError(.refused, "not enough memory for an XML parser") }
    }

    deinit { if let parser { gaia_xml_close(parser) } }

    private static func of(_ user: UnsafeMutableRawPointer) -> Engine {
        Unmanaged<Engine>.fromOpaque(user).takeUnretainedValue()
    }

    private func tell(_ body: (inout XMLSelection) throws(DocumentError) -> Void) {
        do throws(DocumentError) {
            try body(&selection)
            isSatisfied = selection.isSatisfied
        } catch {
            failure = error
        }
        if let parser, isSatisfied || failure != nil { gaia_xml_stop(parser) }
    }

    func parse(_ piece: UnsafeRawBufferPointer, isLast: Bool) throws(DocumentError) {
        guard let parser else { preconditionFailure("an XML reader without a parser") }
        bytes += Int64(piece.count)
        switch gaia_xml_feed(parser, piece.baseAddress, piece.count, isLast) {
        case GAIA_XML_OK: return
        case GAIA_XML_STOPPED:
            if let failure { throw failure }
        case GAIA_XML_ENTITY:
            throw DocumentError(
                .refused,
                "the document declares or uses its own entities, which are not supported; replace them with their text")
        case GAIA_XML_DOCTYPE:
            throw DocumentError(
                .refused,
                "the document type declaration is longer than \(XMLReader.doctypeBytesMax) bytes; remove it")
        case GAIA_XML_MEMORY:
            throw DocumentError(
                .refused,
                "the parser needs more than \(bounds.parserBytesMax) bytes for the document's names or for one tag; split the "
                    + "document, or shorten the tag")
        default:
            let words = String(cString: gaia_xml_error(parser))
            throw DocumentError(.malformed, "the document is not valid XML: \(words) in line \(gaia_xml_line(parser))")
        }
    }
}

import FleetModel

/// Reads CSV (RFC 4180) as Python's `csv.reader` does with `strict=True`. A line ends with LF, CRLF or CR. A quote has a meaning
/// only at the start of a field.
package struct CSVReader: RowReader {
    package struct Dialect: Sendable, Hashable {
        package var delimiter = UInt8(ascii: ",")
        /// Nil if fields are never quoted.
        package var quote: UInt8? = UInt8(ascii: "\"")
        /// How many lines come before the table.
        package var skippedLines = 0
        package var hasHeader = true
    }

    private enum State {
        case beforeRow, fieldStart, plain, quoted
        /// After a quote in a quoted field: either the field ends, or a second quote follows.
        case afterQuote
    }

    package private(set) var page: RowPage
    /// The names of the columns. Without them, rows are arrays, and can have any number of fields.
    package private(set) var columns: [String]?
    /// Empty lines, which are not rows if there are several columns.
    package private(set) var blankLines = 0

    private let dialect: Dialect
    private var needsHeader: Bool
    private var state = State.beforeRow
    private var fields: [String] = []
    private var field: [UInt8] = []
    /// The size of `fields` as JSON, at least.
    private var rowBytes = 0
    /// What is wrong with the current row. We still look for its end, but keep none of it.
    private var flaw: DocumentError?
    private var offset: Int
    private var line: Int
    private var isAfterReturn = false

    /// - Parameter columns: names that replace those of the header. After the first page, pass the ``columns`` of that page.
    package init(_ dialect: Dialect, columns: [String]?, _ bounds: RowPage.Bounds, from start: RowPosition) {
        self.dialect = dialect
        self.columns = columns
        needsHeader = dialect.hasHeader && start.row == 0
        page = RowPage(bounds, from: start)
        (offset, line) = (start.offset, start.line)
    }

    package mutating func feed(_ piece: UnsafeRawBufferPointer) throws(DocumentError) -> Bool {
        let bytes = piece.assumingMemoryBound(to: UInt8.self)
        let (delimiter, quote) = (dialect.delimiter, dialect.quote ?? dialect.delimiter)
        var index = 0
        while index < bytes.count, !page.isFull {
            let byte = bytes[index]
            let isSecondHalf = byte == 0x0A && isAfterReturn
            if line > dialect.skippedLines, !(isSecondHalf && state == .beforeRow) {
                try read(byte, at: offset + index)
            }
            if byte == 0x0D || (byte == 0x0A && !isSecondHalf) { line += 1 }
            isAfterReturn = byte == 0x0D
            index += 1
            guard state == .plain || state == .quoted, !isAfterReturn else { continue }
            // Most bytes have no meaning, so we take them together.
            let start = index
            while index < bytes.count, bytes[index] > 0x0D, bytes[index] != delimiter, bytes[index] != quote {
                index += 1
            }
            keep(UnsafeBufferPointer(rebasing: bytes[start..<index]))
        }
        offset += bytes.count
        return page.isFull
    }

    package mutating func finish() throws(DocumentError) {
        if state == .beforeRow { return }
        if state == .quoted { flaw = DocumentError(.malformed, "a quote is not closed before the end of the file") }
        try endRow()
    }

    private mutating func read(_ byte: UInt8, at offset: Int) throws(DocumentError) {
        let endsLine = byte == 0x0A || byte == 0x0D
        if state == .beforeRow {
            // In a table with one column, an empty line is a row with an empty field.
            if endsLine, needsHeader || (columns?.count ?? 0) > 1 { return blankLines += 1 }
            page.beginRow(offset: offset, line: line, isHeader: needsHeader)
            if page.isFull { return }
            if endsLine, columns == nil { return try page.add("[]", lastLine: line) }
            state = .fieldStart
        }
        switch state {
        case .quoted where byte == dialect.quote: state = .afterQuote
        case .quoted: keep(CollectionOfOne(byte))
        case _ where endsLine: try endRow()
        case _ where byte == dialect.delimiter: endField()
        case .fieldStart where byte == dialect.quote: state = .quoted
        case .afterQuote where byte == dialect.quote:
            keep(CollectionOfOne(byte))
            state = .quoted
        case .afterQuote:
            note("field \(fields.count + 1) continues after its closing quote; a quote inside a field must be doubled")
            state = .plain
        case .beforeRow, .fieldStart, .plain:
            keep(CollectionOfOne(byte))
            state = .plain
        }
    }

    private mutating func note(_ problem: String) { flaw = flaw ?? DocumentError(.malformed, problem) }

    private mutating func keep(_ bytes: some Collection<UInt8>) {
        guard flaw == nil else { return }
        field.append(contentsOf: bytes)
        if rowBytes + field.count > page.bounds.bytesMax { flaw = page.tooLarge }
    }

    private mutating func endField() {
        state = .fieldStart
        defer { field.removeAll(keepingCapacity: true) }
        guard flaw == nil else { return }
        guard let text = String(validating: field, as: UTF8.self) else {
            return note("field \(fields.count + 1) has bytes that are invalid in the encoding; check 'encoding'")
        }
        fields.append(text)
        // Two quotes and a comma.
        rowBytes += field.count + 3
        if rowBytes > page.bounds.bytesMax { flaw = page.tooLarge }
    }

    private mutating func endRow() throws(DocumentError) {
        endField()
        defer { (state, fields, rowBytes, flaw) = (.beforeRow, [], 0, nil) }
        if let columns, fields.count != columns.count {
            note("the number of its fields is \(fields.count), but the number of columns is \(columns.count)")
        }
        if needsHeader { return try endHeader() }
        if let flaw { return try page.reject(flaw, lastLine: line) }
        guard let columns else { return try page.add(Self.array(of: fields), lastLine: line) }
        let object = JSONWriter.object { json in
            for (name, value) in zip(columns, fields) { json.member(named: name, value) }
        }
        try page.add(object.text, lastLine: line)
    }

    private mutating func endHeader() throws(DocumentError) {
        // Spreadsheets export the unused columns of their range, which have no names.
        if fields.count(where: \.isEmpty) > 1 {
            fields = fields.enumerated().map { $1.isEmpty ? "column_\($0 + 1)" : $1 }
        }
        if columns == nil, let name = Self.repeatedName(in: fields) {
            note("it has the name '\(name.prefix(100))' twice; give other names in 'columns'")
        }
        if Self.array(of: fields).utf8.count > page.bounds.bytesMax { flaw = page.tooLarge }
        if let flaw { throw DocumentError(flaw.kind, "the header, line \(page.next.line): \(flaw.description)") }
        columns = columns ?? fields
        needsHeader = false
    }

    static func repeatedName(in names: [String]) -> String? {
        var seen: Set<String> = []
        return names.first { !seen.insert($0).inserted }
    }

    static func array(of texts: [String]) -> String { JSONValue.array(texts.map(JSONValue.string)).text() }
}

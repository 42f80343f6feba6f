import Digests
import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// Where the next page of a document starts, and which file it belongs to.
///
/// ```
///  OFFSET-0CONTENT-ROW-LINE-CONTAINERS-VERSION-CHECK
/// ```
///
/// A cursor of release 0.1.0 has the same parts, but its second part is a number without a leading zero, and not the content.
///
/// A second zero before the content marks a ``RowPosition/Reading`` that is not literal. If that reading has found other columns,
/// the check differs too.
struct RowCursor: Sendable {
    /// Its offset is that in the file.
    let position: RowPosition
    /// Recognises the file by its inode, its size and its time, or by its `ETag`.
    let version: String
    /// Recognises a copy: see ``ContentDigests``. Nil for a growing file, and in a cursor of release 0.1.0.
    let content: Int?

    var offset: Int64 { Int64(position.offset) }

    /// - Parameter options: all that decides what the rows are. With other options, the position could be inside a row.
    func text(for options: [String]) -> String {
        let zeros = position.reading == .literal ? "0" : "00"
        let numbers = [
            "\(offset)", content.map { "\(zeros)\($0)" } ?? "\(offset)", "\(position.row)", "\(position.line)",
        ]
        let containers = String(position.containers.map { $0 ? "o" : "a" })
        let parts = numbers + [containers, version]
        return (parts + [Self.check(parts + options, isCorrected: position.reading == .corrected)])
            .joined(separator: "-")
    }

    private static func check(_ texts: [String], isCorrected: Bool) -> String {
        digest(isCorrected ? ["corrected"] + texts : texts)
    }

    static func digest(_ texts: [String]) -> String { String(Digest.sha256(CSVReader.array(of: texts)).prefix(16)) }
}

extension RowCursor {
    init(_ text: String, for options: [String]) throws(InvalidParameters) {
        try FileParameters.checkFormat(ofCursor: text)
        let parts = text.split(separator: "-", omittingEmptySubsequences: false).map(String.init)
        // Anybody can compute the digest, so the numbers must also be too small to overflow.
        let numbers = parts.prefix(4).compactMap { Int($0) }.filter { $0 < 1 << 53 }
        let checked = Array(parts.dropLast()) + options
        let isCorrected = parts.last == Self.check(checked, isCorrected: true)
        guard parts.count == 7, numbers.count == 4, numbers[2] > 0,
            isCorrected || parts[6] == Self.check(checked, isCorrected: false)
        else {
            throw InvalidParameters(
                "'cursor' must be the 'next_cursor' of a job with the same parameters; "
                    + "only 'limit' and 'skip_malformed' can differ")
        }
        let containers = parts[4].map { $0 == "o" }
        let reading: RowPosition.Reading =
            isCorrected ? .corrected : parts[1] == "00\(numbers[1])" ? .sampled : .literal
        self.init(
            position: RowPosition(
                offset: numbers[0], row: numbers[2], line: numbers[3], containers: containers, reading: reading),
            version: parts[5], content: parts[1] == "\(numbers[1])" ? nil : numbers[1])
    }
}

/// The parameters of a job that returns rows in pages.
protocol PagedJob: FileJob {
    var path: String { get }
    var encoding: String? { get }
    var cursor: String? { get }
    var limit: Int? { get }
    var skipMalformed: Bool? { get }
    /// The other parameters that decide what the rows are.
    var rowOptions: [String] { get }
    /// Whether the file may have grown since the page before.
    var isGrowing: Bool { get }
}

/// A page that has been read, and what all formats say about it.
struct ParsedPage<Reader: RowReader> {
    let reader: Reader
    fileprivate let path: RootedPath
    let bytesRead: Int64
    fileprivate let nextCursor: String?

    /// - Parameter own: adds the members of the format.
    func json(rowsAs name: StaticString, _ own: (inout JSONWriter) -> Void) -> String {
        let malformed = reader.page.malformed.map { row in
            JSONWriter.object { json in
                json.member("row", row.row)
                json.member("line", row.line)
                json.member("last_line", row.lastLine)
                json.member("problem", row.problem)
            }.text
        }
        return JSONWriter.object { json in
            json.member("path", "\(path)")
            own(&json)
            json.member("first_row", reader.page.firstRow)
            json.member(name, json: "[\(reader.page.rows.joined(separator: ","))]")
            json.member("lines", json: "[\(reader.page.lines.map(\.description).joined(separator: ","))]")
            json.member("malformed", json: "[\(malformed.joined(separator: ","))]")
            json.member("bytes_read", bytesRead)
            if let nextCursor { json.member("next_cursor", nextCursor) }
        }.text
    }
}

enum PageSchema {
    static let parameters: [String: JSONSchema] = [
        "path": FileParameters.pathSchema(.readPath),
        "encoding": FileParameters.encodingSchema,
        "cursor": .string(description: "next_cursor of the previous page", lengthMax: 400),
        "limit": .integer(description: "maximum number of rows; a page never has more than 1000", min: 1),
        "skip_malformed": .boolean(description: "list bad rows in malformed instead of failing; false when absent"),
    ]

    static let output: [String: JSONSchema] = [
        "path": .string(), "first_row": .integer(), "bytes_read": .integer(), "next_cursor": .string(),
        "lines": .array(of: .integer(), description: "the line at which each row or value of this page starts"),
        "malformed": .array(
            of: .object(
                ["row": .integer(), "line": .integer(), "last_line": .integer(), "problem": .string()],
                required: ["row", "line", "last_line", "problem"])),
    ]
}

extension PagedJob {
    private func cursorOptions() throws(InvalidParameters) -> [String] {
        [Self.type.name, "\(try FileParameters.path(path, "path"))", try FileParameters.encoding(encoding).name]
            + rowOptions
    }

    func validatePage() throws(InvalidParameters) {
        let options = try cursorOptions()
        try ParameterCheck.range(limit, "limit", 1...Int(Int32.max))
        if let cursor { _ = try RowCursor(cursor, for: options) }
    }

    /// Reads the page at the job's cursor.
    func page<Reader: RowReader>(
        _ files: FileAccess, _ context: JobContext,
        reader: (TextFile, RowPage.Bounds, RowPosition) async throws -> Reader
    ) async throws -> ParsedPage<Reader> {
        let (options, settings) = (try cursorOptions(), files.settings)
        let file = try await TextFile(try RootedPath(path), encoding: encoding, files, context)
        var (offset, position) = (file.start, RowPosition(offset: Int(file.start)))
        let cursor = try cursor.map { try RowCursor($0, for: options) }
        if let cursor {
            guard try await isOwn(file.source, of: cursor, files) else {
                throw JobFailure(
                    .permanent, code: "file.changed",
                    message: "'\(path)' has changed since the page before; start again without 'cursor'")
            }
            // A growing file can have got its byte order mark since then.
            if cursor.offset > offset { (offset, position) = (cursor.offset, cursor.position) }
        }
        let bounds = RowPage.Bounds(
            rowsMax: min(limit ?? settings.entriesMax, settings.entriesMax), bytesMax: settings.selectionBytesMax,
            depthMax: settings.documentDepthMax, skipsMalformed: skipMalformed ?? false)
        let (done, end) = try await file.read(try await reader(file, bounds, position), from: offset) {
            try $0.finish()
        }
        if !isGrowing { try await file.source.checkUnchanged() }
        var next: String?
        if done.page.isFull || isGrowing {
            // A source gives only the bytes that its file had when it was opened.
            let source = end > file.source.bytes ? try await file.reopened() : file.source
            var (position, content) = (done.page.next, cursor?.content)
            position.offset = Int(end)
            if content == nil, !isGrowing { content = try await files.contentDigests.digest(of: source) }
            next = RowCursor(position: position, version: try await version(of: source, before: end), content: content)
                .text(for: options)
        }
        let bytesRead = (next == nil ? file.source.bytes : end) - offset
        files.metrics.bytesRead.increment(by: bytesRead)
        return ParsedPage(reader: done, path: file.source.path, bytesRead: bytesRead, nextCursor: next)
    }

    /// Whether this is the cursor's file, or an identical copy of it.
    private func isOwn(_ source: FileSource, of cursor: RowCursor, _ files: FileAccess) async throws -> Bool {
        if cursor.version == (try await version(of: source, before: cursor.offset)) {
            // An edit can restore the file's time, but then the inode's change time differs from it. The cursor has no room for that
            // time, so the digest decides. The worker keeps the digest until the inode changes again.
            guard let content = cursor.content, let file = source.status.onDisk,
                file.changedNanoseconds != file.modifiedNanoseconds
            else { return true }
            return try await files.contentDigests.digest(of: source) == content
        }
        if isGrowing || cursor.offset > source.bytes { return false }
        guard let content = cursor.content else {
            return try await source.isCopy(ofVersion: cursor.version, on: files.parseThreads)
        }
        return try await files.contentDigests.digest(of: source) == content
    }

    /// Each line that is appended makes a new version. So we recognise a growing file by the bytes before the cursor.
    private func version(of source: FileSource, before offset: Int64) async throws -> String {
        guard isGrowing else { return RowCursor.digest([source.status.version]) }
        let start = max(0, offset - 4_096)
        return String(Digest.sha256(try await source.read(at: start, count: Int(offset - start))).prefix(16))
    }
}

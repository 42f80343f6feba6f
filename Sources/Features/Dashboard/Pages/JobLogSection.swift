import FleetModel
import FleetOperator
import FleetPages
import FleetStore
import FleetWeb

extension DashboardPages {
    /// The page of a job shows the start and the end of its log, each up to this many lines and bytes.
    private static let logStart = (lines: 20, bytes: 8_000), logEnd = (lines: 150, bytes: 24_000)
    /// A line with more line breaks shows the others as `\n`.
    private static let logPartsMax = 20
    private static let logRunsMax = 40

    func log(of record: JobRecord) async throws -> HTML {
        if record.level < .masked { return .section("Log", .concealed) }
        if record.areDetailsRemoved { return .section("Log", "<p class='hint'>Removed by retention.</p>") }
        let lines = try await store.log(of: record, first: Self.logStart.lines, last: Self.logEnd.lines)
        if lines.isEmpty { return .section("Log", "<p class='hint'>No lines.</p>") }
        let start = rows(lines.prefix(Self.logStart.lines), bytes: Self.logStart.bytes)
        let end = rows(lines.dropFirst(start.count).reversed(), bytes: Self.logEnd.bytes).reversed()
        var previous: StoredLogLine?
        let items = (start + end).map { line, row -> HTML in
            defer { previous = line }
            let gap = line.number - (previous?.number ?? 0) - 1
            return """
                \(if: gap > 0, "<li class='hint'>… \(gap) \(gap == 1 ? "line is" : "lines are") not shown</li>")\
                \(if: line.token != previous?.token, "<li><b>Attempt \(line.attempt)</b>\(HTML.time(line.at))</li>")\(row)
                """
        }
        let whole = address("/job.log", ["id": self["id"]])
        return .section(
            "Log", aside: "<span>Times in <span data-zone>UTC</span></span><a href='\(whole)'>Whole log as text</a>",
            "<div class='log' role='group' aria-label='Lines of the log' tabindex='0'><ol>\(for: items, { $0 })</ol></div>"
        )
    }

    /// The first of these lines that fill this many bytes.
    private func rows(_ lines: some Sequence<StoredLogLine>, bytes: Int) -> [(line: StoredLogLine, row: HTML)] {
        var (rows, left): ([(line: StoredLogLine, row: HTML)], Int) = ([], bytes)
        for line in lines where left > 0 {
            let parts = TerminalText(line.text).lines(atMost: Self.logPartsMax)
            let bytesMax = max(300, 2 * AttemptLog.lineBytesMax / parts.count)
            let row: HTML = """
                <li><small data-at='\(line.at)'>\(String(line.at.dropFirst(11).prefix(12)))</small><small class='\(line.level)'>\(line.level)</small>\
                <span>\(for: parts.indices, { "\(if: $0 > 0, "<br>")\(Self.coloured(parts[$0], max: bytesMax))" })</span></li>
                """
            rows.append((line, row))
            left -= row.text.utf8.count
        }
        return rows
    }

    private static func coloured(_ line: TerminalText, max bytesMax: Int) -> HTML {
        // Each change of style costs markup, so a line with very many has none.
        guard line.runs.count <= logRunsMax, line.plain.utf8.count <= bytesMax else {
            return "\(line.plain, max: bytesMax)"
        }
        let runs = line.runs.map { run -> HTML in
            let style = run.style
            let classes: [String?] = [
                style.colour.map { "in-\($0)" }, style.background.map { "on-\($0)" }, style.isBold ? "bold" : nil,
                style.isFaint ? "faint" : nil, style.isItalic ? "italic" : nil, style.isUnderlined ? "underlined" : nil,
            ]
            let (names, text): (String, HTML) = (
                classes.compactMap(\.self).joined(separator: " "), "\(run.text, max: bytesMax)"
            )
            return names.isEmpty ? text : "<samp class='\(names)'>\(text)</samp>"
        }
        return "\(for: runs, { $0 })"
    }

    func wholeLog() async throws -> PageResponse {
        let record = try await record()
        if record.level < .masked {
            throw PageError("This type is hidden for you, and so are its logs.", status: 403)
        }
        if record.areDetailsRemoved { throw PageError("Retention has removed this log.", status: 410) }
        let lines = try await store.log(of: record)
        return PageResponse(lines.map { $0.printable().description + "\n" }.joined(), type: "text/plain")
    }
}

import FleetModel
import FleetStatus

/// The colour and the symbol of a state. The style sheet has a class for each.
package enum Tone: String {
    case good, bad, warning, note, active

    /// For the state of a job, a run or another thing that has one.
    package init(state: String) {
        switch state {
        case "succeeded", "done": self = .good
        case "discarded", "failed", "dead-lettered": self = .bad
        case "retrying", "indeterminate", "blocked", "timed-out", "unstorable", "undone": self = .warning
        case "running", "cancelling", "winding-down": self = .active
        default: self = .note
        }
    }
}

/// The parts that pages are made of.
extension HTML {
    /// - Parameter aside: shown beside the title.
    package static func section(_ title: String, aside: HTML = "", _ content: HTML) -> HTML {
        "<section aria-label='\(title)'><header><h2>\(title)</h2><div>\(aside)</div></header>\(content)</section>"
    }

    /// A table that becomes a list of cards on a narrow screen.
    ///
    /// - Parameters:
    ///   - columns: the titles. `#` before one means numbers; a column without a title has buttons.
    ///   - bytesMax: further rows are only counted, so that no content can make a page large.
    ///   - cells: the first cell must begin with the name of the row, by which a refresh recognises it.
    package static func table<Row>(
        _ columns: [String], _ rows: [Row], empty: HTML = "", bytesMax: Int = 60_000, cells: (Row) -> [HTML]
    ) -> HTML {
        if rows.isEmpty { return "<p class='empty'>\(empty)</p>" }
        let titles = columns.map { String($0.drop { $0 == "#" }) }
        let classes: [HTML] = columns.map {
            $0.isEmpty ? " class='buttons'" : $0.hasPrefix("#") ? " class='number'" : ""
        }
        var (lines, bytes): ([HTML], Int) = ([], 0)
        for row in rows where bytes < bytesMax {
            let line: HTML = """
                <tr>\(for: cells(row).enumerated(), { "<td\(classes[$0.offset]) data-title='\(titles[$0.offset])'>\($0.element)</td>" })</tr>
                """
            lines.append(line)
            bytes += line.text.utf8.count
        }
        return """
            <table><thead><tr>\(for: titles.indices, { "<th\(classes[$0])>\(titles[$0])</th>" })</tr></thead>\
            <tbody>\(for: lines, { $0 })</tbody></table>\
            \(if: lines.count < rows.count, "<p class='hint'>\(rows.count - lines.count) more are not shown.</p>")
            """
    }

    package static func badge(_ word: String, _ tone: Tone) -> HTML {
        "<span class='badge \(tone.rawValue)'>\(word)</span>"
    }

    package static func state(_ name: String) -> HTML { badge(name, Tone(state: name)) }

    package static func notice(_ tone: Tone, _ content: HTML) -> HTML {
        "<div class='notice \(tone.rawValue)'><div>\(content)</div></div>"
    }

    /// A time in ISO 8601, which the script shows as an age, or in the zone that the viewer has chosen.
    package static func time(_ time: String?) -> HTML {
        guard let time else { return "\(Format.unknown)" }
        return "<time datetime='\(time)'>\(time)</time>"
    }

    package static func link(to job: JobIdentity) -> HTML {
        "<a href='\(address("/job", ["id": job.description]))'>\(job.key, max: 120)</a>"
    }

    package static func link(toRun name: String) -> HTML {
        "<a href='\(address("/run", ["name": name]))'>\(name, max: 200)</a>"
    }

    package static func tree(_ lines: [JobTree.Line], bytesMax: Int = 35_000) -> HTML {
        var bytes = 0
        let items = lines.map { line -> HTML in
            var name: HTML = "\(line.job ?? Format.jobs(line.count), max: 120)"
            if let job = line.job, line.state != "absent", line.state != "dead-lettered" {
                name = "<a href='\(address("/job", ["id": job]))'>\(name)</a>"
            }
            return """
                <li>\(for: 0..<line.depth, { _ in "<i></i>" })<span>\(name) \(with: line.state, { HTML.state($0) }) \
                <small>\(line.details, max: 200)</small></span></li>
                """
        }
        let shown = items.prefix {
            bytes += $0.text.utf8.count
            return bytes <= bytesMax
        }
        return """
            <ul class='tree'>\(for: shown, { $0 })</ul>\
            \(if: shown.count < items.count, "<p class='hint'>\(items.count - shown.count) more lines are not shown.</p>")
            """
    }

    package static func meter(_ used: Int, of all: Int) -> HTML {
        "<progress aria-hidden='true' value='\(String(used))' max='\(String(max(1, all)))'></progress>\(used) of \(all)"
    }

    package static func hidden(_ fields: [String: String]) -> HTML {
        "\(for: fields.sorted { $0.key < $1.key }, { "<input type='hidden' name='\($0.key)' value='\($0.value)'>" })"
    }

    package static func options(_ values: [String], selected: String = "") -> HTML {
        "\(for: values, { "<option value='\($0)'\(if: $0 == selected, " selected")>\($0)</option>" })"
    }

    /// A whole JSON document with indentation. Nil if it is too large for a page, or not valid.
    package static func indented(_ json: String) -> HTML? {
        let bytesMax = 12_000
        guard json.utf8.count <= bytesMax, let parsed = try? RawJSON(json) else { return nil }
        let lines = parsed.indented
        guard lines.utf8.count <= bytesMax else { return nil }
        let html: HTML = "\(PrintableText(json: lines).description)"
        return html.text.utf8.count <= bytesMax ? html : nil
    }

    package static func json(_ json: String) -> HTML {
        if let whole = indented(json) { return "<pre tabindex='0'>\(whole)</pre>" }
        return "<pre tabindex='0'>\(json, max: 2_000)</pre><p class='hint'>The start of \(json.utf8.count) bytes.</p>"
    }

    package static let concealed: HTML =
        "<span class='hint'>Hidden: it needs a <code>read</code> grant, or is in <code>pages.hidden_types</code></span>"
}

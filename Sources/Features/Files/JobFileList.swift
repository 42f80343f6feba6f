import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import RootedFiles
import Roots

/// The section "Files" on the page of a job.
///
/// Outputs and steps have no marks in a schema, so we list each string that is a path in a known root. A wrong guess does no harm: it
/// is only a link, and following it needs a grant.
struct JobFileList: PageBuilder {
    private struct Entry: Sendable {
        let path: RootedPath
        /// Where the job names it, such as `payload`.
        var places: [String]
        var state = State.unknown(nil)
    }

    private enum State: Sendable {
        case file(bytes: Int64, isImage: Bool)
        case folder, missing
        /// With the reason, unless a notice above the list gives it for the whole root.
        case unknown(String?)
    }

    let context: PageContext
    let roots: FleetFiles

    /// Each refresh asks the root about each file.
    private static let filesMax = 24
    private static let pictureBytesMax = 20 << 20
    /// A store that hangs must not take the rest of the page with it.
    private static let timeout: Duration = .seconds(3)

    func section(of record: JobRecord) async throws -> HTML {
        var entries = Self.entries(of: record)
        if entries.isEmpty { return "" }
        let known = Set(try await store.roots().map(\.name) + roots.configured.map(\.name))
        entries.removeAll { !known.contains($0.path.root) }
        if entries.isEmpty { return "" }
        let allowed = entries.filter { user.has(Grant("read-file", "\($0.path)")) }
        let (shown, problems) = try await inspect(Array(allowed.prefix(Self.filesMax)))
        let table = HTML.table(["File", "Named in", "#Size"], shown, bytesMax: 30_000) { entry in
            [name(of: entry), "\(entry.places.prefix(3).joined(separator: ", "), max: 200)", size(of: entry)]
        }
        let (unlisted, refused) = (allowed.count - shown.count, entries.count - allowed.count)
        let refusal: HTML =
            "To get \(refused) \(refused == 1 ? "file" : "files") of this job, you need the grant <code>read-file</code>."
        return .section(
            "Files",
            """
            \(for: problems, { HTML.notice(.warning, "\($0, max: 400)") })\(pictures(shown))\(if: !shown.isEmpty, table)\
            \(if: unlisted > 0, "<p class='hint'>\(unlisted) more are not shown.</p>")\
            \(if: refused > 0, "<p class='hint'>\(refusal)</p>")
            """)
    }

    // MARK: Finding the paths

    /// What the job has made comes first.
    private static func entries(of record: JobRecord) -> [Entry] {
        // If a browser script fails, the message of its error ends with the path of a screenshot.
        let lastWords = (RawJSON(unchecked: record.errors).elements ?? []).reversed().compactMap { error in
            error["message"]?.string?.split(separator: " ").last.map { String($0) }
        }
        var sources: [(place: String, texts: [String])] = [
            ("result", strings(in: record.output ?? "")), ("error", lastWords),
            ("payload", strings(in: record.payload)),
        ]
        for step in record.summary.steps {
            guard let output = step.output, output.isWhole else { continue }
            sources.append(("step \(step.name)", strings(in: output.text)))
        }
        var (entries, indices): ([Entry], [RootedPath: Int]) = ([], [:])
        for (place, texts) in sources {
            for text in texts where !isDataURL(text) {
                guard let path = try? RootedPath(text), !path.isRoot else { continue }
                let index = indices[path] ?? entries.count
                if index == entries.count { entries.append(Entry(path: path, places: [])) }
                indices[path] = index
                if entries[index].places.last != place { entries[index].places.append(place) }
            }
        }
        return entries
    }

    /// The strings that could be paths, in one pass. A payload can be large and deep.
    private static func strings(in json: String) -> [String] {
        var (found, start, index) = ([String](), Int?.none, 0)
        let bytes = Array(json.utf8)
        while index < bytes.count {
            if bytes[index] == UInt8(ascii: "\\") {
                index += 1
            } else if bytes[index] == UInt8(ascii: "\"") {
                if let begin = start, index - begin <= 2 * RootedPath.bytesMax,
                    bytes[begin...index].prefix(42).contains(UInt8(ascii: ":")),
                    let text = RawJSON(unchecked: String(decoding: bytes[begin...index], as: UTF8.self)).string
                {
                    found.append(text)
                }
                start = start == nil ? index : nil
            }
            index += 1
        }
        return found
    }

    /// The usual root is called `data`, so `data:image/png;base64,…` would be a path in it.
    private static func isDataURL(_ text: String) -> Bool {
        text.hasPrefix("data:") && text.prefixMatch(of: #/data:([\w.+\-]+/[\w.+\-]+)?(;[\w=.\-]+)*,/#) != nil
    }

    // MARK: Asking the roots

    /// - Returns: the entries with their states, and why some roots cannot be used.
    private func inspect(_ entries: [Entry]) async throws -> ([Entry], problems: [String]) {
        var (entries, problems) = (entries, [String]())
        for root in Set(entries.map(\.path.root)).sorted() {
            let paths = entries.map(\.path).filter { $0.root == root }
            do {
                let states = try await runDespiteCancellation(within: Self.timeout) { [roots, user, store] in
                    let files = try await explainingFiles { try await roots.files(in: root, for: user, store) }
                    return try await Self.states(of: paths, files)
                }
                for index in entries.indices {
                    entries[index].state = states[entries[index].path] ?? entries[index].state
                }
            } catch let problem as Problem {
                problems.append("\(problem.detail).")
            } catch is CancellationError {
                problems.append("The root '\(root)' did not answer within \(Self.timeout).")
            }
        }
        return (entries, problems)
    }

    private static func states(of paths: [RootedPath], _ files: JobFiles) async throws -> [RootedPath: State] {
        try await withThrowingTaskGroup(of: (RootedPath, State).self) { group in
            for path in paths { group.addTask { (path, try await state(of: path, files)) } }
            var states: [RootedPath: State] = [:]
            for try await (path, state) in group { states[path] = state }
            return states
        }
    }

    private static func state(of path: RootedPath, _ files: JobFiles) async throws -> State {
        do {
            let source = try await files.open(path)
            let start =
                source.bytes <= pictureBytesMax ? try await source.read(at: 0, count: FileHeaders.signatureBytes) : []
            return .file(bytes: source.bytes, isImage: FileHeaders.imageType(start) != nil)
        } catch let error as FileError {
            return error.reason == .notFound
                ? .missing : error.reason == .isDirectory ? .folder : .unknown(error.detail)
        } catch is Problem {
            return .unknown("is a link to a file for which you have no grant")
        }
    }

    // MARK: Showing them

    private func name(of entry: Entry) -> HTML {
        let text: HTML = "\(entry.path.description, max: 300)"
        switch entry.state {
        case .file: return "<a href='\(FileAPI.address(of: entry.path))'>\(text)</a>"
        case .unknown(let reason?): return "\(text)<small>\(reason, max: 200)</small>"
        case .folder, .missing, .unknown(nil): return text
        }
    }

    private func size(of entry: Entry) -> HTML {
        switch entry.state {
        case .file(let bytes, _): "\(byteCount(bytes))"
        case .folder: "folder"
        case .missing: "no such file"
        case .unknown: "\(Format.unknown)"
        }
    }

    private func pictures(_ entries: [Entry]) -> HTML {
        let figures = entries.compactMap { entry -> HTML? in
            guard case .file(_, true) = entry.state else { return nil }
            let (target, name) = (FileAPI.address(of: entry.path), entry.path.name ?? "")
            return """
                <figure><a href='\(target)'><img src='\(target)' alt='Picture from the job' loading='lazy'></a>\
                <figcaption class='hint'>\(name, max: 100)</figcaption></figure>
                """
        }
        return "\(if: !figures.isEmpty, "<div class='pictures'>\(for: figures, { $0 })</div>")"
    }
}

/// Such as `812 B` or `1.5 MB`.
func byteCount(_ bytes: Int64) -> String {
    if bytes < 1_000 { return "\(bytes) B" }
    let (size, unit) = bytes < 999_950 ? (1e3, "kB") : bytes < 999_950_000 ? (1e6, "MB") : (1e9, "GB")
    return "\(Format.tenths(Double(bytes) / size)) \(unit)"
}

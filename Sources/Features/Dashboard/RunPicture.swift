import FleetModel
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import WorkflowsCapability

/// The graph and the timeline on the page of a run.
struct RunPicture {
    /// A row of the timeline: one job with its steps, or the jobs of a folded node.
    private struct Entry {
        let jobs: [Int]
        /// The jobs whose bars are drawn.
        let lanes: [Int]
        let node: Int
        var depth = 0
    }

    private let run: String
    private let graph: RunGraph
    private let nodes: [[Int]]
    private let path: [Int: Int]
    private let jobs: [RunJob]
    private let now = Double(WallClock.milliseconds) / 1_000

    private static let (boxesMax, rowsMax, lanesMax, stepsMax, namedMax) = (100, 300, 40, 20, 3)

    init(_ details: RunDetails) {
        let graph = RunGraph(details.jobs)
        jobs = details.jobs
        (run, self.graph, nodes, path) = (details.summary.name, graph, graph.nodes(), graph.longestPath())
    }

    /// - Parameters:
    ///   - unfolded: a job whose node gets a row for each of its jobs.
    ///   - first: the first entry of this page of the timeline. Without it, the page begins with the unfolded node.
    func sections(unfolding unfolded: String, from first: Int?, _ store: FleetStore) async throws -> HTML {
        let open: Int? = nodes.firstIndex { $0.count > 1 && head(of: $0) == unfolded }
        let all = nodes.indices.flatMap { entries(of: $0, isUnfolded: $0 == open) }
        let asked = first ?? all.firstIndex { $0.node == open } ?? 0
        let start = asked < all.count ? asked : 0
        var size = 0
        let page: ArraySlice<Entry> = all[start...].prefix { (entry: Entry) -> Bool in
            var rows = 0
            for index in entry.lanes { rows += 1 + min(jobs[index].steps, Self.stepsMax) + jobs[index].errors / 2 }
            defer { size += entry.jobs.count > 1 ? rows / 4 : rows }
            return size < Self.rowsMax
        }
        let drawn = page.flatMap { $0.lanes }
        let spans = try await store.spans(of: drawn.map { jobs[$0].identity }, stepsMax: Self.stepsMax)
        let byJob = Dictionary(zip(drawn, spans)) { first, _ in first }
        let table = TimelineTable(page.flatMap { rows(of: $0, byJob, isUnfolded: $0.node == open) })
        let next = address("/run", ["name": run, "unfold": unfolded, "from": String(page.endIndex)])
        let more: HTML = "<footer><a class='button' rel='next' href='\(next)#spans'>Later jobs</a></footer>"
        let list: HTML = "<a href='\(address("/jobs", ["run": run]))'>All jobs</a>"
        return """
            \(graphSection(of: all, from: start, unfolding: unfolded))
            \(HTML.section("Timeline", aside: list, "\(table.html(title: "Job"))\(if: page.endIndex < all.count, more)"))
            """
    }

    // MARK: The graph

    /// A graph that does not fit on one page begins where the timeline begins: at the entry `start`.
    private func graphSection(of entries: [Entry], from start: Int, unfolding unfolded: String) -> HTML {
        let whole = picture(from: 0)
        let first = whole.count == nodes.count ? 0 : entries[start].node
        let shown = first == 0 ? whole : picture(from: first)
        let end = first + shown.count
        let next: String? = entries.firstIndex { $0.node == end }.map {
            address("/run", ["name": run, "unfold": unfolded, "from": String($0)])
        }
        let more: HTML? = next.map { "<footer><a class='button' href='\($0)'>Later boxes</a></footer>" }
        let part: HTML = "Boxes \(first + 1) to \(end) of \(nodes.count). "
        let zoom: HTML = """
            <span class='zoom'><button data-zoom='out' aria-label='Zoom out'>−</button><button data-zoom='in' aria-label='Zoom in'>+</button>\
            <button data-zoom='fit'>Fit</button><button data-zoom='full'>100 %</button></span>
            """
        return .section(
            "Graph",
            aside:
                "<span>\(if: shown.count < nodes.count, part)◆ and thick edges: the longest path. Dashed: a call.</span>\(zoom)",
            "\(shown.html)\(more ?? "")")
    }

    private func picture(from first: Int) -> GraphPicture {
        let shown = Array(nodes[first...].prefix(Self.boxesMax))
        var boxOfJob = [Int?](repeating: nil, count: jobs.count)
        let boxes = shown.enumerated().map { (box: Int, node: [Int]) -> GraphPicture.Box in
            var styles: [Int: String] = [:]
            for index in node {
                let style = jobs[index].isCalled ? "call" : ""
                for earlier in graph.earlier[index] {
                    if let source = boxOfJob[earlier], styles[source] == nil { styles[source] = style }
                }
                if let before = path[index], let source = boxOfJob[before] { styles[source] = "\(style) longest" }
            }
            for index in node { boxOfJob[index] = box }
            let sources = styles.sorted { $0.key < $1.key }.map { (box: $0.key, style: $0.value) }
            let notes = notes(on: node)
            return GraphPicture.Box(content: content(of: node, notes), lines: 3 + notes.count, sources: sources)
        }
        return GraphPicture(boxes)
    }

    private func content(of node: [Int], _ notes: [HTML]) -> HTML {
        let (job, worst) = (jobs[node[0]], states(of: node)[0])
        let isOnPath = node.contains { path[$0] != nil }
        let target = node.count > 1 ? unfolding(node) : address("/job", ["id": job.identity.description])
        return """
            <div class='box \(Tone(state: worst.state).rawValue)\(if: isOnPath, " longest")\(if: node.count > 1, " folded")'>\
            <a href='\(target)'\(if: node.count == 1, " title='\(PrintableText.escaped(head(of: node)))'")>\
            <b>\(if: isOnPath, "◆ ")\(name(of: node))</b><small>\(job.type, max: 100)</small>\
            <span>\(if: node.count > 1, "\(worst.count) ")\(worst.state)</span></a>\(for: notes, { $0 })</div>
            """
    }

    /// The lines in which a folded node names its discarded jobs and its slowest job.
    private func notes(on node: [Int]) -> [HTML] {
        if node.count == 1 { return [] }
        func link(_ index: Int, _ what: String, _ tone: Tone) -> HTML {
            """
            <a class='named \(tone.rawValue)' href='\(address("/job", ["id": head(of: [index])]))' \
            title='\(PrintableText.escaped(head(of: [index])))'><i>\(what)</i>\(name(of: [index]))</a>
            """
        }
        let failed = failed(in: node)
        var notes = failed.prefix(Self.namedMax).map { link($0, "✕", .bad) }
        if failed.count > Self.namedMax {
            notes.append("<a class='named note' href='\(unfolding(node))'>and \(failed.count - Self.namedMax) more</a>")
        }
        if let slowest = slowest(in: node) {
            notes.append(
                "<small>slowest, \(Format.time(duration(of: slowest)))\(if: jobs[slowest].finished == nil, " so far"):</small>"
            )
            notes.append(link(slowest, "", .note))
        }
        return notes
    }

    private func failed(in node: [Int]) -> [Int] {
        node.filter { ["discarded", "indeterminate"].contains(jobs[$0].state) }
    }

    private func slowest(in node: [Int]) -> Int? {
        node.filter { duration(of: $0) != nil }.max { duration(of: $0) ?? 0 < duration(of: $1) ?? 0 }
    }

    /// Seconds from its first claim until its end, or until now.
    private func duration(of index: Int) -> Double? {
        jobs[index].started.map { max(0, (jobs[index].finished ?? now) - $0) }
    }

    /// The keys of a run often begin with its name, which says nothing here. The key of a called job ends with the name of its step.
    private func name(of node: [Int]) -> HTML {
        if node.count > 1 { return isChain(node) ? "\(node.count) in a row" : "\(node.count) jobs" }
        let key = jobs[node[0]].identity.key
        if jobs[node[0]].isCalled, key.hasPrefix("call/"), let step = key.split(separator: "/").last {
            return "\(String(step), max: 120)"
        }
        return "\(key.hasPrefix(run + "/") && key != run + "/" ? String(key.dropFirst(run.count + 1)) : key, max: 120)"
    }

    private func isChain(_ node: [Int]) -> Bool { graph.earlier[node[1]] == [node[0]] }

    /// An address names a node by its first job.
    private func head(of node: [Int]) -> String { jobs[node[0]].identity.description }

    private func unfolding(_ node: [Int]) -> String {
        address("/run", ["name": run, "unfold": head(of: node)]) + "#spans"
    }

    /// The most urgent first.
    private func states(of node: [Int]) -> [(state: String, count: Int)] {
        let counts = Dictionary(node.map { (jobs[$0].state, 1) }, uniquingKeysWith: +)
        let urgent = ["discarded", "indeterminate", "blocked", "retrying", "running"]
        let order: [String] = urgent + counts.keys.filter { !urgent.contains($0) }.sorted()
        return order.compactMap { state in counts[state].map { (state: state, count: $0) } }
    }

    // MARK: The timeline

    /// Under a folded node, some jobs get a row of their own: those that stand out.
    private func entries(of number: Int, isUnfolded: Bool) -> [Entry] {
        let starts: [(time: Double, job: Int)] = nodes[number].map { (time: jobs[$0].started ?? .infinity, job: $0) }
        let node: [Int] = starts.sorted { $0.time < $1.time }.map { $0.job }
        let whole = Entry(jobs: node, lanes: lanes(of: node), node: number)
        if node.count == 1 { return [whole] }
        var named = node
        if !isUnfolded {
            let retried = node.filter {
                jobs[$0].errors > 0 && ["succeeded", "running", "retrying"].contains(jobs[$0].state)
            }
            let longest = isChain(nodes[number]) ? [] : node.filter { path[$0] != nil }
            let chosen = Set(
                [failed(in: node), retried, longest].flatMap { $0.prefix(Self.namedMax) }
                    + [slowest(in: node)].compactMap(\.self))
            named = node.filter { chosen.contains($0) }
        }
        return [whole] + named.map { Entry(jobs: [$0], lanes: [$0], node: number, depth: 1) }
    }

    /// Of very many jobs, we draw an even sample, with the first to start and the last to end.
    private func lanes(of all: [Int]) -> [Int] {
        if all.count <= Self.lanesMax { return all }
        let last = all.indices.max { (jobs[all[$0]].finished ?? 0) < (jobs[all[$1]].finished ?? 0) } ?? 0
        let sample = Set((0..<Self.lanesMax).map { $0 * (all.count - 1) / (Self.lanesMax - 1) } + [last])
        return sample.sorted().map { all[$0] }
    }

    private func rows(of entry: Entry, _ spans: [Int: [TimeSpan]], isUnfolded: Bool) -> [TimelineTable.Row] {
        let (job, node) = (jobs[entry.jobs[0]], nodes[entry.node])
        let bars = entry.lanes.map { spans[$0] ?? [] }
        let isOnPath = entry.jobs.contains { path[$0] != nil }
        if entry.jobs.count > 1 {
            let target = isUnfolded ? address("/run", ["name": run]) : unfolding(node)
            let title: HTML = """
                <a href='\(target)' aria-expanded='\(String(isUnfolded))'>\(name(of: node))</a> <small>\(job.type, max: 100)</small>
                """
            let badges: [HTML] = states(of: node).map {
                .badge("\(Format.count($0.count)) \($0.state)", Tone(state: $0.state))
            }
            return [
                TimelineTable.Row(name: title, state: "\(for: badges, { $0 })", lanes: bars, isOnLongestPath: isOnPath)
            ]
        }
        let title: HTML = """
            <a href='\(address("/job", ["id": job.identity.description]))'>\(name(of: entry.jobs))</a>\
            \(if: job.steps > Self.stepsMax, " <small>\(job.steps) steps</small>")
            """
        let steps = bars[0].filter { $0.step != nil }.map { step in
            TimelineTable.Row(
                name: "\(step.name ?? "", max: 120)", state: .state(step.state), lanes: [[step]], depth: entry.depth + 1
            )
        }
        let own = TimelineTable.Row(
            name: title, state: .state(job.state), lanes: bars, depth: entry.depth, isOnLongestPath: isOnPath)
        return [own] + steps
    }
}

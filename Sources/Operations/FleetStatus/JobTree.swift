import FleetModel
import FleetStore
import StepsCapability
import WorkflowsCapability

/// The jobs that a job waits for and the jobs that wait for it, as the lines of two trees. Its size is bounded: many jobs with
/// the same type and state share a line, and only some branches are followed.
package struct JobTree: Codable, Sendable {
    /// One job, or a number of jobs.
    package struct Line: Codable, Sendable {
        /// 0 for the direct neighbours of the tree's job.
        package let depth: Int
        /// `SUBSYSTEM/KEY`; nil for a group.
        package var job: String?
        package var count = 1
        package var type, state: String?
        /// `always` or `on failure`.
        var condition: String?
        /// What the tree leaves out here.
        var note: String?

        /// What follows the name and the state.
        package var details: String { [type, condition, note].compactMap { $0 }.joined(separator: ", ") }

        package var text: PrintableText {
            let words = [job ?? Format.jobs(count), state ?? "", details].filter { !$0.isEmpty }
            return "    \(String(repeating: "│ ", count: depth))├ \(words.joined(separator: "  "))"
        }
    }

    let job: String
    package let upstream, downstream: [Line]
    /// The children of its latest calls.
    let calls: [Line]

    package init(_ job: JobIdentity, _ store: FleetStore) async throws {
        self.job = job.description
        var (up, down) = (Walk(store: store, isUpstream: true), Walk(store: store, isUpstream: false))
        try await up.follow(job, depth: 0)
        try await down.follow(job, depth: 0)
        (upstream, downstream) = (up.lines, down.lines)
        let (children, total) = try await store.calls(of: job, atMost: 20)
        let earlier = total > children.count ? [Line(depth: 0, count: total - children.count, note: "not shown")] : []
        calls = earlier + children.map { Line(depth: 0, job: $0.job, type: $0.type, state: $0.state) }
    }

    /// The trees that are not empty, with their titles.
    package var parts: [(title: String, lines: [Line])] {
        [
            (title: "Runs after", lines: upstream), (title: "Runs before", lines: downstream),
            (title: "Calls", lines: calls),
        ].filter { !$0.lines.isEmpty }
    }

    package var text: PrintableText {
        var text: [PrintableText] = ["\(job)"]
        if parts.isEmpty { text.append("  It is not part of a workflow.") }
        for (title, lines) in parts {
            text.append("  \(title)")
            text += lines.map(\.text)
        }
        return text.joined(separator: "\n")
    }

    private struct Walk {
        let store: FleetStore
        let isUpstream: Bool
        var lines: [Line] = []
        var followed: Set<JobIdentity> = []

        /// Each followed job costs a query.
        static let (followedMax, linesMax, depthMax) = (40, 100, 12)

        mutating func follow(_ job: JobIdentity, depth: Int) async throws {
            followed.insert(job)
            let (groups, total) = try await store.related(to: job, upstream: isUpstream)
            var left = total
            for group in groups where lines.count < Self.linesMax {
                left -= group.count
                var line = Line(
                    depth: depth, type: group.type, state: group.state,
                    condition: group.onFailure ? "on failure" : group.always ? "always" : nil)
                var examples = group.examples
                if group.count > examples.count {
                    examples = Array(examples.prefix(2))
                    (line.count, line.note) = (group.count, "for example:")
                    lines.append(line)
                    line = Line(depth: depth + 1, state: group.state)
                }
                for example in examples {
                    line.job = example.description
                    lines.append(line)
                    if followed.contains(example) {
                        lines[lines.count - 1].note = "see above"
                    } else if followed.count >= Self.followedMax || line.depth >= Self.depthMax {
                        lines[lines.count - 1].note = "not followed further"
                    } else {
                        try await follow(example, depth: line.depth + 1)
                    }
                }
            }
            if left > 0 { lines.append(Line(depth: depth, count: left, note: "not shown")) }
        }
    }
}

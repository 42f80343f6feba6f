import FleetModel
import FleetStore
import WorkflowsCapability

/// The jobs of a run as one tree. Each job appears once, under the last job that it waits for, or that enqueued or called it.
///
/// Many jobs with the same type and state share a line, and what follows any of them comes under that line. So a fan-out does not
/// hide the jobs behind it.
package struct RunTree {
    package private(set) var lines: [JobTree.Line] = []
    private let jobs: [RunJob]
    /// By the index of a job.
    private var children: [[Int]]
    private var parents: [Int?]

    private static let (linesMax, depthMax, namedMax) = (100, 12, 5)

    /// - Parameter total: the number of jobs in the run, which can be more than `jobs`.
    package init(_ jobs: [RunJob], total: Int) {
        self.jobs = jobs
        let graph = RunGraph(jobs)
        // At the same depth, we prefer a job that has not succeeded, because that one holds up those after it.
        func rank(_ index: Int) -> (Int, Int, Int) {
            (graph.depths[index], jobs[index].state == "succeeded" ? 0 : 1, index)
        }
        parents = graph.earlier.map { earlier in earlier.max { rank($0) < rank($1) } }
        children = Array(repeating: [], count: jobs.count)
        for (index, parent) in parents.enumerated() {
            if let parent { children[parent].append(index) }
        }
        draw(jobs.indices.filter { parents[$0] == nil }, depth: 0)
        let left = total - lines.reduce(0) { $0 + $1.count }
        if left > 0 { lines.append(JobTree.Line(depth: 0, count: left, note: "not shown")) }
    }

    private mutating func draw(_ siblings: [Int], depth: Int) {
        let kinds = Dictionary(grouping: siblings.sorted()) { [jobs[$0].type, jobs[$0].state] + marks(of: $0) }
        let groups = kinds.values.flatMap { $0.count > Self.namedMax ? [$0] : $0.map { [$0] } }
        // A clean-up job runs last, also if it was stored first.
        func rank(_ group: [Int]) -> (Int, Int) { (jobs[group[0]].isCleanup ? 1 : 0, group[0]) }
        for group in groups.sorted(by: { rank($0) < rank($1) }) where lines.count < Self.linesMax {
            let job = jobs[group[0]]
            var notes = marks(of: group[0])
            if group.count > 1 {
                notes.append("such as \(job.identity)")
            } else if depth > Self.depthMax, let parent = parents[group[0]] {
                notes.append("after \(jobs[parent].identity)")
            }
            lines.append(
                JobTree.Line(
                    depth: min(depth, Self.depthMax), job: group.count == 1 ? job.identity.description : nil,
                    count: group.count, type: job.type, state: job.state,
                    note: notes.isEmpty ? nil : notes.joined(separator: ", ")))
            draw(group.flatMap { children[$0] }, depth: depth + 1)
        }
    }

    private func marks(of index: Int) -> [String] {
        let job = jobs[index]
        let isChild = parents[index].map { jobs[$0].identity == job.parent && !job.after.contains(jobs[$0].identity) }
        let relation = isChild == true ? [job.isCalled ? "called" : "enqueued"] : []
        return relation + (job.isCleanup ? ["clean-up"] : [])
    }
}

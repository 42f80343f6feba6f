import FleetModel
import FleetStore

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

    /// - Parameter total: the number of jobs in the run, of which `jobs` are the oldest.
    package init(_ jobs: [RunJob], total: Int) {
        self.jobs = jobs
        parents = Self.parents(of: jobs)
        children = Array(repeating: [], count: jobs.count)
        for (index, parent) in parents.enumerated() {
            if let parent { children[parent].append(index) }
        }
        draw(jobs.indices.filter { parents[$0] == nil }, depth: 0)
        let left = total - lines.reduce(0) { $0 + $1.count }
        if left > 0 { lines.append(JobTree.Line(depth: 0, count: left, note: "not shown")) }
    }

    /// Visits the jobs in topological order, so the last job that reaches another one is the deepest. Jobs in a cycle get no parent.
    private static func parents(of jobs: [RunJob]) -> [Int?] {
        let indices = Dictionary(jobs.indices.map { (jobs[$0].identity, $0) }) { first, _ in first }
        var followers: [[Int]] = Array(repeating: [], count: jobs.count)
        var open = Array(repeating: 0, count: jobs.count)
        for (index, job) in jobs.enumerated() {
            let earlier = Set((job.after + [job.parent].compactMap(\.self)).compactMap { indices[$0] })
            for other in earlier { followers[other].append(index) }
            open[index] = earlier.count
        }
        var parents: [Int?] = Array(repeating: nil, count: jobs.count)
        var level = jobs.indices.filter { open[$0] == 0 }
        while !level.isEmpty {
            var next: [Int] = []
            // Those that have not succeeded come last, so that a job appears under one that holds it up.
            let isDone = { (index: Int) in jobs[index].state == "succeeded" }
            for index in level.filter(isDone) + level.filter({ !isDone($0) }) {
                for follower in followers[index] {
                    open[follower] -= 1
                    guard open[follower] == 0 else { continue }
                    parents[follower] = index
                    next.append(follower)
                }
            }
            level = next
        }
        return parents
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
        let cut = job.hasMoreAfter ? ["waits for more than \(RunJob.afterMax) jobs"] : []
        return relation + cut + (job.isCleanup ? ["clean-up"] : [])
    }
}

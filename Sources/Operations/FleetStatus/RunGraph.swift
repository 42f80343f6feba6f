import FleetModel
import FleetStore
import WorkflowsCapability

/// The jobs of a run, with an edge to each job from those that it waits for, and from the one that enqueued or called it.
///
/// Jobs are named by their index in ``jobs``. Edges from jobs that are not among them are left out.
package struct RunGraph {
    package let jobs: [RunJob]
    /// For each job, where its edges come from.
    package private(set) var earlier: [[Int]]
    /// For each job, the most edges on a way that leads to it.
    private(set) var depths: [Int]
    private var later: [[Int]]
    /// All jobs, by depth.
    private var order: [Int] = []

    /// More jobs than this are folded into one node.
    private static let unfoldedMax = 10

    package init(_ jobs: [RunJob]) {
        self.jobs = jobs
        let indices = Dictionary(jobs.indices.map { (jobs[$0].identity, $0) }) { first, _ in first }
        earlier = jobs.map { (job: RunJob) -> [Int] in
            let after = job.after.compactMap { indices[$0] }
            // If a job waits for one that has the same parent, an edge from that parent would add nothing.
            guard let parent = job.parent.flatMap({ indices[$0] }),
                !after.contains(where: { $0 == parent || jobs[$0].parent == job.parent })
            else { return after }
            return after + [parent]
        }
        depths = Array(repeating: 0, count: jobs.count)
        later = Array(repeating: [], count: jobs.count)
        for index in jobs.indices {
            for source in earlier[index] { later[source].append(index) }
        }
        var open = earlier.map(\.count)
        var level = jobs.indices.filter { open[$0] == 0 }
        while !level.isEmpty {
            order += level
            var next: [Int] = []
            for index in level {
                for follower in later[index] {
                    open[follower] -= 1
                    depths[follower] = depths[index] + 1
                    if open[follower] == 0 { next.append(follower) }
                }
            }
            level = next.sorted()
        }
        // The jobs that are left are in a cycle, or behind one. We show them without their edges.
        for index in jobs.indices where open[index] > 0 {
            (earlier[index], depths[index]) = ([], 0)
            order.append(index)
        }
    }

    /// The jobs that share a box and a row. Each node comes after those that its edges come from.
    ///
    /// Many jobs of one type share a node if they have the same depth (a fan-out), or if each only follows the one before (a chain).
    package func nodes() -> [[Int]] {
        struct Layer: Hashable {
            let depth: Int
            let type: String
        }
        var heads = Array(jobs.indices)
        var isInFanOut = Array(repeating: false, count: jobs.count)
        for peers in Dictionary(grouping: order, by: { Layer(depth: depths[$0], type: jobs[$0].type) }).values {
            guard peers.count > Self.unfoldedMax else { continue }
            for index in peers { (heads[index], isInFanOut[index]) = (peers[0], true) }
        }
        for index in order where !isInFanOut[index] && earlier[index].count == 1 {
            let source = earlier[index][0]
            if !isInFanOut[source], later[source].count == 1, jobs[source].type == jobs[index].type {
                heads[index] = heads[source]
            }
        }
        let members = Dictionary(grouping: order) { heads[$0] }
        return order.compactMap { (index: Int) -> [Int]? in
            guard let peers = members[heads[index]], peers.count > Self.unfoldedMax else { return [index] }
            return peers[0] == index ? peers : nil
        }
    }

    /// The jobs that have decided how long the run takes, each with the job before it. The first one has itself.
    ///
    /// A job was held up by the earlier job that ended last, and by the children that it had to wait for.
    package func longestPath() -> [Int: Int] {
        var (previous, starts) = (Array(jobs.indices), jobs.map(\.created))
        // A job that still runs ends after all that have ended.
        let now = (jobs.map { $0.finished ?? $0.started ?? 0 }.max() ?? 0) + 1
        var ends = jobs.map { (job: RunJob) -> Double in job.finished ?? (job.started == nil ? 0 : now) }
        for index in order {
            guard let last = earlier[index].max(by: { ends[$0] < ends[$1] }) else { continue }
            (previous[index], starts[index]) = (last, min(starts[index], starts[last]))
            if ends[index] == 0 { ends[index] = ends[last] }
        }
        let started = order.filter { jobs[$0].started != nil }
        var open = [started.max { ends[$0] - starts[$0] < ends[$1] - starts[$1] }].compactMap(\.self)
        var path: [Int: Int] = [:]
        while let index = open.popLast() {
            guard path.updateValue(previous[index], forKey: index) == nil else { continue }
            open.append(previous[index])
            // Of calls that ran side by side, only the last one to end has held up the caller.
            var limit = Double.infinity
            let children = later[index].filter { jobs[$0].isCalled && previous[$0] == index }
            for child in children.sorted(by: { ends[$0] > ends[$1] }) where ends[child] <= limit {
                open.append(child)
                limit = jobs[child].created
            }
        }
        return path
    }
}

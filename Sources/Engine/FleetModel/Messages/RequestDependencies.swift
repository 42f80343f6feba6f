/// Which jobs of one request wait for which. If a job is refused, the jobs that wait for it must be refused too. Otherwise they
/// would run after another job with its key, or wait for a job that never comes.
///
/// A *line* is the position of a job in the request.
package struct RequestDependencies {
    /// A job that is refused because of its upstream job.
    package struct Refusal {
        package let line: Int
        package let message: String
    }

    /// Nil for invalid jobs, and for schedules: no job can wait for one.
    private let jobs: [JobIdentity?]
    /// The lines that wait for each job, by its key and then its subsystem.
    private var waiting: [ExactText: [String: [Int]]] = [:]
    private var refused: Set<Int> = []
    /// The jobs that cannot be published directly.
    private let stored: Set<JobIdentity>

    /// - Parameter documents: nil for a job that is invalid.
    package init(_ documents: [JobDocument?]) {
        jobs = documents.map { $0?.cron == nil ? $0?.job.identity : nil }
        var stored = Set(zip(documents, jobs).compactMap { $0?.isDirect == false ? $1 : nil })
        // Only the ledger knows which headers can differ between repeats of a type.
        if documents.contains(where: { $0?.job.headers.isEmpty == false }) {
            var headers: [JobIdentity: [String: String]] = [:]
            for case (let document?, let job?) in zip(documents, jobs) {
                let earlier = headers.updateValue(document.job.headers, forKey: job)
                if let earlier, earlier != document.job.headers { stored.insert(job) }
            }
        }
        self.stored = stored
        for (line, document) in documents.enumerated() {
            for upstream in document?.after ?? [] {
                guard let job = JobIdentity(upstream.job) else { continue }
                waiting[ExactText(job.key), default: [:]][job.subsystem, default: []].append(line)
            }
        }
    }

    /// Whether the job in this line must go to the ledger because of another job of the request: one that waits for it and is not
    /// refused, or one with the same key that goes there. The ledger then keeps the first of the two.
    package func needsLedger(_ line: Int) -> Bool {
        dependents(of: line).contains { !refused.contains($0) } || jobs[line].map(stored.contains) == true
    }

    private func dependents(of line: Int) -> [Int] {
        jobs[line].flatMap { waiting[ExactText($0.key)]?[$0.subsystem] } ?? []
    }

    /// Refuses the jobs that wait for the job in this line, directly or through others.
    ///
    /// - Returns: those that were not refused before.
    package mutating func refuseDependents(of line: Int) -> [Refusal] {
        jobs[line].map { refuseDependents(of: $0) } ?? []
    }

    /// The same for a job that could not be read. Without a subsystem, its key alone counts.
    package mutating func refuseDependents(of invalid: InvalidJobDocument) -> [Refusal] {
        guard let key = invalid.key else { return [] }
        let subsystems = invalid.subsystem.map { [$0] } ?? waiting[ExactText(key)]?.keys.sorted() ?? []
        return subsystems.flatMap { refuseDependents(of: JobIdentity(subsystem: $0, key: key)) }
    }

    package mutating func refuseDependents(of job: JobIdentity) -> [Refusal] {
        var refusals: [Refusal] = []
        var open = [job]
        while let upstream = open.popLast() {
            let lines = waiting[ExactText(upstream.key)]?.removeValue(forKey: upstream.subsystem) ?? []
            for line in lines where refused.insert(line).inserted {
                refusals.append(
                    Refusal(
                        line: line,
                        message: "it waits for \(upstream), which was refused in the same request; send both again"))
                if let job = jobs[line] { open.append(job) }
            }
        }
        return refusals
    }

    /// The lines, each after all lines that it waits for. It leaves out cycles, and the lines that wait for one.
    package var upstreamFirst: [Int] {
        var unmet = [Int](repeating: 0, count: jobs.count)
        for line in jobs.indices { for dependent in dependents(of: line) { unmet[dependent] += 1 } }
        var order = jobs.indices.filter { unmet[$0] == 0 }
        var next = 0
        while next < order.count {
            for dependent in dependents(of: order[next]) {
                unmet[dependent] -= 1
                if unmet[dependent] == 0 { order.append(dependent) }
            }
            next += 1
        }
        return order
    }
}

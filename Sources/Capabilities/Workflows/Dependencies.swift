import FleetModel
import FleetStore
import PostgresClient

/// A row of `gaia.dependency`: a job waits for an upstream job.
package struct Dependency: Sendable {
    let job, upstream: JobIdentity
}

/// What the leader did with a page of dependencies.
package struct DependencyReview: Sendable {
    /// Where the next page begins. Nil after the last page.
    package let last: Dependency?
    package let hasChanged: Bool
}

/// Jobs with the same type and state that one job waits for, or that wait for it.
package struct RelatedJobs: Sendable {
    /// Nil if the ledger does not have them.
    package let type: String?
    /// A ``JobState``, `waiting` (for other jobs), `blocked`, `dead-lettered` or `absent`.
    package let state: String
    package let always: Bool
    /// Then ``always`` is true too.
    package let onFailure: Bool
    package let count: Int
    package let examples: [JobIdentity]
}

extension FleetStore {
    /// Compares a page of open dependencies with the ledger, and releases, blocks or cancels their jobs. Each statement stands
    /// alone: if the leader dies between them, the next one comes to the same verdicts.
    package func reviewDependencies(
        after previous: Dependency?, atMost limit: Int, term: Int64
    ) async throws -> DependencyReview {
        let start = JobIdentity(subsystem: "", key: "")
        let (job, upstream) = (previous?.job ?? start, previous?.upstream ?? start)
        let page = SQL.dependencyReview(
            limit: limit, subsystem: job.subsystem, key: job.key, upstreamSubsystem: upstream.subsystem,
            upstreamKey: upstream.key)
        var last: Dependency?
        var (changed, unchecked): ([Dependency], [Dependency]) = ([], [])
        for row in try await pool.execute(page) {
            let dependency = Dependency(
                job: JobIdentity(subsystem: row.subsystem, key: row.key),
                upstream: JobIdentity(subsystem: row.upstreamSubsystem, key: row.upstreamKey))
            if row.isLast { last = dependency }
            if row.verdict == "unchecked" {
                unchecked.append(dependency)
            } else if row.verdict != nil {
                changed.append(dependency)
            }
        }
        var jobs: Int64 = 0
        if !changed.isEmpty {
            jobs = try await pool.execute(
                SQL.dependencySettle(
                    subsystems: changed.map(\.job.subsystem), keys: changed.map(\.job.key),
                    upstreamSubsystems: changed.map(\.upstream.subsystem), upstreamKeys: changed.map(\.upstream.key),
                    term: term))
        }
        if !unchecked.isEmpty {
            try await pool.execute(
                SQL.dependencyCycles(
                    subsystems: unchecked.map(\.job.subsystem), keys: unchecked.map(\.job.key),
                    upstreamSubsystems: unchecked.map(\.upstream.subsystem),
                    upstreamKeys: unchecked.map(\.upstream.key), term: term))
        }
        return DependencyReview(last: last, hasChanged: jobs > 0)
    }

    /// The jobs that a job waits for, or those that wait for it. Groups that need an operator come first.
    ///
    /// - Returns: at most 20 groups with at most 5 examples each, and the number of jobs in all groups.
    package func related(to job: JobIdentity, upstream: Bool) async throws -> (groups: [RelatedJobs], total: Int) {
        let rows = try await pool.execute(
            SQL.relatedJobs(isUpstream: upstream, subsystem: job.subsystem, key: job.key, examplesMax: 5, limit: 20))
        let groups = rows.map { row in
            RelatedJobs(
                type: row.type, state: row.state, always: row.always, onFailure: row.onFailure, count: Int(row.jobs),
                examples: row.examples.map { JobIdentity(subsystem: row.subsystem, key: $0) }.sorted())
        }
        return (groups, Int(rows.first?.total ?? 0))
    }

    /// Follows the dependencies that block a job, or else those that keep it waiting, as far up as they go.
    ///
    /// - Returns: the last job on that way, and the job that waits for it.
    package func holdingUpstream(
        of job: JobIdentity, isBlocking: Bool
    ) async throws -> (cause: JobIdentity, next: JobIdentity)? {
        try await pool.execute(SQL.holdingUpstream(subsystem: job.subsystem, key: job.key, isBlocking: isBlocking)).map
        {
            (
                JobIdentity(subsystem: $0.subsystem, key: $0.key),
                JobIdentity(subsystem: $0.nextSubsystem, key: $0.nextKey)
            )
        }
    }

    /// The number of jobs that wait for one of these jobs to succeed.
    package func countDependents(of jobs: [JobIdentity]) async throws -> Int {
        Int(try await pool.execute(SQL.countDependents(jobs: jobs.map(\.description))))
    }
}

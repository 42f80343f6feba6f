import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import HTTPTypes
import StoredFormats

/// A page of the jobs that match a filter, the newest first.
package struct ListJobs: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let jobs: [Summary]
        /// The matches on all pages.
        package let total: Int
        package let totalIsExact: Bool
        /// See ``JobMatches``.
        package let next, searchedTo: String?
        /// See ``JobFilter/contentNotice``.
        package let notice: String?
    }

    /// Some members of ``JobRecord/document``.
    package struct Summary: Codable, Sendable {
        package let subsystem, key, type, state: String
        package let wait, subject: String?
        package let attempt: Int
        package let createdAt: String
    }

    package static let endpoint = Endpoint(
        .get, "/v1/jobs", needs: .scoped("read", "view"), .jobs,
        "List the jobs in the ledger. The newest come first. A page can be short or empty although more follow. Without the grant `view`, you find only the jobs that you can read. Jobs that are still only in a queue are not found.",
        members: [
            "key": .text("The key. With a final `*`, all keys that start so."), "type": .text("A type or a subsystem."),
            "subject": .text("The subject. With a final `*`, all subjects that start so."),
            "run": .text("The whole name of a run."),
            "state": .choice(JobState.allCases.map(\.rawValue) + JSONSchema.waits, "The state."),
            "exact": .boolean("Whether a final `*` is part of the key or subject."),
            "cause": .string(
                "A group of discarded jobs, from `GET /v1/failures`.", pattern: "^((d-)?[0-9a-f]{12}(-[0-9a-f]{8})?)?$"),
            "worker": .text("The name of the worker that has claimed the job last."),
            "error": .text(
                "A text in the code or the message of an error. Case does not matter. Messages need the grant `read`."),
            "payload": .text(
                "A text in the payload. Case does not matter. This finds only jobs for which you have the grant `read`."
            ),
            "from": .string("Jobs created from then on: an RFC 3339 time, or an age such as `2h`."),
            "until": .string("Jobs created before then."),
            "limit": .integer("The most jobs on a page.", in: 1...1_000, default: 50),
            "after": .text("The `next` of the previous page."),
        ],
        notes: [
            "total": "The matches on all pages.", "total_is_exact": "If false, there are at least `total` matches.",
            "searched_to": .time("The time ran out before the page was full. Older jobs were not searched yet."),
            "jobs": .array(of: .jobSummary), "next": "Absent on the last page.",
            "notice": "Set if `error` or `payload` could not be searched in all jobs.",
        ])
    package static let jobsMax = 1_000
    private var fields: [String: String]

    /// - Parameter filter: ``JobFilter/fields``.
    package init(_ filter: [String: String], after: String? = nil, limit: Int = 50) {
        fields = filter
        (fields["after"], fields["limit"]) = (after, String(limit))
    }

    package init(from decoder: any Decoder) throws { fields = try [String: String](from: decoder) }
    package func encode(to encoder: any Encoder) throws { try fields.encode(to: encoder) }

    package func run(in context: OperationContext) async throws -> Answer {
        guard let limit = Int(fields["limit"] ?? "50"), (1...Self.jobsMax).contains(limit) else {
            throw Problem.badRequest("'limit' must be a number from 1 to \(Self.jobsMax)")
        }
        let filter = try context.filter(fields)
        let (page, total) = try await context.paging(after: fields["after"]) {
            try await context.store.search(filter, after: fields["after"], atMost: limit)
        }
        let jobs = page.jobs.map { job in
            let waits = JobState(rawValue: job.state) == nil
            return Summary(
                subsystem: job.identity.subsystem, key: job.identity.key, type: job.type,
                state: waits ? JobState.scheduled.rawValue : job.state, wait: waits ? job.state : nil,
                subject: job.subject, attempt: job.attempt, createdAt: job.createdAt)
        }
        return Answer(
            jobs: jobs, total: total.jobs, totalIsExact: total.isExact, next: page.next, searchedTo: page.searchedTo,
            notice: filter.contentNotice)
    }
}

extension OperationContext {
    /// Runs a search with a cursor that the caller has sent.
    package func paging<Page>(after cursor: String?, _ search: () async throws -> Page) async throws -> Page {
        do { try StoredFormat.check(cursor: cursor ?? "") } catch { throw Problem.badRequest("'after' \(error)") }
        do { return try await search() } catch is InvalidCursor {
            throw Problem.badRequest("'after' must be the 'next' of the same search")
        }
    }
}

extension JSONSchema {
    static let jobSummary = JSONSchema.of(
        ListJobs.Summary.self, ["state": .jobState, "wait": .choice(JSONSchema.waits)]
    )
    .described("Some members of a job's record.").named("Summary")
}

import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes

/// A page of the jobs that match a filter, the newest first.
package struct ListJobs: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let jobs: [Summary]
        /// The matches on all pages.
        package let total: Int
        package let isTotalExact: Bool
        /// See ``JobMatches``.
        package let next, searchedTo: String?

        enum CodingKeys: String, CodingKey {
            case jobs, total, next
            case isTotalExact = "total_is_exact"
            case searchedTo = "searched_to"
        }
    }

    /// Some members of ``JobRecord/document``.
    package struct Summary: Codable, Sendable {
        package let subsystem, key, type, state: String
        package let wait, subject: String?
        package let attempt: Int
        package let createdAt: String

        enum CodingKeys: String, CodingKey {
            case subsystem, key, type, state, wait, subject, attempt
            case createdAt = "created_at"
        }
    }

    package static let endpoint = Endpoint(
        .get, "/v1/jobs", needs: .scoped("read", "view"), members: JobFilter.fieldNames + ["after", "limit"])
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
        let (page, total) = try await context.search(context.filter(fields), after: fields["after"], atMost: limit)
        let jobs = page.jobs.map { job in
            let waits = JobState(rawValue: job.state) == nil
            return Summary(
                subsystem: job.identity.subsystem, key: job.identity.key, type: job.type,
                state: waits ? JobState.scheduled.rawValue : job.state, wait: waits ? job.state : nil,
                subject: job.subject, attempt: job.attempt, createdAt: job.createdAt)
        }
        return Answer(
            jobs: jobs, total: total.jobs, isTotalExact: total.isExact, next: page.next, searchedTo: page.searchedTo)
    }
}

extension OperationContext {
    package func search(_ filter: JobFilter, after cursor: String?, atMost limit: Int = 50) async throws -> (
        page: JobMatches, total: JobCount
    ) {
        do { return try await store.search(filter, after: cursor, atMost: limit) } catch is InvalidCursor {
            throw Problem.badRequest("'after' must be the 'next' of the same search")
        }
    }
}

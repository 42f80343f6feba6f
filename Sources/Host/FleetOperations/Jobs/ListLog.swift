import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import HTTPTypes

/// One page of the log of a job.
package struct ListLog: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let lines: [StoredLogLine]
        /// The value of `after` for the lines that follow, now or later.
        package let next: Int
        /// Whether further lines are stored already.
        package let more: Bool
        /// Whether the job has ended. Then it logs nothing more, unless an operator runs it again.
        package let ended: Bool
    }

    package static let endpoint = Endpoint(
        .get, "/v1/jobs/{subsystem}/{key}/logs", needs: .scoped("read", "view"), .control,
        "Read what the attempts of a job have logged. It needs the grant that reads the job's payload. A page has at most 500 lines. To follow a job, ask again with `after` until `ended` is true and `more` is false.",
        members: ["after": .integer("The `next` of the last answer.", in: 0...(1 << 53) - 1)],
        notes: [
            "lines.number": "Counts the lines of all attempts.",
            "lines.left_out": "How many lines before this one were not kept.",
            "lines.token": "The fencing token of the claim that has logged it.", "lines.at": .time(),
            "lines.level": .cases(of: JobLogLine.Level.self), "more": "Further lines are stored already.",
            "ended": "The job has ended.",
        ], statuses: [410: "`details_removed`: retention has removed them."], errors: [404])
    private static let linesMax = 500
    let subsystem, key: String
    package var after: Int?

    package init(_ job: JobIdentity) { (subsystem, key) = (job.subsystem, job.key) }

    package func check(in context: OperationContext) throws {
        if !context.has(.view) { try context.require("read", within: subsystem) }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        guard after ?? 0 >= 0 else { throw Problem.badRequest("'after' must be the 'next' of the last answer") }
        // The job first: if it has ended, its last lines are stored.
        let record = try await context.existingJob(subsystem, key)
        try context.require(.masked, of: record)
        try record.requireDetails()
        let found = try await context.store.log(of: record, after: after ?? 0, first: Self.linesMax + 1)
        let lines = Array(found.prefix(Self.linesMax))
        return Answer(
            lines: lines, next: lines.last?.number ?? after ?? 0, more: found.count > lines.count,
            ended: JobState(rawValue: record.state)?.isFinal == true)
    }
}

import FleetHost
import FleetModel
import FleetOperator
import FleetStore
import FleetWeb
import FoundationEssentials
import HTTPTypes
import Hummingbird

/// Moves a waiting job to another time.
package struct RescheduleJob: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let subsystem, key, notBefore: String
    }

    package static let endpoint = Endpoint(
        .post, "/v1/jobs/{subsystem}/{key}/reschedule", needs: .scoped("cancel"), .jobs,
        "Move a delayed job to another time. Give either `at` or `delay_ms`. A job that waits for other jobs still waits for them. This is like cancelling the job and sending it again, so it also needs the grant `enqueue:`. To move the next attempt of a job that has started, you need `operate` too. If the job is due, runs, waits in a step or has ended, the answer is 409.",
        id: "reschedule",
        members: [
            "at": .string(
                "When the job is due, at most ten years from now. A time in the past means now.", format: "date-time"),
            "delay_ms": .integer("How long from now the job waits.", in: 0...Int(JobDocument.delayMax.milliseconds)),
        ], notes: ["not_before": "When the job is due, as ISO 8601 in UTC."], errors: [404, 409])
    let subsystem, key: String
    let at: String?
    let delayMs: Int64?

    /// - Parameter time: as RFC 3339. Give either this or `delay`.
    package init(_ job: JobIdentity, to time: String?, after delay: Duration?) {
        (subsystem, key, at, delayMs) = (job.subsystem, job.key, time, delay?.milliseconds)
    }

    package var change: Change { Change("reschedule", on: "\(subsystem)/\(key)") }
    package var changedJob: JobIdentity? { JobIdentity(subsystem: subsystem, key: key) }

    package func check(in context: OperationContext) async throws {
        try context.require("cancel", within: subsystem)
        guard let record = try await context.job(subsystem, key).record else { throw absent }
        try context.require(Grant("cancel", record.type))
        try context.require(Grant("enqueue", record.type))
        // A server or a limit can have asked for the pause before the next attempt, so the job's sender must not shorten it.
        if record.claimedAt != nil || context.settings.features.isInternal(record.type) {
            try context.require(.operate)
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let (time, delay) = try target()
        let job = try await context.job(subsystem, key).identity
        let due = try await explainingRefusal(ofStep: nil) {
            try await context.store.reschedule(job, to: time, after: delay)
        }
        guard let due else { throw absent }
        return Answer(subsystem: job.subsystem, key: job.key, notBefore: due)
    }

    package func outcome(of answer: Answer) -> String? { "The job was moved to \(answer.notBefore)." }

    private var absent: Problem {
        Problem(
            .notFound,
            "no waiting job has this key; a job that was sent without a delay is in its queue, and cannot be moved")
    }

    /// The time is in milliseconds since 1970.
    private func target() throws -> (time: Int64?, delay: Duration) {
        func invalid(_ reason: String) -> Problem {
            Problem(.unprocessableContent, "the new time is not valid: \(reason)")
        }
        let longest = JobDocument.delayMax.milliseconds
        guard (at == nil) != (delayMs == nil) else { throw invalid("give either 'at' or 'delay_ms'") }
        if let delayMs {
            guard (0...longest).contains(delayMs) else { throw invalid("the delay must be from zero to ten years") }
            return (nil, .milliseconds(delayMs))
        }
        guard let date = at.flatMap({ RFC3339.date($0) }) else {
            throw invalid("it must have a date and a zone, as in 2027-01-31T08:00:00Z")
        }
        let time = Int64(max(0, date.timeIntervalSince1970 * 1_000).rounded())
        guard time <= WallClock.milliseconds + longest else { throw invalid("it must be at most ten years from now") }
        return (time, .zero)
    }
}

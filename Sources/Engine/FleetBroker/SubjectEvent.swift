import AMQPClient
import FleetModel

/// An event in `gaia.events` for the person that a job is for. Use it to show people the state of their jobs, or to find jobs
/// that make them wait. It is published only if the job has a subject. It names only the job, whose subject can be erased.
package struct SubjectEvent: Sendable {
    package enum Kind: String, Sendable, CaseIterable {
        /// The job succeeded.
        case done
        /// An attempt failed and the job will be retried, so it takes longer than usual.
        case retried
        /// The job failed for good, or an operator must decide about it.
        case failed
        /// The job has ended, but took longer than people like to wait.
        case slow

        /// The events for a settlement.
        ///
        /// - Parameter slow: whether the job took too long. This is reported once, when the job ends.
        package static func kinds(of settlement: Settlement, slow: Bool) -> [Kind] {
            switch settlement {
            case .succeed: slow ? [.done, .slow] : [.done]
            case .discard, .markIndeterminate: slow ? [.failed, .slow] : [.failed]
            case .retry: [.retried]
            // Cancelled on request; postponed without an error; or continued by another worker.
            case .cancel, .snooze, .suspend, .handBack, .awaitLimit: []
            }
        }
    }

    let kind: Kind
    let job: Job
    let attempt: Int
    /// The time since the job's first claim or since it was due. Nil if the job ended without running.
    var took: Duration?

    /// - Parameter result: the stored result that the event comes from, if it does. Without one, each call makes a new event.
    package func message(of result: JobResult? = nil) -> AMQPMessage {
        let type = "subject.\(kind.rawValue)"
        let body = CloudEvent.document(
            id: result.map { "\($0.id)/\(type)" }, source: job.type.subsystem, type: type, subject: job.key,
            time: result?.finishedAt
        ) { json in
            json.member("type", job.type.name)
            json.member("key", job.key)
            json.member("attempt", attempt)
            if let took { json.member("took_ms", took.milliseconds) }
        }
        return .event(type, body, correlationID: job.correlationID ?? job.key)
    }
}

/// The result for one job of an enqueue request.
package struct EnqueueResult: Sendable, Equatable {
    package enum Status: String, Sendable, CaseIterable {
        /// The job can run now. The broker has confirmed it, or the ledger has it.
        case queued
        /// The delayed or waiting job, or the schedule, is in the ledger.
        case scheduled
        /// The same job was enqueued before, or the same schedule exists.
        case duplicate
        /// The key belongs to another job.
        case conflict
        /// The job cannot run, for example because the fleet does not know its type.
        case invalid
        /// The job was not enqueued. Send the request again later.
        case failed
        /// The connection was lost before the broker confirmed, so the job may be enqueued or not. Send the request again; the
        /// key makes that harmless.
        case unknown
    }

    package let key: String
    package let type: String
    package var status: Status
    /// The reason, if the status alone does not say it.
    package var message: String?
    /// For a duplicate: the state of the job that has the key, if the ledger has that job.
    package var jobState: JobState?
    /// The next tick of a schedule, as ISO 8601 in UTC.
    package var nextAt: String?
    /// Replaces `invalid_job` as its ``code``.
    package var ownCode: String?

    package init(key: String, type: String, status: Status, message: String? = nil) {
        (self.key, self.type, self.status, self.message) = (key, type, status, message)
    }

    package init(_ job: Job, _ status: Status, _ message: String? = nil) {
        self.init(key: job.key, type: job.type.name, status: status, message: message)
    }

    /// Reads what the fleet has answered for a job.
    package init(_ job: Job, answer: RawJSON) {
        self.init(job, Status(rawValue: answer["status"]?.string ?? "") ?? .unknown, answer["message"]?.string)
        jobState = JobState(rawValue: answer["job_state"]?.string ?? "")
    }

    /// The answer for a job that could not be read. It has the job's key if that is valid.
    package init(_ error: InvalidJobDocument) {
        let key = error.key.flatMap { Job.flaw(inKey: $0) == nil ? $0 : nil }
        self.init(key: key ?? "", type: "", status: .invalid, message: error.description)
    }

    /// Why the job was refused, for programs. Nil if it was not.
    package var code: String? {
        switch status {
        case .queued, .scheduled, .duplicate: nil
        case .conflict: "key_conflict"
        case .invalid: ownCode ?? "invalid_job"
        case .failed: "not_enqueued"
        case .unknown: "not_confirmed"
        }
    }

    /// Whether the job is stored in the broker or the ledger.
    package var isSafe: Bool { code == nil }
    /// Whether sending the job again would not help.
    package var isFinal: Bool { status == .conflict || status == .invalid }

    /// JSON text of one object, the same over AMQP, over HTTP and from commands.
    package var document: String {
        JSONWriter.object { json in
            json.member("key", key)
            json.member("type", type)
            json.member("status", status.rawValue)
            if let code { json.member("code", code) }
            if let message { json.member("message", message) }
            if let jobState, status == .duplicate { json.member("job_state", jobState.rawValue) }
            if let nextAt { json.member("next_at", nextAt) }
        }.text
    }
}

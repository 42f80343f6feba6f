/// What a dead letter says about its job. The ledger keeps this, so that the job counts in its run, and a filter finds it.
package struct DeadJob: Sendable {
    package let identity: JobIdentity
    package let type, run, subject: String?
    /// Why the message was dead-lettered.
    package let reason: String?
    /// When it was published, in milliseconds since 1970.
    package let sentAt: Int64?

    package init(
        _ identity: JobIdentity, type: String? = nil, run: String? = nil, subject: String? = nil, reason: String? = nil,
        sentAt: Int64? = nil
    ) {
        (self.identity, self.type, self.run) = (identity, type, run)
        (self.subject, self.reason, self.sentAt) = (subject, reason, sentAt)
    }
}

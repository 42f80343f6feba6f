import FleetModel
import PostgresClient

// What a worker knows of the backlog. Its decisions need these values, but only the capability sends statements.

/// A row of `gaia.backlog` that a worker has picked. It takes the place of a delivery tag.
package struct BacklogDelivery: Sendable, Hashable {
    package let identity: JobIdentity
    package let takenAt: PostgresTimestamp

    package init(_ identity: JobIdentity, takenAt: PostgresTimestamp) {
        (self.identity, self.takenAt) = (identity, takenAt)
    }
}

/// A request for the next jobs of a subsystem. If it is repeated with the same id, it gets the same jobs.
package struct Pick: Sendable, Equatable {
    package let subsystem: String
    /// Nil for all.
    package let types: [String]?
    package let owner: WorkerEpoch
    /// Not empty, and unique among the worker's requests.
    package let id: String
    package let wanted: Int
    /// The roots that the worker does not have. It gets no job that is known to need one of them.
    package var lacks: [String] = []

    package init(subsystem: String, types: [String]?, owner: WorkerEpoch, id: String, wanted: Int) {
        (self.subsystem, self.types, self.owner, self.id) = (subsystem, types, owner, id)
        self.wanted = wanted
    }
}

/// A job that a worker has picked, and not claimed yet.
package struct TakenJob: Sendable {
    package let delivery: BacklogDelivery
    /// With the stored text of its payload. The options that only the ledger applies are left out.
    package let job: Job
    /// Whether no worker has claimed it before.
    package var isNew = true
    /// The time since it entered the backlog, or since an operator retried it.
    package var age = Duration.zero
    /// Whether a worker that had picked it before was lost.
    package var wasAbandoned = false

    package init(
        delivery: BacklogDelivery, job: Job, isNew: Bool = true, age: Duration = .zero, wasAbandoned: Bool = false
    ) {
        (self.delivery, self.job, self.isNew, self.age, self.wasAbandoned) = (delivery, job, isNew, age, wasAbandoned)
    }
}

/// What a worker must know about the backlog of a subsystem.
package struct BacklogState: Sendable, Equatable {
    /// Whether all jobs of the subsystem go through the backlog.
    package let isUsed: Bool
    /// How long until a pick can find something. Nil if only a notification can change that.
    package let wait: Duration?

    package init(isUsed: Bool, wait: Duration?) { (self.isUsed, self.wait) = (isUsed, wait) }
}

extension FleetStore {
    /// Notified with the name of a subsystem when a pick can find more.
    package static let backlogChannel = "gaia_backlog"
}

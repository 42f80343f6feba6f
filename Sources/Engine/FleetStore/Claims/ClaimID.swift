import FleetModel

/// Names one claim of a job.
package struct ClaimID: Sendable, Hashable {
    package let identity: JobIdentity
    package let token: Int64

    package init(_ identity: JobIdentity, token: Int64) { (self.identity, self.token) = (identity, token) }

    package init(subsystem: String, key: String, token: Int64) {
        self.init(JobIdentity(subsystem: subsystem, key: key), token: token)
    }
}

/// Statements take a batch as one array per column.
extension [ClaimID] {
    package var subsystems: [String] { map(\.identity.subsystem) }
    package var keys: [String] { map(\.identity.key) }
    package var tokens: [Int64] { map(\.token) }
}

extension [JobIdentity] {
    package var subsystems: [String] { map(\.subsystem) }
    package var keys: [String] { map(\.key) }
}

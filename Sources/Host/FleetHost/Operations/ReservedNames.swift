import Digests
import FleetModel
import FleetWeb
import HTTPTypes

// Keys, groups and runs that the fleet derives begin with a reserved prefix, so that no client can take them first:
//
//   u-HASH-   the names of one principal, such as a user
//   cron/     the jobs and runs of schedules: see schedules.functions.sql
//   call/     the children of calls that give no key: see gaia.start_child
//
// The other keys that the fleet makes are random. Give a new kind of derived name a prefix here.

extension Caller {
    /// The key with a prefix that only this principal has, so that it cannot take or probe the keys of others. A key that has the
    /// prefix stays as it is.
    package func ownKey(_ key: String) -> String {
        let prefix = "u-\(Digest.sha256(principal).prefix(32))-"
        return key.utf8.starts(with: prefix.utf8) ? key : prefix + key
    }

    /// Refuses a job whose key, group or run is reserved for somebody else.
    ///
    /// - Parameter parent: the running job that enqueues or calls this one.
    func requireNames(of job: Job, parent: Job?) throws {
        for name in job.reservedNames where ownKey(name) != name && parent?.canGive(name) != true {
            throw Problem(
                .forbidden, code: "reserved_key",
                "the name '\(name)' is reserved, because it begins with u-HASH-, cron/ or call/; choose another")
        }
    }
}

extension Job {
    fileprivate var reservedNames: [String] {
        [key, group?.name, run].compactMap(\.self).filter { name in
            let bytes = name.utf8
            let isOfPrincipal =
                bytes.starts(with: "u-".utf8) && bytes.dropFirst(34).first == UInt8(ascii: "-")
                && bytes.dropFirst(2).prefix(32).allSatisfy { "0123456789abcdef".utf8.contains($0) }
            return isOfPrincipal || bytes.starts(with: "cron/".utf8) || bytes.starts(with: "call/".utf8)
        }
    }

    /// Whether a child of this job can have a reserved name. It can continue one of this job's names after a separator, so
    /// `u-HASH-k` can give `u-HASH-k/1`, but not `u-HASH-k2`.
    fileprivate func canGive(_ name: String) -> Bool {
        if name.utf8.starts(with: "call/\(identity)/".utf8) { return true }
        return reservedNames.contains { own in
            guard name.utf8.starts(with: own.utf8) else { return false }
            guard let next = name.utf8.dropFirst(own.utf8.count).first else { return true }
            return "/-_.:#~@+=|,; ".utf8.contains(next)
        }
    }
}

/// The storage behind the paths in payloads, as far as a worker must know it. The engine opens no file itself.
///
/// A *root* is the part of a path before its colon. All workers must mean the same storage by it, so they compare its identity, and a worker
/// that lacks a root leaves its jobs to the others. See `RootWatch`.
package protocol WorkerRoots: Sendable {
    var descriptions: [RootDescription] { get }
    /// The subsystems that open their paths in these roots. Other handlers may only pass a path on, so they can run without its root.
    var subsystems: Set<String> { get }

    /// Reads what tells this storage from any other, and creates it if it is missing. Nil if it is missing from a read-only root.
    func identity(of root: String) async throws -> String?
    /// From now on, jobs must not open these roots, because they are not those of the fleet.
    func exclude(_ roots: Set<String>)
    /// Removes the unfinished writes of jobs that have ended.
    ///
    /// - Parameter hasEnded: answers for the jobs that the ledger knows.
    func sweep(_ root: String, hasEnded: ([JobIdentity]) async throws -> [JobIdentity: Bool]) async throws
}

/// A subsystem that can have the roots of its worker.
package protocol RootOwner {
    var workerRoots: (any WorkerRoots)? { get }
}

/// One root in the settings of a worker.
package struct RootDescription: Sendable {
    package let name: String
    /// A directory or a URL, for people.
    package let location: String
    package var isWritable = true
    /// Whether each worker has its own, on purpose.
    package var isLocal = false
    /// Whether results go there if their jobs name no path.
    package var isDefault = false
    package var unsupported: [RootAbility] = []

    package init(name: String, location: String) { (self.name, self.location) = (name, location) }
}

/// Something that not every kind of storage can do.
package enum RootAbility: String, Sendable, CaseIterable {
    case append
    /// Permissions of files.
    case mode

    /// Why a job cannot run on a root without it, and what to do.
    package func refusal(root: String) -> String {
        switch self {
        case .append:
            "the root '\(root)' is a bucket, which cannot append to a file; write each piece to a file of its own, "
                + "or use a root that is a directory"
        case .mode: "the root '\(root)' is a bucket, whose files have no permissions; remove 'mode'"
        }
    }
}

/// Parameters that need more of the roots than the marks in their schema say.
package protocol RootParameters: Sendable {
    /// Whether the job is known to write a file for which it names no path.
    var writesToDefaultRoot: Bool { get }
    /// What the roots of these paths must be able to do.
    var abilities: [(path: String, ability: RootAbility)] { get }
}

extension RootParameters {
    package var writesToDefaultRoot: Bool { false }
    package var abilities: [(path: String, ability: RootAbility)] { [] }
}

extension String {
    /// The root of a path. It compares bytes, because a colon and a combining mark after it are one `Character`.
    package var rootOfPath: String { String(decoding: utf8.prefix { $0 != UInt8(ascii: ":") }, as: UTF8.self) }
}

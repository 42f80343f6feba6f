import FleetModel
import FoundationEssentials
import RootedFiles
import Synchronization

/// The unfinished files of downloads. They are in a directory under each root, which `file.list.v1` does not show.
///
/// ```
///  ROOT/.gaia-downloads/DIGEST.json          the URL, the version, and the name of the partial file
///  ROOT/.gaia-downloads/DIGEST-TOKEN-N.part  the partial file
/// ```
///
/// `DIGEST` is a hash of the job's key and target, so that a later attempt finds the file, even on another worker.
///
/// Two versions are never mixed in one file. A file only gets bytes of the version in its record, each at its offset. An attempt
/// that starts again creates a new file, with its token in the name. So if an attempt continues
/// to write after it lost its claim, it writes the same bytes again, or it writes to a file that is no longer used.
final class PartialFiles: Sendable {
    static let directoryName = "\(RootedFiles.reservedPrefix)downloads"

    let roots: FileRoots
    let threads: FileThreads
    let keptFor: Duration
    /// When each root was last swept.
    private let sweptAt = Mutex<[String: ContinuousClock.Instant]>([:])

    /// How often to look for old files under a root.
    static let sweepInterval: Duration = .seconds(3_600)

    init(roots: FileRoots, threads: FileThreads, keptFor: Duration) {
        self.roots = roots
        self.threads = threads
        self.keptFor = keptFor
    }

    /// The partial file of a job's download, with the data of earlier attempts.
    func open(_ target: RootedPath, url: String, writer: FileWriter) async throws -> PartialFile {
        try await threads.run { [self] in
            let directory = try directory(of: target)
            if isSweepDue(target.root) { try sweep(directory) }
            return try PartialFile(
                in: directory, target: target, url: url, writer: writer, roots: roots, threads: threads)
        }
    }

    private func directory(of target: RootedPath) throws(FileError) -> RootedDirectory {
        let root = try roots.directory(try RootedPath("\(target.root):"), for: .writing)
        try root.makeDirectory(Self.directoryName, mode: 0o700)
        return try root.directory(Self.directoryName)
    }

    private func isSweepDue(_ root: String) -> Bool {
        sweptAt.withLock { sweptAt in
            let now = ContinuousClock.now
            if let last = sweptAt[root], now - last < Self.sweepInterval { return false }
            sweptAt[root] = now
            return true
        }
    }

    /// Deletes files that no attempt has continued for `keptFor`.
    private func sweep(_ directory: borrowing RootedDirectory) throws(FileError) {
        let oldest = Date.now.timeIntervalSince1970 - keptFor / .seconds(1)
        var old: [String] = []
        try directory.names { name throws(FileError) in
            if let status = try directory.status(name), Double(status.modifiedNanoseconds) / 1e9 < oldest {
                old.append(name)
            }
            return true
        }
        // Another worker may have deleted some of them.
        for name in old { try directory.removeIfPresent(name) }
    }
}

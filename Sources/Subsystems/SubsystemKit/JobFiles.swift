import Digests
import FleetModel
import RootedFiles
import Roots

extension JobFailure {
    package init(_ error: FileError) {
        // The job has only reached the wrong worker, so it must not use an attempt.
        let transient: Kind = error.reason == .otherRoot ? .throttled(retryAfter: .seconds(1)) : .transient
        self.init(error.isTransient ? transient : .permanent, code: error.code, message: error.description)
    }
}

extension RootedPath {
    /// The name of the fleet's lock for this path: `file/` and the path, or its digest if that would be too long.
    package var lockName: String {
        let name = "file/\(self)"
        return name.utf8.count <= LockLimit.nameBytesMax ? name : "file/sha256:\(Digest.sha256("\(self)"))"
    }
}

extension Roots {
    /// The roots for one attempt of a job.
    package func files(for context: JobContext) -> JobFiles {
        let writer = Writer(Writer.Job(subsystem: context.type.subsystem, key: context.key), token: context.token) {
            try await context.confirmClaim()
        }
        return JobFiles(self, writer: writer) { target, use in try await context.requireGrant(for: target, use) }
    }
}

extension FileRoots.Use {
    /// The kind of grant that a client needs for it.
    package var grantKind: String { self == .reading ? "read-file" : "write-file" }
}

extension JobContext {
    /// Asks the ledger, so call it once in an attempt.
    package func life() async throws -> JobLife {
        let origin = try await origin()
        return JobLife(start: origin.storedAt, lost: origin.lost, isFirstClaim: token == 1)
    }

    /// The paths in the payload were checked when the job was sent, but the targets of their links were not.
    fileprivate func requireGrant(for target: RootedPath, _ use: FileRoots.Use) async throws {
        let refusal: String?
        do { refusal = try await senderCheck(identity, use.grantKind, "\(target)") } catch {
            try Task.checkCancellation()
            throw JobFailure(
                .transient, code: "file.link-unchecked",
                message: "cannot check whether this job can follow a symbolic link: \(error)")
        }
        guard let refusal else { return }
        throw JobFailure(.permanent, code: "file.link-refused", message: "cannot follow a symbolic link: \(refusal)")
    }
}

extension ResultFiles {
    /// Opens the file for a result of a job. Open it before the job has any effect. Then problems such as missing permissions or a
    /// full disk are found in time.
    ///
    /// - Parameters:
    ///   - path: `root:path` from the job's parameters; if nil, the path is derived from the job's key.
    ///   - bytes: disk space to reserve before anything is written.
    package func sink(
        for context: JobContext, suffix: String = "", at path: String?, reserving bytes: Int64 = 0
    ) async throws -> FileSink {
        let path =
            try path.map { try RootedPath($0) } ?? self.path(type: context.type.name, key: context.key, suffix: suffix)
        let sink = try await roots.files(for: context).create(path, WriteOptions(bytesMax: bytesMax))
        if bytes > 0 { try await sink.reserve(bytes) }
        return sink
    }
}

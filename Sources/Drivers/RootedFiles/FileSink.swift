import Digests
import Synchronization

/// A result file, as a job's output describes it.
package struct FileReference: Codable, Sendable, Hashable {
    /// In the form of paths in jobs, so that a later job can read it.
    package let path: String
    package let bytes: Int64
    /// Lower-case hexadecimal digits.
    package let sha256: String
}

/// Writes pieces to a file that appears complete or not at all. Use it from one task at a time and await each write, so that
/// never more than one piece is in memory.
///
/// ```swift
/// let sink = try await results.sink(type: "api.request.v1", key: context.key, token: context.token)
/// for try await piece in response { try await sink.write(piece) }
/// let file = try await sink.finish { try await context.confirmClaim() }
/// ```
///
/// A sink that is released without ``finish(_:syncing:confirm:)`` leaves no file behind.
package final class FileSink: Sendable {
    private struct Parts: ~Copyable {
        var file: AtomicFile
        var digest: Digest
    }

    private let parts: Mutex<Parts?>
    private let threads: FileThreads
    private let bytesMax: Int64
    package let path: RootedPath

    init(_ file: consuming AtomicFile, threads: FileThreads, bytesMax: Int64) throws(FileError) {
        path = file.path
        parts = Mutex(Parts(file: file, digest: try Digest(.sha256)))
        self.threads = threads
        self.bytesMax = bytesMax
    }

    /// Reserves disk space for a file of `bytes` bytes. So a full disk is noticed now, and not while writing.
    ///
    /// - Throws: ``FileError/Reason/noSpace``; the file is then deleted.
    package func reserve(_ bytes: Int64) async throws {
        try await change { [bytesMax] open in try open.file.reserve(min(bytes, bytesMax)) }
    }

    /// Appends bytes. Returns once the kernel has them.
    ///
    /// - Throws: ``FileError/Reason/tooLarge`` if the file would exceed the sink's limit; the file is then deleted.
    package func write(_ bytes: [UInt8]) async throws {
        try await change { [path, bytesMax] open in
            guard open.file.bytes + Int64(bytes.count) <= bytesMax else {
                throw FileError(.tooLarge, "\(path)", "would be larger than \(bytesMax) bytes")
            }
            try bytes.withUnsafeBytes {
                try open.file.write($0)
                open.digest.update($0)
            }
        }
    }

    /// Runs `body` on a thread for files. If it throws, the file is deleted.
    private func change(_ body: @escaping @Sendable (inout Parts) throws -> Void) async throws {
        try await threads.run { [self] in
            try parts.withLock { parts in
                guard var open = parts.take() else { throw ended }
                try body(&open)
                parts = consume open
            }
        }
    }

    /// Moves the finished file to its path.
    ///
    /// - Parameter confirm: called when everything is written, right before the rename. If it throws, the file is deleted.
    package func finish(
        _ placement: AtomicFile.Placement = .any, confirm: () async throws -> Void
    ) async throws -> FileReference {
        try await change { open in try open.file.sync() }
        do {
            try await confirm()
        } catch {
            await abandon()
            throw error
        }
        return try await threads.run { [self] in
            try parts.withLock { parts in
                guard var open = parts.take() else { throw ended }
                try open.file.commit(placement)
                let bytes = open.file.bytes
                return FileReference(path: "\(path)", bytes: bytes, sha256: open.digest.hexadecimal())
            }
        }
    }

    /// Deletes the file. This works in a cancelled task too.
    package func abandon() async {
        // On the current thread: a cancelled task could not queue the deletion, and the file would stay.
        parts.withLock { $0 = nil }
    }

    private var ended: FileError { FileError(.busy, "\(path)", "is already finished or deleted") }
}

extension Digest {
    /// - Throws: if this machine's OpenSSL is configured to reject the algorithm.
    package init(_ algorithm: Algorithm) throws(FileError) {
        guard let digest = Digest(ifAllowed: algorithm) else {
            throw FileError(
                .system, algorithm.rawValue, "is not allowed by this machine's OpenSSL configuration; use sha256")
        }
        self = digest
    }
}

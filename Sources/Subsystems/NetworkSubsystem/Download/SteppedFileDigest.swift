import Digests
import RootedFiles
import Synchronization

/// Computes the digest of a file, in steps, so that other work can use the thread in between.
final class SteppedFileDigest: Sendable {
    private struct Parts: ~Copyable {
        var pieces: FilePieces
        var digest: Digest
    }

    private let parts: Mutex<Parts?>

    init(_ file: consuming RegularFile, _ algorithm: Digest.Algorithm) throws(FileError) {
        parts = Mutex(Parts(pieces: FilePieces(file), digest: try Digest(algorithm)))
    }

    /// The digest in lower-case hexadecimal digits. Call this once.
    func digest(_ threads: FileThreads) async throws -> String {
        try await threads.inSteps { [self] in
            try parts.withLock { parts -> FileThreads.Step<String> in
                guard var open = parts.take() else { preconditionFailure("a file is read once") }
                let isRead: Void? = try open.pieces.next { open.digest.update($0) }
                if isRead == nil { return .done(open.digest.hexadecimal()) }
                parts = consume open
                return .more
            }
        }
    }
}

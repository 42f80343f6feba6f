import Digests
import RootedFiles
import Synchronization

/// Computes the digest of a file, in steps, so that other work can use the thread in between.
package final class FileDigest: Sendable {
    package struct Reading: Sendable {
        /// Lower-case hexadecimal digits.
        package let digest: String
        package let bytes: Int64
        /// Whether somebody wrote to the file while it was being read.
        package let hasChanged: Bool
    }

    private struct Parts: ~Copyable {
        var pieces: FilePieces
        var digest: Digest

        /// Reads the next megabyte. Returns whether the end of the file has been reached.
        mutating func step() throws -> Bool {
            for _ in 0..<((1 << 20) / RootedFiles.pieceBytes) {
                let piece: Void? = try pieces.next { digest.update($0) }
                if piece == nil { return true }
            }
            return false
        }
    }

    private let before: FileStatus
    private let parts: Mutex<Parts?>

    package init(_ file: consuming RegularFile, _ algorithm: Digest.Algorithm) throws(FileError) {
        before = try file.status()
        parts = Mutex(Parts(pieces: FilePieces(file), digest: try Digest(algorithm)))
    }

    /// Call this once.
    package func read(on threads: FileThreads, progress: (@Sendable (Double) -> Void)? = nil) async throws -> Reading {
        try await threads.inSteps { [self] in
            try parts.withLock { parts -> FileThreads.Step<Reading> in
                guard var open = parts.take() else { preconditionFailure("a file is read once") }
                guard try open.step() else {
                    let offset = open.pieces.offset
                    if before.bytes > 0 { progress?(Double(offset) / Double(before.bytes)) }
                    parts = consume open
                    return .more
                }
                let (bytes, after) = (open.pieces.offset, try open.pieces.file.status())
                let hasChanged = bytes != before.bytes || after.modifiedNanoseconds != before.modifiedNanoseconds
                return .done(Reading(digest: open.digest.hexadecimal(), bytes: bytes, hasChanged: hasChanged))
            }
        }
    }
}

import Digests
import RootedFiles

/// One version of a file, open for reading. A file of any size needs only a few hundred kilobytes of memory.
///
/// If the file is replaced meanwhile, a directory still gives the old version, and a bucket fails with ``FileError/Reason/busy``.
package struct FileSource: Sendable {
    /// As the job named it.
    package let path: RootedPath
    let file: any OpenFile
    private let threads: FileThreads

    init(_ file: any OpenFile, path: RootedPath, threads: FileThreads) {
        (self.file, self.path, self.threads) = (file, path, threads)
    }

    /// A file of this machine that is in no root, such as the output of a program.
    package init(_ file: consuming RegularFile, threads: FileThreads) throws(FileError) {
        let open = try DirectoryFile(file, in: nil, threads: threads)
        self.init(open, path: open.path, threads: threads)
    }

    /// When the file was opened.
    package var status: EntryStatus { file.status }
    package var bytes: Int64 { file.status.bytes }
    /// Whether its owner can execute it.
    package var isExecutable: Bool {
        status.onDisk.map { $0.mode & 0o100 != 0 }
            ?? ((file as? BucketFile)?.object.metadata[BucketFile.executableName] != nil)
    }

    /// When it was last written, since 1970. Of an object that another program has written, we know only the second. Then this is the
    /// end of that second, so that `make` does not take the file for older than it is.
    package var modifiedNanoseconds: Int64 {
        guard let object = (file as? BucketFile)?.object else { return status.onDisk?.modifiedNanoseconds ?? 0 }
        return object.metadata[BucketFile.timeName].flatMap { Int64($0) }
            ?? min(nanosecondsNow(), Int64(clamping: (Int128(object.modifiedSeconds) + 1) * 1_000_000_000 - 1))
    }

    /// Reads `count` bytes, or fewer at the end of the file. In a bucket each call is a request, so ask for a megabyte or more.
    package func read(at offset: Int64, count: Int) async throws -> [UInt8] {
        guard offset < bytes, count > 0 else { return [] }
        let content = StepState<[UInt8]>([])
        try await file.stream(offset..<offset + min(Int64(count), bytes - offset)) { piece in
            content.use { $0 += piece }
        }
        return content.use { $0 }
    }

    /// Passes the file, or a range of it, to `receive` in pieces. A slow receiver slows down the reading.
    ///
    /// - Throws: ``FileError/Reason/busy`` if somebody wrote to the file meanwhile. That is noticed before the last piece is passed on.
    package func stream(_ range: Range<Int64>? = nil, _ receive: @Sendable ([UInt8]) async throws -> Void) async throws
    {
        let range = (range ?? 0..<bytes).clamped(to: 0..<bytes)
        guard !range.isEmpty else { return }
        guard file is DirectoryFile else { return try await file.stream(range, receive) }
        let left = StepState(range.upperBound - range.lowerBound)
        try await file.stream(range) { piece in
            let isLast = left.use { left in
                left -= Int64(piece.count)
                return left == 0
            }
            if isLast, try await hasChanged() { throw FileError.changed(path) }
            try await receive(piece)
        }
    }

    /// Passes the file to `consume` in pieces, on a thread for files. Use it for work that needs the processor, such as parsing.
    ///
    /// - Parameters:
    ///   - threads: nil for those of the roots.
    ///   - consume: returns true to stop. In a directory it also gets what was appended since the file was opened.
    /// - Returns: whether `consume` stopped it.
    @discardableResult
    package func scan(
        from offset: Int64 = 0, on threads: FileThreads? = nil,
        _ consume: @escaping @Sendable (UnsafeRawBufferPointer) throws -> Bool
    ) async throws -> Bool {
        try await file.scan(from: offset, on: threads ?? self.threads, consume)
    }

    /// The digest of the content, in lower-case hexadecimal digits.
    ///
    /// - Parameter progress: gets the fraction that is read, about once a megabyte.
    /// - Throws: ``FileError/Reason/busy`` if somebody wrote to the file meanwhile.
    package func digest(
        _ algorithm: Digest.Algorithm, progress: @escaping @Sendable (Double) -> Void = { _ in }
    ) async throws -> String {
        let digest = try RunningDigest(algorithm)
        try await scan { [bytes] piece in
            let (before, after) = digest.update(piece)
            if before >> 20 != after >> 20 { progress(Double(after) / Double(max(bytes, after))) }
            return false
        }
        if file is DirectoryFile, try await hasChanged() { throw FileError.changed(path) }
        return digest.finish()
    }

    /// Whether this version can no longer be read.
    package func hasChanged() async throws -> Bool { try await file.hasChanged() }

    /// Whether the file was written with this mark.
    package func hasMark(_ mark: FileMark) async throws -> Bool { try await file.hasMark(mark) }
}

/// A digest that several threads compute, one after the other.
final class RunningDigest: Sendable {
    private struct Parts: ~Copyable {
        var digest: Digest?
        var bytes: Int64 = 0
    }

    private let parts: StepState<Parts>

    /// - Throws: if this machine's OpenSSL is configured to reject the algorithm.
    init(_ algorithm: Digest.Algorithm) throws(FileError) {
        parts = StepState(Parts(digest: .some(try Digest(algorithm))))
    }

    /// - Returns: how many bytes it had seen before and after this piece.
    @discardableResult
    func update(_ piece: UnsafeRawBufferPointer) -> (before: Int64, after: Int64) {
        parts.use { parts in
            parts.digest?.update(piece)
            parts.bytes += Int64(piece.count)
            return (parts.bytes - Int64(piece.count), parts.bytes)
        }
    }

    func finish() -> String {
        parts.use { parts in
            guard let digest = parts.digest.take() else { preconditionFailure("a digest is finished once") }
            return digest.hexadecimal()
        }
    }
}

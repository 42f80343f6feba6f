import RootedFiles

/// Collects one part of a write to a bucket. Beyond a few pieces it uses a temporary file without a name, so a thousand slow downloads
/// need little memory, and a crash leaves nothing. Use it from one task at a time.
final class Spool: Sendable {
    private struct Parts: ~Copyable {
        var memory: [UInt8] = []
        var file: RegularFile?
        /// How many bytes are in the file. Those in memory come after them.
        var fileBytes = 0
    }

    static let memoryBytesMax = 2 * RootedFiles.pieceBytes

    private let parts = StepState(Parts())
    private let path: RootedPath
    private let threads: FileThreads

    /// - Parameter path: the target, for errors.
    init(for path: RootedPath, threads: FileThreads) { (self.path, self.threads) = (path, threads) }

    var count: Int { parts.use { $0.fileBytes + $0.memory.count } }

    func append(_ bytes: [UInt8]) async throws {
        let isFull = parts.use { parts in
            parts.memory += bytes
            return parts.memory.count > Self.memoryBytesMax
        }
        if isFull { try await threads.run { [self] in try parts.use(flush) } }
    }

    private func flush(_ parts: inout Parts) throws {
        if parts.file == nil { parts.file = .some(try RegularFile.withoutName(for: path)) }
        let (memory, offset) = (parts.memory, Int64(parts.fileBytes))
        try memory.withUnsafeBytes { try parts.file?.write($0, at: offset) }
        parts.fileBytes += memory.count
        parts.memory = []
    }

    func bytes() async throws -> [UInt8] {
        if let all = parts.use({ $0.fileBytes == 0 ? $0.memory : nil }) { return all }
        return try await threads.run { [self] in
            try parts.use { parts in
                try flush(&parts)
                let count = parts.fileBytes
                return try parts.file?.read(at: 0, count: count) ?? []
            }
        }
    }

    /// The file stays open for the next part.
    func clear() { parts.use { ($0.memory, $0.fileBytes) = ([], 0) } }
}

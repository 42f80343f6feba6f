import FleetModel
import RootedFiles
import Roots

extension JobFiles {
    /// Creates or replaces a file atomically, once per job. Used to write, to copy, and to move by copying.
    ///
    /// - Parameters:
    ///   - options: its mark identifies this write of this job.
    ///   - fill: writes the content.
    /// - Returns: false if an earlier attempt of the job had already written the file.
    /// - Throws: ``FileError`` if the path does not meet the placement, or `ClaimLost`. Then nothing was changed.
    func writeOnce(
        _ path: RootedPath, _ options: WriteOptions, _ context: JobContext, fill: (FileSink) async throws -> Void
    ) async throws -> Bool {
        if let mark = options.mark, try await earlierFile(at: path, with: mark, context) != nil {
            try await discardEarlierWrites(to: path)
            return false
        }
        let sink = try await create(path, options)
        do {
            try await fill(sink)
            try await sink.commit()
        } catch {
            await sink.abandon()
            throw error
        }
        return true
    }

    /// The mark for a copy of `source`, which names the version of the source.
    ///
    /// A restore gives the source another version. If an earlier attempt has copied the same content, this is the mark without a
    /// version, which that copy has too.
    ///
    /// - Parameter mark: makes the job's mark for a version.
    func markOfCopy(
        of source: FileSource, at path: RootedPath, _ context: JobContext, mark: (String?) -> FileMark
    ) async throws -> FileMark {
        let (exact, plain) = (mark(source.status.version), mark(nil))
        guard let copy = try await earlierFile(at: path, with: plain, context), copy.bytes == source.bytes,
            try await !copy.hasMark(exact),
            // Two roots can have the same place. Then the source is the copy itself, and a move must not delete it.
            try await !source.hasMark(plain),
            try await copy.digest(.sha256) == source.digest(.sha256)
        else { return exact }
        return plain
    }

    /// The file at a path, if an earlier attempt of the job has written it.
    func earlierFile(at path: RootedPath, with mark: FileMark, _ context: JobContext) async throws -> FileSource? {
        guard context.token > 1, try await status(path, followingLast: true)?.kind == .file else { return nil }
        let file = try await open(path)
        return try await file.hasMark(mark) ? file : nil
    }
}

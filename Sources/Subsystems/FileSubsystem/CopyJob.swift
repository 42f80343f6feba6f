import FleetModel
import RootedFiles
import Roots
import SubsystemKit

/// The parameters of `file.copy.v1`.
package struct CopyParameters: FileJob {
    package typealias Output = CopyOutput
    package static let type: JobType = "file.copy.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    static let summary = "copies a file or a directory; each file appears complete or not at all"

    package var from: String
    package var to: String
    package var when: AtomicFile.Placement?
    package var mode: String?
    package var parents: Bool?
    package var exclusive: Bool?
    /// Whether `from` can be a directory, which is copied with its contents.
    package var recursive: Bool?

    package static let schema = JSONSchema.object(
        [
            "from": FileParameters.pathSchema(.readPath), "to": FileParameters.pathSchema(.writePath),
            "when": FileParameters.whenSchema,
            "mode": FileParameters.modeSchema, "parents": FileParameters.parentsSchema,
            "exclusive": FileParameters.exclusiveSchema,
            "recursive": .boolean(description: "copy a directory with its contents; false when absent"),
        ], required: ["from", "to"], additional: false)

    package func validate() throws(InvalidParameters) {
        try FileParameters.check(from: from, to: to, of: recursive == true ? .entry : .file)
        _ = try FileParameters.mode(mode)
    }
}

/// The output of `file.copy.v1`.
package struct CopyOutput: Codable, Sendable {
    package let from: String
    package let to: String
    package let bytes: Int64
    /// How many files were copied.
    package let files: Int
    /// Whether an earlier attempt of this job had already copied it.
    package let repeated: Bool
}

extension CopyParameters {
    func run(_ access: FileAccess, _ context: JobContext) async throws -> CopyOutput {
        let (from, to, files) = (try RootedPath(from), try RootedPath(to), access.roots.files(for: context))
        let life = try await context.life()
        return try await access.exclusively(exclusive, to, context) {
            if recursive == true, try await files.status(from, followingLast: true)?.kind == .directory {
                return try await copyTree(from, to, access, context, life)
            }
            let source: FileSource
            do { source = try await files.open(from) } catch let error as FileError where error.reason == .isDirectory {
                throw FileError(
                    .isDirectory, "\(from)", "is a directory; to copy it with its contents, set 'recursive'")
            }
            // With `recursive`, only now do we know that the paths must be those of files.
            for text in [self.from, self.to] { _ = try RootedPath(file: text) }
            let isCopied = try await copy(source, to: to, access, context, life) { context.progress($0) }
            return CopyOutput(from: "\(from)", to: "\(to)", bytes: source.bytes, files: 1, repeated: !isCopied)
        }
    }

    /// Each file appears complete, but one after the other. So all that can be checked is checked before the first one.
    private func copyTree(
        _ from: RootedPath, _ to: RootedPath, _ access: FileAccess, _ context: JobContext, _ life: JobLife
    ) async throws -> CopyOutput {
        let files = access.roots.files(for: context)
        let (real, target) = (try await files.resolve(from, for: .reading), try await files.resolve(to, for: .writing))
        guard !target.isAtOrUnder(real), !real.isAtOrUnder(target) else {
            throw FileError(
                .invalidPath, "\(to)", "and '\(from)' are inside each other; copy the directory to another place")
        }
        let entries = try await files.walk(real, access.settings.treeBounds)
        let sources = entries.filter { $0.status.kind == .file }
        let total = sources.reduce(0) { $0 + $1.status.bytes }
        try access.check(size: total, of: from)
        try await checkTargets(of: entries, under: to, files, context, life)
        try await context.confirmClaim()

        try await files.makeDirectory(to)
        var (bytes, isRepeat) = (Int64(0), context.token > 1 && !sources.isEmpty)
        for (index, entry) in entries.enumerated() {
            guard entry.status.kind == .file else {
                try await files.makeDirectory(to.appending(entry.names))
                continue
            }
            let source = try await files.open(entry.path)
            let isCopied = try await copy(source, to: to.appending(entry.names), access, context, life) {
                [bytes] fraction in
                context.progress(
                    (Double(bytes) + fraction * Double(source.bytes)) / Double(max(1, total)),
                    "entry \(index + 1) of \(entries.count)")
            }
            (bytes, isRepeat) = (bytes + source.bytes, isRepeat && !isCopied)
        }
        return CopyOutput(from: "\(from)", to: "\(to)", bytes: bytes, files: sources.count, repeated: isRepeat)
    }

    private func checkTargets(
        of entries: [JobFiles.TreeEntry], under to: RootedPath, _ files: JobFiles, _ context: JobContext,
        _ life: JobLife
    ) async throws {
        try files.roots.checkWritable(to)
        let isBucket = try files.roots.root(of: to).directory == nil
        if isBucket, mode != nil { throw FileError.modeInBucket(to) }
        if parents != true, !isBucket, let parent = to.parent,
            try await files.status(parent, followingLast: true) == nil
        {
            throw FileError(.notFound, "\(parent)", "does not exist")
        }
        let exists = try await files.status(to, followingLast: true) != nil
        for entry in entries {
            let (target, isDirectory) = (to.appending(entry.names), entry.status.kind == .directory)
            try files.checkName(of: target, isDirectory: isDirectory)
            let kind = exists ? try await files.status(target, followingLast: true)?.kind : nil
            if isDirectory {
                guard kind == nil || kind == .directory else {
                    throw FileError(.notDirectory, "\(target)", "is a file, not a directory")
                }
                continue
            }
            if when == .absent,
                try await files.earlierFile(at: target, with: mark(to: target, context, life), context) != nil
            {
                continue
            }
            try (when ?? .any).check(kind, "\(target)")
        }
    }

    /// It includes the version of the source, so a repeat copies the file again if it has changed since.
    private func mark(to target: RootedPath, version: String? = nil, _ context: JobContext, _ life: JobLife) -> FileMark
    {
        FileMark(key: context.key, life: life, effect: "copy \(from) \(target)", source: version)
    }

    /// - Returns: false if an earlier attempt has copied it.
    private func copy(
        _ source: FileSource, to target: RootedPath, _ access: FileAccess, _ context: JobContext, _ life: JobLife,
        progress: @escaping @Sendable (Double) -> Void
    ) async throws -> Bool {
        try access.check(size: source.bytes, of: source.path)
        let files = access.roots.files(for: context)
        let options = WriteOptions(
            placement: when ?? .any, parents: parents ?? false,
            access: try FileParameters.mode(mode).map { .mode($0) } ?? .copy(of: source),
            mark: try await files.markOfCopy(of: source, at: target, context) {
                mark(to: target, version: $0, context, life)
            }
        )
        let isCopied = try await files.writeOnce(target, options, context) {
            try await $0.copy(source, progress: progress)
        }
        access.metrics.wrote(Int(source.bytes), isRepeat: !isCopied)
        return isCopied
    }
}

extension FileAccess {
    /// - Throws: if that is more than a job can copy.
    func check(size bytes: Int64, of path: RootedPath) throws(FileError) {
        guard bytes > settings.fileBytesMax else { return }
        throw FileError(.tooLarge, "\(path)", "has \(bytes) bytes; a job copies at most \(settings.fileBytesMax)")
    }
}

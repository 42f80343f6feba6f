import RootedFiles

/// Deletes a file or directory tree in steps. Symbolic links are deleted, not followed.
struct Removal: ~Copyable, Sendable {
    private let parent: RootedDirectory
    private let name: String
    private let isRecursive: Bool
    private let companion: RemoveOptions.Companion?
    private let depthMax: Int
    private let entriesMax: Int
    private var removed = 0

    /// How many entries one step deletes before other jobs can use the thread.
    private static let stepEntries = 256

    init(_ name: String, in parent: consuming RootedDirectory, _ options: RemoveOptions) {
        self.parent = parent
        self.name = name
        (isRecursive, companion) = (options.isRecursive, options.companion)
        (depthMax, entriesMax) = (options.bounds.depthMax, options.bounds.entriesMax)
    }

    mutating func step() throws -> FileThreads.Step<Int> {
        let stepEnd = min(removed + Self.stepEntries, entriesMax)
        var count = removed
        defer { removed = count }
        guard try remove(name, in: parent, depth: 0, counting: &count, until: stepEnd) else {
            guard count < entriesMax else { throw FileError.tooManyToDelete(parent.path.appending(name), entriesMax) }
            return .more
        }
        try parent.sync()
        return .done(count)
    }

    /// - Returns: false if there is more to delete.
    private func remove(
        _ name: String, in directory: borrowing RootedDirectory, depth: Int, counting removed: inout Int,
        until stepEnd: Int
    ) throws -> Bool {
        guard let status = try directory.status(name) else { return true }
        if removed >= stepEnd { return false }
        guard status.kind == .directory else {
            try directory.remove(name)
            removed += 1
            if depth == 0, let companion { try directory.removeIfPresent(companion.name) }
            return true
        }
        if isRecursive {
            guard depth < depthMax else {
                throw FileError(
                    .tooLarge, "\(directory.path.appending(name))", "is more than \(depthMax) levels deep")
            }
            let inner = try directory.directory(name)
            // At most as many names as one step deletes, all read before the first is deleted: while entries are being deleted,
            // readdir may or may not return them.
            var names: [String] = []
            try inner.names(reserved: true) { (name) throws(FileError) in
                names.append(name)
                return names.count < Self.stepEntries
            }
            for name in names {
                guard try remove(name, in: inner, depth: depth + 1, counting: &removed, until: stepEnd) else {
                    return false
                }
            }
            // There can be more names than were read.
            if names.count == Self.stepEntries { return false }
        } else if let companion {
            try Self.removeOrphans(startingWith: companion.prefix, in: try directory.directory(name))
        }
        try directory.removeDirectory(name)
        removed += 1
        return true
    }

    /// A companion stays when its file is moved. No job sees it, so a directory that has nothing else counts as empty.
    private static func removeOrphans(startingWith prefix: String, in directory: borrowing RootedDirectory) throws {
        var names: [String] = []
        try directory.names(reserved: true) { (name) throws(FileError) in
            names.append(name)
            return name.hasPrefix(prefix)
        }
        guard names.last?.hasPrefix(prefix) == true else { return }
        for name in names { try directory.removeIfPresent(name) }
    }
}

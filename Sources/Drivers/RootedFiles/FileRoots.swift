import CFiles
import Glibc
import Synchronization

/// The directories that jobs can use.
package final class FileRoots: Sendable {
    package enum Use: Sendable { case reading, writing }

    private final class OpenRoot: Sendable {
        let root: FileRoot
        let descriptor: Descriptor
        /// The names in its absolute path, as it is set and without links.
        let spellings: [[String]]

        init(_ root: FileRoot) throws(FileError) {
            guard let directory = root.directory else { preconditionFailure("a bucket is not opened as a directory") }
            let number = Glibc.open(directory, gaia_open_path_only | O_DIRECTORY | O_CLOEXEC)
            guard number >= 0 else {
                throw FileError(
                    .unknownRoot, root.name,
                    "cannot be opened at \(directory): \(String(cString: strerror(errno))); create the directory, "
                        + "or change file.roots")
            }
            self.root = root
            let real = realpath(directory, nil)
            defer { free(real) }
            spellings = [directory, real.map { FileName.text($0) } ?? directory].map(FileRoots.names(in:))
            descriptor = Descriptor(number)
        }
    }

    private let open: Mutex<[String: OpenRoot]>
    /// In the order of the setting.
    package let roots: [FileRoot]
    /// How often to resolve a path again after a concurrent rename disturbed it.
    private static let walksMax = 16

    /// - Throws: if a directory is missing, or if two roots have the same name.
    package init(_ roots: [FileRoot]) throws(FileError) {
        var open: [String: OpenRoot] = [:]
        for root in roots {
            guard open[root.name] == nil else {
                throw FileError(.invalidPath, root.name, "is the name of two roots; rename one in file.roots")
            }
            open[root.name] = try OpenRoot(root)
        }
        self.open = Mutex(open)
        self.roots = roots
    }

    /// Opens the directory of a root again, because a volume can be mounted there while the process runs.
    package func reopen(_ root: FileRoot) throws(FileError) {
        let fresh = try OpenRoot(root)
        open.withLock { $0[root.name] = fresh }
    }

    /// Opens a regular file for reading. It never blocks, as opening a FIFO would.
    ///
    /// - Parameter links: how many hard links of the file the caller has found under the root.
    package func file(_ path: RootedPath, links: Int = 1) throws(FileError) -> RegularFile {
        // Open the whole path at once, so that the kernel checks links against the root.
        let descriptor = try resolve(path, O_RDONLY | O_NONBLOCK | O_NOCTTY | O_NOFOLLOW)
        try FileStatus(of: descriptor, "\(path)").checkRegular("\(path)", links: links)
        return RegularFile(descriptor, path)
    }

    /// Opens a directory.
    package func directory(_ path: RootedPath, for use: Use = .reading) throws(FileError) -> RootedDirectory {
        if use == .writing { try checkWritable(path) }
        return RootedDirectory(try resolve(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW), path)
    }

    /// Opens the directory that contains the entry of `path`.
    ///
    /// - Parameter creating: whether to create missing directories, with mode 0o750.
    package func parent(
        of path: RootedPath, for use: Use, creating: Bool = false
    ) throws(FileError) -> RootedDirectory {
        guard let parent = path.parent else {
            throw FileError(.invalidPath, "\(path)", "is the root itself; give a path under it")
        }
        do {
            return try directory(parent, for: use)
        } catch {
            guard creating, use == .writing, error.reason == .notFound else { throw error }
            return try makeDirectory(parent)
        }
    }

    /// Creates a directory and its missing parents.
    package func makeDirectory(_ path: RootedPath) throws(FileError) -> RootedDirectory {
        var reached = try RootedPath("\(path.root):")
        var directory = try directory(reached, for: .writing)
        for name in path.components {
            reached = reached.appending(name)
            let isMade = try directory.makeDirectory(name)
            if isMade { try directory.sync() }
            directory = try self.directory(reached, for: .writing)
        }
        return directory
    }

    /// Opens a directory of the fleet's own, and creates it if it is missing. All users who can write to its parent can write to it.
    package func sharedDirectory(_ name: String, in path: RootedPath) throws(FileError) -> RootedDirectory {
        do { return try directory(path.appending(name), for: .writing) } catch  where error.reason == .notFound {}
        let parent = try directory(path, for: .writing)
        let isMade = try parent.makeDirectory(name)
        let made = try parent.directory(name)
        guard isMade else { return made }
        let (subject, above) = ("\(made.path)", try FileStatus(of: parent.descriptor, "\(path)"))
        // Only root can give it away, and only then must it. Some file systems refuse both changes, and need neither.
        if geteuid() == 0 { fchown(made.descriptor.number, above.userID, above.groupID) }
        if try FileStatus(of: made.descriptor, subject).mode != above.mode {
            fchmod(made.descriptor.number, above.mode)
        }
        return made
    }

    /// The path of the same entry without symbolic links. From the first name that does not exist, the rest stays as it is.
    ///
    /// - Parameter followingLast: whether to follow the entry itself, if it is a link.
    /// - Throws: ``FileError/Reason/outsideRoot`` if a link leads out of the root, even if the path then returns to it.
    package func withoutLinks(_ path: RootedPath, followingLast: Bool) throws(FileError) -> RootedPath {
        let root = try root(of: path)
        let outside = FileError(.outsideRoot, "\(path)", "contains a symbolic link that leads out of its root")
        var (reached, left, links) = (RootedPath(root.root), path.components[...], 0)
        while let name = left.popFirst() {
            if name == ".." {
                guard let parent = reached.parent else { throw outside }
                reached = parent
                continue
            }
            let entry = reached.appending(name)
            guard followingLast || !left.isEmpty, try status(entry)?.kind == .symlink else {
                reached = entry
                continue
            }
            links += 1
            // The kernel's limit.
            guard links <= 40 else {
                throw FileError(.symlink, "\(path)", "contains symbolic links that form a circle")
            }
            let target = try searchable(reached).target(ofLink: name)
            var names = Self.names(in: target)[...]
            if target.utf8.first == UInt8(ascii: "/") {
                guard let top = root.spellings.first(where: { names.starts(with: $0) }) else { throw outside }
                (reached, names) = (RootedPath(root.root), names.dropFirst(top.count))
            }
            left = names + left
        }
        // A link must not reach what a job cannot name, such as the fleet's own files.
        return links == 0 ? path : try RootedPath("\(reached)")
    }

    private static func names(in path: String) -> [String] {
        path.utf8.split(separator: UInt8(ascii: "/")).map { String(Substring($0)) }.filter { $0 != "." }
    }

    /// The status of an entry, not following symbolic links. Nil if it does not exist.
    package func status(_ path: RootedPath) throws(FileError) -> FileStatus? {
        do {
            guard let name = path.name else {
                return try FileStatus(of: try resolve(path, gaia_open_path_only | O_NOFOLLOW), "\(path)")
            }
            return try parent(of: path, for: .reading).status(name)
        } catch  where error.reason == .notFound {
            return nil
        }
    }

    /// - Throws: if the root does not exist or is read-only.
    package func checkWritable(_ path: RootedPath) throws(FileError) {
        try root(of: path).root.checkWritable(path)
    }

    /// The permissions of a file that is copied or moved to `target`. Those who may be unable to reach the file through its
    /// directories lose their rights, unless an equal directory protects the target.
    package func permissions(
        of file: borrowing RegularFile, goingTo target: RootedPath
    ) throws(FileError) -> FilePermissions {
        var permissions = try file.permissions()
        let source = try searchable(file.path.parent ?? file.path)
        let kept = try searchPermissions(ofNearest: target.parent ?? target)
        for var directory in try source.searchPermissions() where !kept.contains(directory) {
            // An entry of an ACL can allow reading but not searching, so it proves nothing that the file has the same ACL.
            if !directory.acl.isEmpty { directory.mode = 0 }
            permissions = permissions.narrowed(to: directory)
        }
        return permissions
    }

    /// If the directory does not exist yet, we start at its nearest parent that does.
    private func searchPermissions(ofNearest path: RootedPath) throws(FileError) -> [FilePermissions] {
        do {
            return try searchable(path).searchPermissions()
        } catch {
            guard error.reason == .notFound, let parent = path.parent else { throw error }
            return try searchPermissions(ofNearest: parent)
        }
    }

    /// Opens a directory that the worker may be unable to list.
    private func searchable(_ path: RootedPath) throws(FileError) -> RootedDirectory {
        RootedDirectory(try resolve(path, gaia_open_path_only | O_DIRECTORY | O_NOFOLLOW), path)
    }

    private func root(of path: RootedPath) throws(FileError) -> OpenRoot {
        if let root = open.withLock({ $0[path.root] }) { return root }
        throw FileError(unknownRootOf: path, among: roots)
    }

    private func resolve(_ path: RootedPath, _ flags: Int32) throws(FileError) -> Descriptor {
        let root = try root(of: path)
        for _ in 1...Self.walksMax {
            let number = gaia_open_beneath(root.descriptor.number, path.kernelPath, flags)
            if number >= 0 { return Descriptor(number) }
            let code = errno
            if code != EAGAIN && code != EINTR { throw FileError(errno: code, "\(path)") }
        }
        throw FileError(errno: EAGAIN, "\(path)")
    }
}

extension FileStatus {
    /// - Throws: if it is not a regular file, or has more hard links than `links`.
    func checkRegular(_ subject: String, links: Int = 1) throws(FileError) {
        switch kind {
        case .file: break
        case .directory: throw FileError(errno: EISDIR, subject)
        case .symlink: throw FileError(errno: ELOOP, subject)
        case .other: throw FileError(errno: ENXIO, subject)
        }
        if linkCount > links {
            throw FileError(
                .hardLinked, subject, "has \(linkCount) hard links, and another may be outside of the root; copy it")
        }
    }
}

import FleetConfiguration
import FleetWeb
import Foundation
import Synchronization

// The files on the machine of `gaia file`. They are in no root, so they can be links, pipes and devices, as for `cp`.

private func failure(_ action: String, _ name: String, code: Int32 = errno) -> ProcessFailure {
    ProcessFailure(
        code == ENOENT ? .notFound : .workFailed, "cannot \(action) '\(name)': \(String(cString: strerror(code)))")
}

private func status(of descriptor: Int32) -> stat {
    var found = stat()
    fstat(descriptor, &found)
    return found
}

extension stat {
    fileprivate var kind: mode_t { st_mode & S_IFMT }
    /// Changes when the content does.
    fileprivate var version: [Int] { [st_size, st_mtim.tv_sec, st_mtim.tv_nsec] }
}

/// `O_TMPFILE`, which Swift cannot import: a file without a name, so that nothing stays behind if the command is killed.
private let withoutName: Int32 = 0o20_000_000 | O_DIRECTORY

private func writeAll(_ bytes: [UInt8], to descriptor: Int32, _ name: String) throws {
    var rest = bytes[...]
    while !rest.isEmpty {
        let count = rest.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
        guard count >= 0 || errno == EINTR else { throw failure("write", name) }
        rest = rest.dropFirst(max(0, count))
    }
}

/// Where `gaia file get` writes. A regular file changes only in ``commit()``.
final class LocalTarget: Sendable {
    let name: String
    private let descriptor: Int32
    /// Nil for a pipe or a device, which gets the bytes at once.
    private let paths: (temporary: String, final: String)?
    private let hasName: Bool
    private let written = Atomic<Int64>(0)

    var bytes: Int64 { written.load(ordering: .relaxed) }

    /// - Parameters:
    ///   - given: `-` for standard output.
    ///   - ownName: the name to use if `given` is a directory.
    init(_ given: String, ownName: String) throws {
        var found = stat()
        let isDirectory = given != "-" && (given.hasSuffix("/") || stat(given, &found) == 0 && found.kind == S_IFDIR)
        let name = isDirectory ? "\(given)\(given.hasSuffix("/") ? "" : "/")\(ownName)" : given
        let exists = stat(name, &found) == 0
        self.name = name
        if name == "-" || exists && found.kind != S_IFREG {
            let opened = name == "-" ? dup(STDOUT_FILENO) : open(name, O_WRONLY | O_CLOEXEC)
            guard opened >= 0 else { throw failure("write", name) }
            guard isatty(opened) == 0 else {
                throw ProcessFailure(.usage, "a file can contain codes that change your terminal; add: | less")
            }
            (descriptor, paths, hasName) = (opened, nil, false)
            return
        }
        let final = URL(filePath: name).resolvingSymlinksInPath()
        let directory = final.deletingLastPathComponent().path
        let temporary = "\(directory)/.gaia-\(UUID().uuidString)"
        var opened = open(directory, withoutName | O_WRONLY | O_CLOEXEC, 0o666)
        // Some file systems, such as NFS, have no files without a name.
        hasName = opened < 0
        if opened < 0 { opened = open(temporary, O_CREAT | O_EXCL | O_WRONLY | O_CLOEXEC, 0o666) }
        guard opened >= 0 else { throw failure("write", name) }
        (descriptor, paths) = (opened, (temporary, final.path))
        guard !exists || fchmod(opened, found.st_mode & 0o777) == 0 else { throw failure("write", name) }
    }

    deinit {
        close(descriptor)
        if let paths { unlink(paths.temporary) }
    }

    func append(_ piece: [UInt8]) throws {
        try writeAll(piece, to: descriptor, name)
        written.add(Int64(piece.count), ordering: .relaxed)
    }

    func commit() throws {
        guard let paths else { return }
        guard fsync(descriptor) == 0,
            hasName
                || linkat(AT_FDCWD, "/proc/self/fd/\(descriptor)", AT_FDCWD, paths.temporary, AT_SYMLINK_FOLLOW) == 0,
            rename(paths.temporary, paths.final) == 0
        else { throw failure("write", name) }
    }
}

/// What `gaia file put` reads.
final class LocalSource: Sendable {
    /// Nil for a pipe, which can be read only once. Files in `/proc` claim to be empty, so an empty file counts as a pipe.
    let bytes: Int64?
    private let name: String
    private let descriptor: Int32
    private let start: Int
    private let version: [Int]

    /// - Parameter name: `-` for standard input.
    convenience init(_ name: String) throws {
        let opened = name == "-" ? dup(STDIN_FILENO) : open(name, O_RDONLY | O_CLOEXEC)
        guard opened >= 0 else { throw failure("read", name) }
        guard status(of: opened).kind != S_IFDIR else {
            throw ProcessFailure(.usage, "'\(name)' is a directory; put its files one by one, or put an archive")
        }
        // A script can have read a part of its standard input already.
        self.init(opened, from: max(0, lseek(opened, 0, SEEK_CUR)), name)
    }

    private init(_ descriptor: Int32, from start: Int, _ name: String) {
        let found = status(of: descriptor)
        (self.descriptor, self.start, self.name, version) = (descriptor, start, name, found.version)
        bytes = found.kind == S_IFREG && found.st_size > start ? Int64(found.st_size - start) : nil
    }

    deinit { close(descriptor) }

    /// - Throws: if the file was changed meanwhile, because the pieces would then be from several versions.
    func read(_ consume: ([UInt8]) async throws -> Void) async throws {
        var (buffer, offset) = ([UInt8](repeating: 0, count: HTTPCall.pieceBytes), start)
        while true {
            let size = buffer.count
            let count = bytes == nil ? Glibc.read(descriptor, &buffer, size) : pread(descriptor, &buffer, size, offset)
            if count < 0, errno == EINTR { continue }
            guard count >= 0 else { throw failure("read", name) }
            guard bytes == nil || status(of: descriptor).version == version else {
                throw ProcessFailure(
                    .workFailed, "'\(name)' changed while it was read, so nothing was stored; try again")
            }
            if count == 0 { return }
            offset += count
            try await consume(Array(buffer[..<count]))
        }
    }

    /// The same bytes with a known length, so that they can be sent again. Nil ``bytes`` then means that there are none.
    func repeatable() async throws -> LocalSource {
        if bytes != nil { return self }
        let directory = ProcessInfo.processInfo.environment["TMPDIR"] ?? "/var/tmp"
        var template = Array("\(directory)/gaia-XXXXXX".utf8CString)
        let copy = mkstemp(&template)
        guard copy >= 0, unlink(template) == 0 else { throw failure("write a temporary file in", directory) }
        try await read { try writeAll($0, to: copy, directory) }
        return LocalSource(copy, from: 0, name)
    }
}

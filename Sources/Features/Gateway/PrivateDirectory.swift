import FoundationEssentials
import Glibc

/// The directory with HAProxy's files. One controller has it locked.
final class PrivateDirectory: Sendable {
    let path: String
    private let descriptor: Int32

    /// - Parameter isEnterable: whether HAProxy's worker, as another user, must reach its sockets in it.
    init(_ path: String, isEnterable: Bool) throws {
        guard mkdir(path, 0o700) == 0 || errno == EEXIST else {
            throw GatewayError(failed: "create gateway.directory \(path)")
        }
        let descriptor = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard descriptor >= 0 else { throw GatewayError(failed: "open gateway.directory \(path)") }
        (self.path, self.descriptor) = (path, descriptor)
        var status = stat()
        guard fstat(descriptor, &status) == 0, status.st_uid == geteuid(), status.st_mode & S_ISVTX == 0,
            fchmod(descriptor, isEnterable ? 0o711 : 0o700) == 0
        else {
            throw GatewayError("\(path) is shared or belongs to another user; set gateway.directory to a new directory")
        }
        guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
            throw GatewayError("another gateway uses \(path); give each its own gateway.listen and gateway.directory")
        }
    }

    deinit { close(descriptor) }

    func has(_ name: String) -> Bool { faccessat(descriptor, name, F_OK, 0) == 0 }

    /// HAProxy sees the whole file or the one before it.
    func write(_ name: String, _ content: some Sequence<UInt8>) throws {
        let bytes = Array(content)
        let file = openat(descriptor, "partial", O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw GatewayError(failed: "write \(path)/\(name)") }
        defer { close(file) }
        // A short write sets no error.
        errno = ENOSPC
        guard Glibc.write(file, bytes, bytes.count) == bytes.count,
            renameat(descriptor, "partial", descriptor, name) == 0
        else { throw GatewayError(failed: "write \(path)/\(name)") }
    }

    func remove(where isUnused: (String) -> Bool) throws {
        for name in try FileManager.default.contentsOfDirectory(atPath: path) where isUnused(name) {
            guard unlinkat(descriptor, name, 0) == 0 else { throw GatewayError(failed: "remove \(path)/\(name)") }
        }
    }
}

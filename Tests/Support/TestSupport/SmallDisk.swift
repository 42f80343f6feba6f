import Glibc

/// A file system of a few megabytes in memory that a test can fill up. Only root can mount it.
package struct SmallDisk: Sendable {
    package let path: String

    /// Whether this process can mount.
    package static let isAvailable: Bool = {
        guard let disk = try? mount(megabytes: 1) else { return false }
        disk.unmount()
        return true
    }()

    package static func with<Value>(
        megabytes: Int, _ body: (SmallDisk) async throws -> Value
    ) async throws -> Value {
        let disk = try mount(megabytes: megabytes)
        defer { disk.unmount() }
        return try await body(disk)
    }

    private static func mount(megabytes: Int) throws(SocketFailure) -> SmallDisk {
        var template = Array("/tmp/gaia-disk-XXXXXX".utf8CString)
        guard mkdtemp(&template) != nil else { throw SocketFailure(call: "mkdtemp", code: errno) }
        let path = String(decoding: template.dropLast().map { UInt8(bitPattern: $0) }, as: UTF8.self)
        guard Glibc.mount("tmpfs", path, "tmpfs", 0, "size=\(megabytes)m,mode=0755") == 0 else {
            let code = errno
            rmdir(path)
            throw SocketFailure(call: "mount", code: code)
        }
        return SmallDisk(path: path)
    }

    private func unmount() {
        umount2(path, Int32(MNT_DETACH))
        rmdir(path)
    }

    private var ballast: String { "\(path)/ballast" }

    /// Fills the file system and leaves this number of bytes free, rounded down to whole pages.
    package func fill(leaving free: Int = 0) throws(SocketFailure) {
        let descriptor = open(ballast, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { throw SocketFailure(call: "open", code: errno) }
        defer { close(descriptor) }
        let page = [UInt8](repeating: 0, count: 4096)
        var size = 0
        while write(descriptor, page, page.count) == page.count { size += page.count }
        guard errno == ENOSPC else { throw SocketFailure(call: "write", code: errno) }
        guard ftruncate(descriptor, off_t(max(0, size - free))) == 0 else {
            throw SocketFailure(call: "ftruncate", code: errno)
        }
    }

    package func makeRoom() { unlink(ballast) }
}

import Glibc

/// An open file descriptor that is closed with its owner.
struct Descriptor: ~Copyable, Sendable {
    let number: Int32

    init(_ number: Int32) { self.number = number }

    deinit { close(number) }

    /// A new descriptor of the same open file, which C code can own.
    func duplicate(_ subject: String) throws(FileError) -> Int32 {
        try checked(subject) { fcntl(number, F_DUPFD_CLOEXEC, 0) }
    }
}

/// The status of an entry, as stat(2) returns it.
package struct FileStatus: Sendable, Hashable {
    package enum Kind: String, Sendable, Codable, CaseIterable {
        case file, directory, symlink, other
    }

    package let kind: Kind
    package let bytes: Int64
    /// Nanoseconds since 1970.
    package let modifiedNanoseconds: Int64
    /// When anything about it last changed. Unlike the time above, no program can set it.
    package let changedNanoseconds: Int64
    /// The permission bits, such as 0o640.
    package let mode: UInt32
    package let linkCount: UInt64
    /// The inode number, unique in its file system.
    package let inode: UInt64
    package let device: UInt64
    package let userID: UInt32
    package let groupID: UInt32

    init(_ status: stat) {
        kind =
            switch status.st_mode & S_IFMT {
            case S_IFREG: .file
            case S_IFDIR: .directory
            case S_IFLNK: .symlink
            default: .other
            }
        bytes = Int64(status.st_size)
        modifiedNanoseconds = Self.nanoseconds(status.st_mtim)
        changedNanoseconds = Self.nanoseconds(status.st_ctim)
        mode = status.st_mode & 0o7777
        linkCount = UInt64(status.st_nlink)
        inode = UInt64(status.st_ino)
        device = UInt64(status.st_dev)
        userID = status.st_uid
        groupID = status.st_gid
    }

    /// Anybody can give a file any time, but 64 bits hold only the years 1678 to 2262. Other times become the nearest of these.
    private static func nanoseconds(_ time: timespec) -> Int64 {
        Int64(clamping: Int128(time.tv_sec) * 1_000_000_000 + Int128(time.tv_nsec))
    }

    init(of descriptor: borrowing Descriptor, _ subject: String) throws(FileError) {
        var status = stat()
        let number = descriptor.number
        try checked(subject) { fstat(number, &status) }
        self.init(status)
    }
}

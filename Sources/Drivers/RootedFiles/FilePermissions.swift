import CFiles
import Glibc

/// Who can use a file: its owner, its group, its mode and its POSIX access control list (ACL).
package struct FilePermissions: Sendable, Equatable {
    let user: UInt32
    let group: UInt32
    /// Without set-user-ID and similar bits. In a file with an ACL, the bits of the group limit all named users and groups.
    var mode: UInt32
    /// In the kernel's format, but without the rights that `mode` has. Empty if the file has no ACL.
    private(set) var acl: [UInt8] = []

    static let aclAttribute = "system.posix_acl_access"
    /// The kinds of ACL entries that repeat the mode: the owner, the mask and the others.
    private static let modeTags: [UInt8] = [0x01, 0x10, 0x20]

    /// - Parameter readACL: reads the attribute into a buffer, like getxattr(2).
    init(_ status: FileStatus, _ subject: String, readACL: (inout [UInt8]) -> Int) throws(FileError) {
        (user, group, mode) = (status.userID, status.groupID, status.mode & 0o777)
        // Room for a thousand entries.
        var bytes = [UInt8](repeating: 0, count: 8 << 10)
        let count = readACL(&bytes)
        guard count >= 0 else {
            if errno == ENODATA || errno == ENOTSUP { return }
            throw FileError(errno: errno, subject)
        }
        acl = Array(bytes[..<count])
        // A header of 4 bytes, then entries of 8: the kind (2 bytes), the rights (2) and an id (4).
        for entry in stride(from: 4, to: count, by: 8) where Self.modeTags.contains(acl[entry]) { acl[entry + 2] = 0 }
    }

    private var isReadableByAll: Bool { mode & 0o044 == 0o044 && acl.isEmpty }

    /// Whether a user can read the file, which this process has opened, no matter which groups the user is in.
    func isSurelyReadable(by reader: UInt32) -> Bool { isReadableByAll || [0, user, geteuid()].contains(reader) }

    /// These permissions, without the rights of those who may be unable to read the other file. The owner keeps all rights.
    package func narrowed(to other: FilePermissions?) -> FilePermissions {
        guard let other, !other.isReadableByAll else { return self }
        var narrowed = self
        if group != other.group || acl != other.acl {
            narrowed.mode &= 0o700
        } else {
            if other.mode & 0o040 == 0 { narrowed.mode &= ~0o070 }
            if other.mode & 0o004 == 0 { narrowed.mode &= ~0o007 }
        }
        return narrowed
    }
}

extension RegularFile {
    package func permissions() throws(FileError) -> FilePermissions {
        try FilePermissions(try status(), "\(path)") {
            gaia_get_attribute(descriptor.number, FilePermissions.aclAttribute, &$0, $0.count)
        }
    }

    /// Changes only what differs, because some file systems refuse every change.
    package func setPermissions(_ wanted: FilePermissions) throws(FileError) {
        try setOwner(as: wanted)
        let present = try permissions()
        if present.acl != wanted.acl {
            try checked("the ACL of \(path)") {
                wanted.acl.isEmpty
                    ? gaia_remove_attribute(descriptor.number, FilePermissions.aclAttribute)
                    : gaia_set_attribute(descriptor.number, FilePermissions.aclAttribute, wanted.acl, wanted.acl.count)
            }
        }
        // Setting an ACL also changes the mode.
        if present.mode != wanted.mode || present.acl != wanted.acl {
            try checked("\(path)") { fchmod(descriptor.number, wanted.mode) }
        }
    }

    /// Sets the owner and the group.
    func setOwner(as wanted: FilePermissions) throws(FileError) {
        let present = try status()
        if (present.userID, present.groupID) == (wanted.user, wanted.group) { return }
        if fchown(descriptor.number, wanted.user, wanted.group) == 0 { return }
        // EINVAL: the container has no such id.
        guard errno == EPERM || errno == EINVAL else { throw FileError(errno: errno, "\(path)") }
        throw FileError(
            .denied, "\(path)",
            "must have the owner \(wanted.user) and the group \(wanted.group), and the worker's user cannot set these; "
                + "give the file to that user and its group with chown, or write a new file")
    }
}

extension RootedDirectory {
    /// Who can search this directory and each one above it, up to `/`. The right to search is given as the right to read.
    func searchPermissions() throws(FileError) -> [FilePermissions] {
        let subject = "\(path)"
        var all: [FilePermissions] = []
        var current = Descriptor(try descriptor.duplicate(subject))
        while true {
            let status = try FileStatus(of: current, subject)
            var permissions = try FilePermissions(status, subject) {
                gaia_get_attribute_at(current.number, ".", FilePermissions.aclAttribute, &$0, $0.count)
            }
            permissions.mode = (permissions.mode & 0o111) << 2
            all.append(permissions)
            let parent = Descriptor(
                try checked(subject) { openat(current.number, "..", gaia_open_path_only | O_CLOEXEC) })
            let above = try FileStatus(of: parent, subject)
            if (above.device, above.inode) == (status.device, status.inode) { return all }
            current = parent
        }
    }

    /// Nil unless the entry is a regular file.
    package func permissions(_ name: String) throws(FileError) -> FilePermissions? {
        guard let status = try status(name), status.kind == .file else { return nil }
        do {
            return try FilePermissions(status, subject(name)) {
                gaia_get_attribute_at(
                    descriptor.number, FileName.bytes(name), FilePermissions.aclAttribute, &$0, $0.count)
            }
        } catch  where error.reason == .notFound {
            throw FileError(.busy, subject(name), "was deleted during the job, or /proc is not mounted")
        }
    }
}

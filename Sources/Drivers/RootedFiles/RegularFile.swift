import CFiles
import Glibc

/// An open regular file.
package struct RegularFile: ~Copyable, Sendable {
    package let path: RootedPath
    let descriptor: Descriptor
    private var isLocked = false

    init(_ descriptor: consuming Descriptor, _ path: RootedPath) {
        self.descriptor = descriptor
        self.path = path
    }

    package func status() throws(FileError) -> FileStatus { try FileStatus(of: descriptor, "\(path)") }

    /// A new descriptor of this file, close-on-exec. The caller must close it.
    package func duplicate() throws(FileError) -> Int32 { try descriptor.duplicate("\(path)") }

    /// Reads at an offset until the buffer is full or the file ends.
    ///
    /// - Returns: the bytes read; fewer than the buffer's size only at the end of the file.
    package func read(at offset: Int64, into buffer: UnsafeMutableRawBufferPointer) throws(FileError) -> Int {
        var count = 0
        while count < buffer.count {
            let rest = UnsafeMutableRawBufferPointer(rebasing: buffer[count...])
            let got = try checked("\(path)") {
                pread(descriptor.number, rest.baseAddress, rest.count, off_t(offset) + off_t(count))
            }
            if got == 0 { break }
            count += got
        }
        return count
    }

    /// The same, as an array.
    package func read(at offset: Int64, count: Int) throws(FileError) -> [UInt8] {
        try [UInt8](unsafeUninitializedCapacity: count) { (buffer, filled) throws(FileError) in
            filled = try read(at: offset, into: UnsafeMutableRawBufferPointer(buffer))
        }
    }

    /// Writes all of it at an offset.
    package func write(_ bytes: UnsafeRawBufferPointer, at offset: Int64) throws(FileError) {
        var count = 0
        while count < bytes.count {
            let rest = UnsafeRawBufferPointer(rebasing: bytes[count...])
            count += try checked("\(path)") {
                pwrite(descriptor.number, rest.baseAddress, rest.count, off_t(offset) + off_t(count))
            }
        }
    }

    /// Writes at the end, also if another program has just moved it. From now on, each write to this open file does that.
    /// After an error, such as a full disk, it takes back what it has written, unless other bytes follow already.
    ///
    /// - Returns: the offset of the first byte.
    package func append(_ bytes: [UInt8]) throws(FileError) -> Int64 {
        try checked("\(path)") { fcntl(descriptor.number, F_SETFL, O_APPEND) }
        var (start, count) = (Int64(0), 0)
        do {
            while count < bytes.count {
                let written = try checked("\(path)") {
                    bytes[count...].withUnsafeBytes { Glibc.write(descriptor.number, $0.baseAddress, $0.count) }
                }
                if count == 0 { start = Int64(lseek(descriptor.number, 0, SEEK_CUR)) - Int64(written) }
                count += written
            }
        } catch {
            if count > 0, try status().bytes == start + Int64(count) { try truncate(to: start) }
            throw error
        }
        return start
    }

    package func truncate(to bytes: Int64) throws(FileError) {
        try checked("\(path)") { ftruncate(descriptor.number, off_t(bytes)) }
    }

    /// Reserves disk space for a file of `bytes` bytes.
    ///
    /// - Returns: false if the file system does not support this.
    @discardableResult
    package func allocate(_ bytes: Int64) throws(FileError) -> Bool {
        let size = try status().bytes
        while gaia_allocate(descriptor.number, bytes) != 0 {
            let code = errno
            if code == EOPNOTSUPP || code == ENOSYS { return false }
            if code == EINTR { continue }
            // When the disk is full, ext4 keeps the blocks that it has allocated so far. This frees them. If it fails, the first
            // error is still the one to report.
            ftruncate(descriptor.number, off_t(size))
            throw FileError(errno: code, "\(path)")
        }
        return true
    }

    /// Writes the content to disk, so that it survives a power failure.
    package func sync() throws(FileError) { try checked("\(path)") { fdatasync(descriptor.number) } }

    /// Takes an exclusive lock on the file (flock), which lasts until the file is closed.
    ///
    /// - Returns: false if another process has locked it.
    package mutating func tryLock() throws(FileError) -> Bool {
        do {
            try checked("\(path)") { flock(descriptor.number, LOCK_EX | LOCK_NB) }
            isLocked = true
        } catch  where error.reason == .busy {
            return false
        }
        return true
    }

    deinit {
        // Unlock explicitly. Closing does not release the lock while another descriptor refers to the same open file. A process
        // that was just forked has such a descriptor until it calls exec.
        if isLocked { flock(descriptor.number, LOCK_UN) }
    }
}

extension RegularFile {
    /// Creates a file in the directory for temporary files. It has no name, so it is gone when it is closed or the process ends.
    ///
    /// - Parameter path: what the file is for; errors name it.
    package static func withoutName(for path: RootedPath) throws(FileError) -> RegularFile {
        var name = FileName.bytes("\(getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp")/gaia-part-XXXXXX")
        let number = gaia_create_unnamed(&name)
        guard number >= 0 else {
            throw FileError(
                .system, "\(path)",
                "needs a temporary file, which cannot be created: \(String(cString: strerror(errno))); "
                    + "set TMPDIR to a writable directory")
        }
        return RegularFile(Descriptor(number), path)
    }
}

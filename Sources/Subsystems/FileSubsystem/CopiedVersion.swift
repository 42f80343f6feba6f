import Digests
import RootedFiles
import Roots

/// A cursor of release 0.1.0 has no digest of its file's content, but only one of its ``EntryStatus/version``. So we recognise a copy by
/// working out that version from it.
extension FileSource {
    /// How far from 0, and from the copy's inode, we look for that of the original. An ext4 of 256 GiB has this many.
    private static let inodeDistanceMax: UInt64 = 1 << 24
    private static let inodesPerStep: UInt64 = 1 << 14
    /// The sizes of the parts in which the fleet and the usual tools write an object.
    private static let partSizes: [Int64] = [8 << 20, 5 << 20, 16 << 20, 64 << 20]

    /// - Parameter version: ``RowCursor/version``.
    /// - Returns: false also if it cannot be told, as for a copy that has not kept the time of the last change.
    func isCopy(ofVersion version: String, on threads: FileThreads) async throws -> Bool {
        if let onDisk = status.onDisk { return try await Self.hadOtherInode(onDisk, version, threads) }
        // OpenSSL can be configured to reject MD5.
        guard case .some = Digest(ifAllowed: .md5) else { return false }
        for partBytes in [nil] + Self.partSizes.filter({ $0 < bytes }) {
            if RowCursor.digest([try await entityTag(partBytes: partBytes)]) == version { return true }
        }
        return false
    }

    /// In a directory, a version is the inode, the size and the time of the last change. A restore keeps the last two.
    private static func hadOtherInode(_ file: FileStatus, _ version: String, _ threads: FileThreads) async throws
        -> Bool
    {
        // Setting the time of a copy is a later change. And a time in whole seconds is too coarse to identify a version.
        guard file.changedNanoseconds != file.modifiedNanoseconds, file.modifiedNanoseconds % 1_000_000_000 != 0,
            let wanted = UInt64(version, radix: 16)
        else { return false }
        let (suffix, own) = ("-\(file.bytes)-\(file.modifiedNanoseconds)\"]", min(file.inode, .max / 2))
        for distance in stride(from: 0, to: inodeDistanceMax, by: Int(inodesPerStep)) {
            let below = own - min(own, distance + inodesPerStep)
            for start in [distance, below, own + distance] {
                try Task.checkCancellation()
                let inodes = start..<start + inodesPerStep
                let isFound = try await threads.run {
                    Digest.sha256(beginsWith: wanted, forNumberIn: inodes, between: "[\"", and: suffix)
                }
                if isFound { return true }
            }
        }
        return false
    }

    /// In a bucket, a version is the `ETag`. That is the MD5 of the content, or of the MD5s of the parts in which it was written.
    private func entityTag(partBytes: Int64?) async throws -> String {
        guard let partBytes else { return try await digest(.md5) }
        let starts = Array(stride(from: 0, to: bytes, by: Int(partBytes)))
        var whole = try Digest(.md5)
        for start in starts {
            let part = StepState<Digest?>(try Digest(.md5))
            try await stream(start..<start + partBytes) { piece in
                part.use { digest in piece.withUnsafeBytes { digest?.update($0) } }
            }
            let digits = Array(part.use { $0.take()?.hexadecimal() ?? "" })
            let sum = stride(from: 0, to: digits.count, by: 2).compactMap {
                UInt8(String(digits[$0...$0 + 1]), radix: 16)
            }
            sum.withUnsafeBytes { whole.update($0) }
        }
        return "\(whole.hexadecimal())-\(starts.count)"
    }
}

import Roots
import Synchronization

/// The digests by which a cursor recognises a copy of its file.
///
/// A cursor passes its digest on to the next one, so a file is normally read for it once. But workers can see one file with different
/// inodes, and those of release 0.1.0 drop the digest. Without this cache, each page could then read the whole file.
final class ContentDigests: Sendable {
    private let known = Mutex<[String: Int]>([:])

    private static let countMax = 4_096

    /// The first 52 bits of the file's SHA-256. The numbers of a cursor are below 2^53.
    func digest(of source: FileSource) async throws -> Int {
        let key = "\(source.status.version) \(source.status.onDisk?.changedNanoseconds ?? 0) \(source.path)"
        if let digest = known.withLock({ $0[key] }) { return digest }
        let digest = try await source.digest(.sha256).prefix(13).reduce(0) { $0 << 4 | ($1.hexDigitValue ?? 0) }
        known.withLock { known in
            if known.count >= Self.countMax, let any = known.keys.randomElement() { known[any] = nil }
            known[key] = digest
        }
        return digest
    }
}

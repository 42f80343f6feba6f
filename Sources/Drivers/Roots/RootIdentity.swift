import Digests
import RootedFiles

extension Roots {
    /// Where results go if their jobs name no path. A local root is the last choice, because other machines cannot read it.
    package var defaultRoot: FileRoot? {
        roots.first { $0.isWritable && !$0.isLocal } ?? roots.first(where: \.isWritable)
    }

    /// What the ledger compares to tell whether two processes share a root. Nil if the root has no identity, and this process cannot
    /// give it one.
    package func fingerprint(of root: FileRoot) async throws -> String? {
        let digits: String
        do {
            digits = try await identity(of: root.name)
        } catch let error as FileError where error.reason == .notFound && !root.isWritable {
            return nil
        } catch let error as FileError where error.reason == .denied && root.directory != nil {
            // A directory can be read-only without `:ro`. Jobs can still read its files.
            return nil
        }
        guard case .bucket(let name, let prefix) = root.location else { return digits }
        // Whoever copies all files into a bucket also copies the identity. But only one place has this name and prefix.
        return String(Digest.sha256("\(digits) \(name)/\(prefix)").prefix(32))
    }
}

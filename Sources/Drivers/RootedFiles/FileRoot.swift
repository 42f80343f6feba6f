/// A place with a name, where jobs can keep files.
package struct FileRoot: Sendable, Hashable {
    package enum Location: Sendable, Hashable {
        /// An absolute path on this machine.
        case directory(String)
        /// The keys under a prefix, which is empty or has no slash at its ends.
        case bucket(String, prefix: String)
    }

    /// 1 to 40 lower-case letters, digits and hyphens.
    package let name: String
    package let location: Location
    package let isWritable: Bool
    /// Whether each machine is meant to have its own, as for scratch files.
    package let isLocal: Bool

    /// Nil for a bucket.
    package var directory: String? { if case .directory(let path) = location { path } else { nil } }

    package init(name: String, directory: String, isWritable: Bool = true, isLocal: Bool = false) throws(FileError) {
        try self.init(name: name, .directory(directory), isWritable: isWritable, isLocal: isLocal)
    }

    package init(name: String, _ location: Location, isWritable: Bool = true, isLocal: Bool = false) throws(FileError) {
        func invalid(_ detail: String) -> FileError { FileError(.invalidPath, name, detail) }
        guard Self.isName(name[...]) else {
            throw invalid("is not a valid name for a root; use 1 to 40 lower-case letters, digits and hyphens")
        }
        switch location {
        case .directory(let path):
            guard path.hasPrefix("/") else { throw invalid("needs an absolute path, or s3://BUCKET/PREFIX") }
        case .bucket(let bucket, let prefix):
            guard (3...63).contains(bucket.utf8.count), bucket.allSatisfy({ Self.isName("\($0)"[...]) || $0 == "." })
            else {
                throw invalid(
                    "needs a bucket's name of 3 to 63 lower-case letters, digits, hyphens and dots; "
                        + "the store's address and keys belong in s3.endpoint and s3.access_key")
            }
            guard prefix.utf8.count <= 512, (try? RootedPath("\(name):\(prefix)"))?.description == "\(name):\(prefix)",
                !prefix.contains(where: "?#:".contains)
            else {
                throw invalid(
                    "needs a prefix such as fleet/data, without ?, # or a colon; a root can end with :ro or :local")
            }
            if isLocal { throw invalid("is a bucket, which all machines share; remove :local") }
        }
        (self.name, self.location, self.isWritable, self.isLocal) = (name, location, isWritable, isLocal)
    }

    /// Parses the setting `file.roots`: `data=s3://files/data,templates=/srv/templates:ro,scratch=/var/tmp/scratch:local`.
    package static func list(_ text: String) throws(FileError) -> [FileRoot] {
        var roots: [FileRoot] = []
        for item in text.split(separator: ",") {
            let parts = item.split(separator: "=", maxSplits: 1).map(trimmed)
            guard parts.count == 2 else {
                throw FileError(
                    .invalidPath, String(item),
                    "is not a root; write NAME=DIRECTORY or NAME=s3://BUCKET/PREFIX, and add :ro for a read-only root")
            }
            var (place, flags) = (parts[1], Set<String>())
            while let flag = [":ro", ":local"].first(where: place.hasSuffix) {
                flags.insert(flag)
                place = trimmed(place.dropLast(flag.count))
            }
            var location = Location.directory(place)
            if place.hasPrefix("s3://") {
                let names = place.dropFirst("s3://".count).split(separator: "/")
                location = .bucket(String(names.first ?? ""), prefix: names.dropFirst().joined(separator: "/"))
            }
            roots.append(
                try FileRoot(
                    name: parts[0], location, isWritable: !flags.contains(":ro"), isLocal: flags.contains(":local")))
        }
        return roots
    }

    /// - Throws: if the root is read-only.
    package func checkWritable(_ path: RootedPath) throws(FileError) {
        if !isWritable { throw FileError(.readOnly, "\(path)", "is in a read-only root; see file.roots") }
    }

    private static func trimmed(_ text: Substring) -> String {
        String(text.drop { $0 == " " }.reversed().drop { $0 == " " }.reversed())
    }

    static func isName(_ text: Substring) -> Bool {
        (1...40).contains(text.utf8.count)
            && text.allSatisfy { $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "-") }
    }
}

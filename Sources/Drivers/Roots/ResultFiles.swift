import Digests
import RootedFiles

/// Writes results that are too large for a message to files.
package struct ResultFiles: Sendable {
    /// The default path of results, under the default root.
    package static let patternDefault = "results/{type}/{shard}/{key}"

    package let roots: Roots
    private let pattern: String
    /// The largest result.
    package var bytesMax: Int64

    /// - Parameters:
    ///   - pattern: a path in which `{type}`, `{key}` and `{shard}` stand for the job's type, its key, and two hexadecimal digits
    ///     derived from the key, which keep directories small. If it names no root, ``Roots/defaultRoot`` is used.
    ///   - bytesMax: the largest result.
    /// - Throws: if the pattern is not a valid path, or if no root is writable.
    package init(roots: Roots, pattern: String = patternDefault, bytesMax: Int64) throws(FileError) {
        if pattern.contains(":") {
            self.pattern = pattern
        } else {
            guard let root = roots.defaultRoot else {
                throw FileError(.unknownRoot, pattern, "needs a writable root; add a writable directory to file.roots")
            }
            self.pattern = "\(root.name):\(pattern)"
        }
        self.roots = roots
        self.bytesMax = bytesMax
        try roots.checkWritable(try path(type: "type", key: "key"))
    }

    /// The path for a job's result. It is the same for each run of a key, so a repeat replaces its own file.
    ///
    /// - Parameter suffix: appended to the name, such as `.json`.
    package func path(type: String, key: String, suffix: String = "") throws(FileError) -> RootedPath {
        let shard = String(Digest.sha256(key).prefix(2))
        var text = pattern
        for (place, value) in [("{type}", Self.name(type)), ("{shard}", shard), ("{key}", Self.name(key))] {
            text = text.split(separator: place, omittingEmptySubsequences: false).joined(separator: value)
        }
        return try RootedPath(text + suffix)
    }

    /// The space to reserve for a result of unknown size; most are smaller.
    package static let reservedBytes: Int64 = 1 << 20

    /// Turns a key or type into a file name. Letters, digits, `-`, `_` and dots inside the name stay; other bytes become `%` and
    /// two digits. A name that is too long is cut and gets a digest, so that two keys never share a file.
    static func name(_ text: String) -> String {
        var name = ""
        for byte in text.utf8 {
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"), UInt8(ascii: "_"):
                name.unicodeScalars.append(Unicode.Scalar(byte))
            case UInt8(ascii: ".") where !name.isEmpty: name += "."
            default: name += "%" + (byte < 16 ? "0" : "") + String(byte, radix: 16)
            }
        }
        guard name.utf8.count > 180 else { return name }
        return "\(name.prefix(120))%~\(Digest.sha256(text).prefix(32))"
    }
}

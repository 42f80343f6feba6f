/// A path in the form that jobs use: the name of a root, a colon, and the path under it, such as `data:lessons/1.json`. `data:`
/// alone is the root itself.
///
/// Paths are normalised, so that a path can name a lock: repeated slashes and `.` are removed. Absolute paths, `..`, U+0000, and
/// names that begin with ``RootedFiles/reservedPrefix`` are rejected. This only gives users an early error; security depends on
/// how ``FileRoots`` opens the path. Bytes of a name that are not UTF-8 are written as characters from U+EF80 to U+EFFF (U+EF00
/// plus the byte).
package struct RootedPath: Sendable, Hashable, CustomStringConvertible {
    package let root: String
    /// Empty for the root itself.
    package let components: [String]

    /// In UTF-8 bytes, including the root's name.
    package static let bytesMax = 4_000
    /// The longest name that Linux file systems allow.
    package static let nameBytesMax = 255
    package static let componentsMax = 128

    package init(_ text: String) throws(FileError) {
        func invalid(_ detail: String) -> FileError { FileError(.invalidPath, String(text.prefix(200)), detail) }
        guard text.utf8.count <= Self.bytesMax else { throw invalid("is longer than \(Self.bytesMax) bytes") }
        guard !text.utf8.contains(0) else { throw invalid("contains U+0000") }
        // Split bytes, as the kernel does: a slash followed by a combining mark is a different `Character`.
        let parts = text.utf8.split(separator: UInt8(ascii: ":"), maxSplits: 1, omittingEmptySubsequences: false)
            .map { Substring($0) }
        guard parts.count == 2, FileRoot.isName(parts[0]) else {
            throw invalid("names no root; write ROOT:PATH, for example data:lessons/1.json")
        }
        guard parts[1].utf8.first != UInt8(ascii: "/") else {
            throw invalid("is absolute; write the path under the root, without a leading slash")
        }
        var components: [String] = []
        for part in parts[1].utf8.split(separator: UInt8(ascii: "/")).map({ Substring($0) }) where part != "." {
            if part == ".." { throw invalid("contains '..'; write the path without it") }
            let name = FileName.normal(String(part))
            // Without the closing NUL.
            if FileName.bytes(name).count - 1 > Self.nameBytesMax {
                throw invalid("contains a name of over \(Self.nameBytesMax) bytes")
            }
            if part.utf8.starts(with: RootedFiles.reservedPrefix.utf8) {
                throw invalid(
                    "has a name that begins with \(RootedFiles.reservedPrefix), which is reserved for the fleet")
            }
            components.append(name)
        }
        guard components.count <= Self.componentsMax else {
            throw invalid("is deeper than \(Self.componentsMax) levels")
        }
        self.root = String(parts[0])
        self.components = components
    }

    /// Reads the path of a file. With a slash at its end, people mean "into this directory", and would get a file with the directory's name.
    package init(file text: String) throws(FileError) {
        try self.init(text)
        if isRoot { throw FileError(.invalidPath, text, "is the root itself; give a path under it") }
        if Self.namesDirectory(text) {
            throw FileError(.invalidPath, text, "ends with a slash, so it names a directory; add the name of the file")
        }
    }

    /// Whether the text of a path ends with `/` or `/.`, which only that of a directory can.
    package static func namesDirectory(_ text: String) -> Bool {
        ["/", "/."].contains { text.utf8.suffix($0.utf8.count).elementsEqual($0.utf8) }
    }

    /// The top of a root.
    package init(_ root: FileRoot) { self.init(root: root.name, components: []) }

    private init(root: String, components: [String]) {
        self.root = root
        self.components = components
    }

    package var isRoot: Bool { components.isEmpty }

    /// The last name; nil for a root.
    package var name: String? { components.last }

    /// Nil for a root.
    package var parent: RootedPath? {
        isRoot ? nil : RootedPath(root: root, components: Array(components.dropLast()))
    }

    /// The path of an entry in this directory. The name can be one that jobs cannot use, such as a reserved one.
    package func appending(_ name: String) -> RootedPath { RootedPath(root: root, components: components + [name]) }

    package func appending(_ names: [String]) -> RootedPath { RootedPath(root: root, components: components + names) }

    /// Whether this is `other`, or a path under it.
    package func isAtOrUnder(_ other: RootedPath) -> Bool {
        root == other.root && components.starts(with: other.components) { $0.utf8.elementsEqual($1.utf8) }
    }

    /// The path for the kernel, relative to the root, with a closing NUL.
    var kernelPath: [CChar] { FileName.bytes(isRoot ? "." : components.joined(separator: "/")) }

    package var description: String { "\(root):\(components.joined(separator: "/"))" }

    /// Compares bytes: é as one code point and é as two are different names to Linux, but equal to `String`.
    package static func == (left: RootedPath, right: RootedPath) -> Bool {
        left.description.utf8.elementsEqual(right.description.utf8)
    }

    package func hash(into hasher: inout Hasher) { for byte in description.utf8 { hasher.combine(byte) } }
}

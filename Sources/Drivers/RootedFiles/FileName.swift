import Glibc

/// Converts file names to text and back. On Linux a name can contain any byte except `/` and NUL; in a job it is part of a JSON
/// string.
///
/// Nearly all names are UTF-8 and stay as they are. Each byte that is not valid UTF-8 becomes one character from U+EF80 to U+EFFF
/// (U+EF00 plus the byte), which have no other use. So a listing can name every file, and the name works in other jobs. If a name
/// really contains such a character, its bytes are escaped in the same way, so that the conversion back is exact.
enum FileName {
    private static let escapes: ClosedRange<UInt32> = 0xEF80...0xEFFF

    /// The bytes for the kernel, with a closing NUL.
    static func bytes(_ text: String) -> [CChar] {
        guard hasEscapes(text) else { return Array(text.utf8CString) }
        var bytes: [CChar] = []
        for scalar in text.unicodeScalars {
            if escapes.contains(scalar.value) {
                bytes.append(CChar(truncatingIfNeeded: scalar.value))
            } else {
                bytes += scalar.utf8.map { CChar(bitPattern: $0) }
            }
        }
        return bytes + [0]
    }

    /// Converts a name from the kernel.
    static func text(_ name: UnsafePointer<CChar>) -> String {
        if let text = String(validatingCString: name), !hasEscapes(text) { return text }
        var rest = UnsafeBufferPointer(start: name, count: strlen(name)).map { UInt8(bitPattern: $0) }[...]
        var text = String.UnicodeScalarView()
        while let first = rest.first {
            // The shortest prefix that is a valid character; no longer prefix can be one.
            let character = (1...min(4, rest.count)).lazy.compactMap { length in
                String(validating: rest.prefix(length), as: UTF8.self)?.unicodeScalars.first
            }.first { !escapes.contains($0.value) }
            text.append(character ?? Unicode.Scalar(0xEF00 + UInt16(first)) ?? "\u{FFFD}")
            rest = rest.dropFirst(character?.utf8.count ?? 1)
        }
        return String(text)
    }

    /// Normalises a name that a user wrote: escaped bytes that form a character together become that character.
    static func normal(_ text: String) -> String { hasEscapes(text) ? bytes(text).withUnsafeBufferPointer(read) : text }

    private static func read(_ bytes: UnsafeBufferPointer<CChar>) -> String { bytes.baseAddress.map(self.text) ?? "" }

    private static func hasEscapes(_ text: String) -> Bool {
        // Fast for nearly all names: in UTF-8 these characters start with the byte 0xEE.
        text.utf8.contains(0xEE) && text.unicodeScalars.contains { escapes.contains($0.value) }
    }
}

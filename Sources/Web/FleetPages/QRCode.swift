import FleetModel
import Glibc

/// A QR code from libqrencode. The library is loaded only for this call, so machines that make no sign-in codes do not need it.
package struct QRCode {
    /// `QRcode_encodeString8bit(text, version, level)` returns a `struct { int version, width; unsigned char *data; }`.
    private typealias Encode = @convention(c) (UnsafePointer<CChar>, Int32, Int32) -> UnsafeRawPointer?
    private typealias Free = @convention(c) (UnsafeRawPointer) -> Void

    package static let advice = "For a QR code, install libqrencode4."
    /// Scanners need this many light modules around the code.
    private static let margin = 4

    /// True for a dark module.
    private let rows: [[Bool]]

    /// Nil if the library is missing, or the text has more than 2,331 bytes.
    package init?(_ text: String) {
        guard let library = dlopen("libqrencode.so.4", RTLD_NOW) else { return nil }
        defer { dlclose(library) }
        let (smallestVersion, mediumCorrection): (Int32, Int32) = (0, 1)
        guard let encode = dlsym(library, "QRcode_encodeString8bit"), let free = dlsym(library, "QRcode_free"),
            let code = unsafeBitCast(encode, to: Encode.self)(text, smallestVersion, mediumCorrection)
        else { return nil }
        defer { unsafeBitCast(free, to: Free.self)(code) }
        let width = Int(code.load(fromByteOffset: 4, as: Int32.self))
        let modules = code.load(fromByteOffset: 8, as: UnsafePointer<UInt8>.self)
        let (inner, outer) = (0..<width, -Self.margin..<width + Self.margin)
        func isDark(_ x: Int, _ y: Int) -> Bool {
            inner.contains(x) && inner.contains(y) && modules[y * width + x] & 1 == 1
        }
        rows = outer.map { y in outer.map { isDark($0, y) } }
    }

    /// Two rows in each line. A dark terminal needs the colours, or the code would be inverted.
    package func text(hasColours: Bool) -> PrintableText {
        stride(from: 1, to: rows.count, by: 2).map { (y: Int) -> PrintableText in
            let line = zip(rows[y - 1], rows[y]).map { upper, lower -> String in
                upper ? (lower ? "█" : "▀") : (lower ? "▄" : " ")
            }.joined()
            return hasColours ? "\u{1B}[30;107m\(line)\u{1B}[0m" : "\(line)"
        }.joined(separator: "\n")
    }
}

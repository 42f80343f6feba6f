import Digests
import FoundationEssentials

/// The secret of a token. The ledger stores only its hash.
package enum AccessSecret {
    /// 256 random bits. The prefix lets secret scanners recognise it.
    package static func random(prefix: String = "gaia_") -> String { prefix + digits(bytes: 32) }

    package static func hash(_ secret: String) -> String { Digest.sha256(secret) }

    static func digits(bytes: Int) -> String { Digest.hexadecimal((0..<bytes).map { _ in UInt8.random(in: 0...255) }) }
}

/// Base64 for URLs, without padding (RFC 7515, section 2).
package enum Base64URL {
    package static func encoded(_ bytes: some Sequence<UInt8>) -> String {
        let text = Data(bytes).base64EncodedData().filter { $0 != UInt8(ascii: "=") }
        return String(decoding: text.map { $0 == plus ? minus : $0 == slash ? underscore : $0 }, as: UTF8.self)
    }

    package static func decoded(_ text: some Collection<UInt8>) -> [UInt8]? {
        let padding = [UInt8](repeating: UInt8(ascii: "="), count: -text.count & 3)
        return Data(base64Encoded: Data(text.map { $0 == minus ? plus : $0 == underscore ? slash : $0 } + padding))
            .map { Array($0) }
    }

    private static let plus = UInt8(ascii: "+")
    private static let minus = UInt8(ascii: "-")
    private static let slash = UInt8(ascii: "/")
    private static let underscore = UInt8(ascii: "_")
}

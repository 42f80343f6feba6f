import Digests
import FoundationEssentials

/// The secret of an access token. The ledger stores only its hash.
package enum AccessSecret {
    /// 256 random bits. The prefix lets secret scanners recognise it.
    package static func random(prefix: String = "gaia_") -> String {
        prefix + Digest.hexadecimal((0..<32).map { _ in UInt8.random(in: 0...255) })
    }

    package static func hash(_ secret: String) -> String { Digest.sha256(secret) }
}

/// Signs texts with a secret key.
package struct TokenSigner: Sendable {
    private let key: [UInt8]

    package init(key: [UInt8]) { self.key = key }

    /// HMAC-SHA256 of a text, in base64url.
    package func mac(_ text: String) -> String {
        Self.encoded(Digest.hmac(of: Array(text.utf8), key: key))
    }

    /// Whether `code` is the ``mac(_:)`` of the text. Compares in constant time.
    package func isMAC(_ code: some StringProtocol, of text: String) -> Bool {
        Digest.areEqual(Array(code.utf8), Array(mac(text).utf8))
    }

    /// In base64url, without padding.
    package static func encoded(_ bytes: some Sequence<UInt8>) -> String {
        String(Data(bytes).base64EncodedString().filter { $0 != "=" }.map { $0 == "+" ? "-" : $0 == "/" ? "_" : $0 })
    }
}

extension BearerToken {
    /// Signs with this token as the key.
    package var signer: TokenSigner { TokenSigner(key: bytes) }

    /// The same hash as that of an access token.
    package var hash: String { AccessSecret.hash(String(decoding: bytes, as: UTF8.self)) }
}

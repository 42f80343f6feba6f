import Digests
import FoundationEssentials

/// Signs a request as the Standard Webhooks specification says: https://www.standardwebhooks.com, version 1.0.0, with symmetric keys.
enum WebhookSignature {
    static let headerNames = ["webhook-id", "webhook-timestamp", "webhook-signature"]

    /// The keys of a secret; nil if it has another format. While a key is replaced, a secret has two, with a space between them.
    static func keys(in secret: String) -> [[UInt8]]? {
        let texts = secret.split(whereSeparator: \.isWhitespace)
        let keys = texts.compactMap { Data(base64Encoded: String($0.trimmingPrefix("whsec_"))).map(Array.init) }
        return keys.count == texts.count && !keys.contains(where: \.isEmpty) ? keys : nil
    }

    /// - Parameters:
    ///   - key: the same for all attempts, so that the receiver can drop repeats.
    ///   - time: in seconds since 1970.
    static func headers(secret: String, key: String, time: Int64, body: [UInt8]) -> [(name: String, value: String)] {
        // A job chooses its key. With a dot in the id, one signature would fit two messages, so the id is a hash.
        let id = "msg_" + Digest.sha256(key).prefix(32)
        let message = Array("\(id).\(time).".utf8) + body
        let signatures = (keys(in: secret) ?? []).map {
            "v1," + Data(Digest.hmac(of: message, key: $0)).base64EncodedString()
        }
        return zip(headerNames, [id, "\(time)", signatures.joined(separator: " ")]).map { (name: $0, value: $1) }
    }
}

import CurlClient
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
    ///   - request: if it has an upload, that is read once for the signature, which must be sent before it.
    static func headers(secret: String, key: String, time: Int64, for request: CurlRequest) async throws
        -> [(name: String, value: String)]
    {
        // A job chooses its key. With a dot in the id, one signature would fit two messages, so the id is a hash.
        let id = "msg_" + Digest.sha256(key).prefix(32)
        let codes = (keys(in: secret) ?? []).map { StreamingHMAC(key: $0) }
        for code in codes { code.update(Array("\(id).\(time).".utf8) + (request.body ?? [])) }
        try await request.upload?.produce { piece in for code in codes { code.update(piece) } }
        let signatures = codes.map { "v1," + Data($0.finish()).base64EncodedString() }
        return zip(headerNames, [id, "\(time)", signatures.joined(separator: " ")]).map { (name: $0, value: $1) }
    }
}

internal import CCrypto

/// Encrypts and authenticates messages with AES-256-GCM. A sealed message is a random nonce, the cipher text and the tag.
package struct SealingKey: Sendable {
    private let key: [UInt8]

    private static let (nonceBytes, tagBytes) = (12, 16)

    /// - Parameters:
    ///   - secret: a long random text, not a password.
    ///   - purpose: the same secret gives another key for each.
    package init(secret: String, purpose: String) {
        key = Digest.hmac(of: Array(purpose.utf8), key: Array(secret.utf8))
    }

    /// - Parameter label: is not in the result, but the message opens only with the same one.
    package func seal(_ message: [UInt8], label: String) -> [UInt8] {
        // The system's generator is fit for cryptography.
        let nonce = (0..<Self.nonceBytes).map { _ in UInt8.random(in: .min ... .max) }
        var tag = [UInt8](repeating: 0, count: Self.tagBytes)
        guard let text = transform(message, nonce: nonce, label: label, tag: &tag, encrypts: true) else {
            preconditionFailure("OpenSSL cannot encrypt with AES-256-GCM; check its configuration")
        }
        return nonce + text + tag
    }

    /// Nil if it was sealed with another key or label, or was changed.
    package func open(_ sealed: [UInt8], label: String) -> [UInt8]? {
        guard sealed.count >= Self.nonceBytes + Self.tagBytes else { return nil }
        var tag = Array(sealed.suffix(Self.tagBytes))
        return transform(
            Array(sealed.dropFirst(Self.nonceBytes).dropLast(Self.tagBytes)),
            nonce: Array(sealed.prefix(Self.nonceBytes)), label: label, tag: &tag, encrypts: false)
    }

    private func transform(_ input: [UInt8], nonce: [UInt8], label: String, tag: inout [UInt8], encrypts: Bool)
        -> [UInt8]?
    {
        guard let context = EVP_CIPHER_CTX_new() else { return nil }
        defer { EVP_CIPHER_CTX_free(context) }
        let (label, tagBytes) = (Array(label.utf8), Int32(Self.tagBytes))
        // GCM adds no padding. With the extra byte, an empty message has a buffer too.
        var (output, count) = ([UInt8](repeating: 0, count: input.count + 1), Int32(0))
        guard EVP_CipherInit_ex(context, EVP_aes_256_gcm(), nil, key, nonce, encrypts ? 1 : 0) == 1,
            EVP_CipherUpdate(context, nil, &count, label, Int32(label.count)) == 1,
            EVP_CipherUpdate(context, &output, &count, input, Int32(input.count)) == 1,
            encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_SET_TAG, tagBytes, &tag) == 1,
            EVP_CipherFinal_ex(context, &output, &count) == 1,
            !encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_GCM_GET_TAG, tagBytes, &tag) == 1
        else {
            // Other users of OpenSSL on this thread would take the error for theirs.
            ERR_clear_error()
            return nil
        }
        return output.dropLast()
    }
}

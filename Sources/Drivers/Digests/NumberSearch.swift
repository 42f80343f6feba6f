internal import CCrypto

extension Digest {
    /// Whether the SHA-256 of `prefix`, a decimal number of the range, and `suffix` begins with these 64 bits.
    package static func sha256(
        beginsWith wanted: UInt64, forNumberIn numbers: Range<UInt64>, between prefix: String, and suffix: String
    ) -> Bool {
        // Fetched once, because OpenSSL would otherwise look the algorithm up for each number.
        let (context, method) = (EVP_MD_CTX_new(), EVP_MD_fetch(nil, "SHA256", nil))
        let output = UnsafeMutablePointer<UInt64>.allocate(capacity: 4)
        defer {
            EVP_MD_CTX_free(context)
            EVP_MD_free(method)
            output.deallocate()
        }
        let (digest, wanted) = (UnsafeMutableRawPointer(output).assumingMemoryBound(to: UInt8.self), wanted.bigEndian)
        var number = numbers.lowerBound
        while number < numbers.upperBound {
            // Making a text takes longer than hashing it. So we count in place, until the number needs another digit.
            var text = Array("\(prefix)\(number)\(suffix)".utf8)
            let (count, first, last) = (text.count, prefix.utf8.count, text.count - suffix.utf8.count - 1)
            let (end, zero, nine) = (numbers.upperBound, UInt8(ascii: "0"), UInt8(ascii: "9"))
            let isFound = text.withUnsafeMutableBufferPointer { buffer in
                guard let text = buffer.baseAddress else { return false }
                while number < end {
                    let isDone =
                        EVP_DigestInit_ex(context, method, nil) == 1 && EVP_DigestUpdate(context, text, count) == 1
                        && EVP_DigestFinal_ex(context, digest, nil) == 1
                    precondition(isDone, "OpenSSL cannot compute SHA-256; check its configuration")
                    if output.pointee == wanted { return true }
                    number += 1
                    var place = last
                    while place >= first, text[place] == nine {
                        text[place] = zero
                        place -= 1
                    }
                    if place < first { break }
                    text[place] += 1
                }
                return false
            }
            if isFound { return true }
        }
        return false
    }
}

import HTTPTypes

/// The secret that clients must send.
package struct BearerToken: Sendable, CustomStringConvertible {
    package let bytes: [UInt8]

    /// Shorter tokens could be guessed.
    package static let bytesMin = 16
    package static let bytesMax = 1_000

    package init(_ text: String) throws(InvalidBearerToken) {
        bytes = Array(text.utf8)
        guard bytes.count >= Self.bytesMin else {
            throw InvalidBearerToken(
                description: "it has \(bytes.count) characters, but needs at least \(Self.bytesMin)")
        }
        guard bytes.count <= Self.bytesMax else {
            throw InvalidBearerToken(
                description: "it has \(bytes.count) characters, but at most \(Self.bytesMax) are allowed")
        }
        guard bytes.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw InvalidBearerToken(
                description: "it can contain only letters, digits and other visible ASCII characters, without spaces")
        }
    }

    /// The result of checking the header `Authorization` (RFC 6750, section 2.1).
    package enum Verdict {
        case valid, missing, malformed, wrong
    }

    package func verdict(on headers: HTTPFields) -> Verdict {
        guard let secret = Self.presented(in: headers) else {
            return headers.contains(.authorization) ? .malformed : .missing
        }
        return matches(Array(secret.utf8)) ? .valid : .wrong
    }

    /// The secret that a client has sent; nil if the header is missing or malformed.
    package static func presented(in headers: HTTPFields) -> String? {
        let fields = headers[values: .authorization]
        let parts = fields.first?.split(separator: " ", maxSplits: 1) ?? []
        return fields.count == 1 && parts.count == 2 && parts[0].lowercased() == "bearer" ? String(parts[1]) : nil
    }

    /// Compares in constant time, so that the response time does not reveal the token.
    private func matches(_ presented: [UInt8]) -> Bool {
        var difference = UInt(bitPattern: presented.count ^ bytes.count)
        for index in presented.indices { difference |= UInt(presented[index] ^ bytes[index % bytes.count]) }
        return difference == 0
    }

    package var description: String { "(not shown)" }
}

/// A text is not a valid token. The description does not contain the text, because it could be a secret.
package struct InvalidBearerToken: Error, Sendable, Equatable, CustomStringConvertible {
    package let description: String
}

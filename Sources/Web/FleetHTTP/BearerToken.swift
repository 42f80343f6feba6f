import FleetModel
import HTTPTypes

/// The secret that clients of the server for health and metrics must send.
package struct BearerToken: Sendable, CustomStringConvertible {
    private let bytes: [UInt8]

    /// Shorter tokens could be guessed.
    package static let bytesMin = 16
    package static let bytesMax = 1_000

    /// - Throws: an error that does not contain the text, because it could be a secret.
    package init(_ text: String) throws(InvalidSetting) {
        bytes = Array(text.utf8)
        guard bytes.count >= Self.bytesMin else {
            throw InvalidSetting("it has \(bytes.count) characters, but needs at least \(Self.bytesMin)")
        }
        guard bytes.count <= Self.bytesMax else {
            throw InvalidSetting("it has \(bytes.count) characters, but at most \(Self.bytesMax) are allowed")
        }
        guard bytes.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw InvalidSetting(
                "it can contain only letters, digits and other visible ASCII characters, without spaces")
        }
    }

    /// Whether the header `Authorization` has this token (RFC 6750, section 2.1).
    package func isPresented(in headers: HTTPFields) -> Bool {
        Self.presented(in: headers).map { matches(Array($0.utf8)) } ?? false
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

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Names one request that changes something. All copies of the request have the same id.
///
/// Any short text is an id. A UUID of version 7 (RFC 9562) also says when the request was first sent, so the fleet can tell a late
/// request from a new one.
package struct ChangeID: Sendable, Hashable, CustomStringConvertible {
    /// The header for it, over HTTP and AMQP.
    package static let header = "Idempotency-Key"
    package static let rule =
        "the header \(header) must have 1 to 200 printable ASCII characters without spaces, such as a UUID"

    package let description: String

    /// - Parameter sentAt: milliseconds since 1970.
    package init(sentAt: Int64 = WallClock.milliseconds) {
        let time = Array(String(sentAt | 1 << 48, radix: 16).dropFirst())
        description = "\(String(time[..<8]))-\(String(time[8...]))-7\(UUID().uuidString.lowercased().dropFirst(15))"
    }

    /// Nil if the text breaks the ``rule``.
    package init?(_ text: String) {
        guard (1...200).contains(text.utf8.count), text.utf8.allSatisfy({ (0x21..<0x7F).contains($0) }) else {
            return nil
        }
        description = text
    }

    /// An id without a time. Its request counts as sent when it reaches the database.
    package static func untimed() -> ChangeID { ChangeID(unchecked: UUID().uuidString) }

    private init(unchecked text: String) { description = text }

    /// Milliseconds since 1970, by the sender's clock.
    package var sentAt: Int64? {
        // The value of a header can be in quotes (RFC 8941).
        let text = description.filter { $0 != "\"" }
        guard let id = UUID(uuidString: text), id.uuid.6 >> 4 == 7 else { return nil }
        return Int64(text.prefix(13).filter { $0 != "-" }, radix: 16)
    }
}

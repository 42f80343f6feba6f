/// An absolute domain name; search lists are not used.
///
/// Names are case-insensitive and are stored in lower case.
package struct DNSName: Hashable, Sendable, CustomStringConvertible {
    /// The wire format: each label with its length before it, and an empty label at the end.
    package let wire: [UInt8]

    /// The longest name in wire format, in bytes.
    package static let bytesMax = 255
    /// The longest label, in bytes.
    package static let labelBytesMax = 63

    /// - Parameter wire: a valid name in wire format, in any case.
    init(checkedWire wire: [UInt8]) { self.wire = wire.map(Self.lowercased) }

    /// Parses a name, with or without the final dot. It can contain letters, digits, `-`, `_` and `/`, which reverse lookups use.
    package init(_ text: String) throws(NetworkError) {
        let isAllowed: (UInt8) -> Bool = { byte in
            switch byte {
            case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "A")...UInt8(ascii: "Z"),
                UInt8(ascii: "0")...UInt8(ascii: "9"), UInt8(ascii: "-"), UInt8(ascii: "_"), UInt8(ascii: "/"):
                true
            default: false
            }
        }
        var wire: [UInt8] = []
        let body = text.hasSuffix(".") ? text.dropLast() : text[...]
        for label in body.utf8.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false) {
            guard !label.isEmpty else {
                throw NetworkError(.badName, "a name cannot contain two dots in a row, or be empty")
            }
            guard label.count <= Self.labelBytesMax else {
                throw NetworkError(.badName, "each part of a name can have at most \(Self.labelBytesMax) characters")
            }
            guard label.allSatisfy(isAllowed) else {
                throw NetworkError(
                    .badName,
                    "a name can contain only letters a-z, digits, '-' and '_'; write others in their 'xn--' form")
            }
            wire.append(UInt8(label.count))
            wire += label
        }
        wire.append(0)
        guard wire.count <= Self.bytesMax else {
            throw NetworkError(.badName, "a name can have at most \(Self.bytesMax - 2) characters")
        }
        self.init(checkedWire: wire)
    }

    /// The name for a reverse lookup: `1.2.0.192.in-addr.arpa` for 192.0.2.1.
    package init(reverseOf endpoint: Endpoint) {
        let labels: [String] =
            endpoint.isIPv6
            ? endpoint.bytes.reversed().flatMap { byte in
                [String(byte & 0xF, radix: 16), String(byte >> 4, radix: 16)]
            } + ["ip6", "arpa"] : endpoint.bytes.reversed().map { "\($0)" } + ["in-addr", "arpa"]
        self.init(checkedWire: labels.flatMap { [UInt8($0.utf8.count)] + Array($0.utf8) } + [0])
    }

    package static let root = DNSName(checkedWire: [0])

    /// The labels, without lengths.
    package var labels: [ArraySlice<UInt8>] {
        var labels: [ArraySlice<UInt8>] = []
        var at = 0
        while wire[at] != 0 {
            let end = at + 1 + Int(wire[at])
            labels.append(wire[(at + 1)..<end])
            at = end
        }
        return labels
    }

    /// Whether this is `ancestor` or a name under it.
    package func isWithin(_ ancestor: DNSName) -> Bool {
        let mine = labels
        let theirs = ancestor.labels
        return mine.count >= theirs.count && mine.suffix(theirs.count).elementsEqual(theirs)
    }

    /// Without the final dot; `.` for the root. Special characters are written as `\DDD`.
    package var description: String {
        let labels = labels
        if labels.isEmpty { return "." }
        return labels.map { label in
            label.map { byte in
                switch byte {
                case 0x21...0x7E where byte != UInt8(ascii: ".") && byte != UInt8(ascii: "\\"):
                    String(UnicodeScalar(byte))
                default:
                    "\\" + String(repeating: "0", count: byte < 10 ? 2 : byte < 100 ? 1 : 0) + "\(byte)"
                }
            }.joined()
        }.joined(separator: ".")
    }

    static func lowercased(_ byte: UInt8) -> UInt8 {
        // Lengths are at most 63, which is less than any letter.
        byte >= UInt8(ascii: "A") && byte <= UInt8(ascii: "Z") ? byte | 0x20 : byte
    }
}

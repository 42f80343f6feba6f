internal import PortableC

/// An IPv4 or IPv6 address without a port.
package struct IPAddress: Sendable, Hashable, CustomStringConvertible {
    /// 4 or 16 bytes in network byte order.
    package let bytes: [UInt8]

    /// - Parameter bytes: 4 or 16 bytes.
    package init?(bytes: [UInt8]) {
        guard bytes.count == 4 || bytes.count == 16 else { return nil }
        self.bytes = bytes
    }

    /// Parses the usual notation, such as `192.0.2.1` or `2001:db8::1`. Does not accept names, zones (`fe80::1%eth0`), or the
    /// short, octal and hexadecimal forms that some parsers accept (`127.1`, `0177.0.0.1`).
    package init?(_ text: String) {
        // C would end the string at a NUL, Swift would not.
        guard !text.utf8.contains(0) else { return nil }
        // On macOS, `inet_pton` accepts zones and leading zeros.
        let last = text.utf8.split(separator: UInt8(ascii: ":")).last.map { Array($0) } ?? []
        let numbers = last.split(separator: UInt8(ascii: "."))
        let hasLeadingZero = numbers.count > 1 && numbers.contains { $0.count > 1 && $0.first == UInt8(ascii: "0") }
        guard !hasLeadingZero, !text.utf8.contains(UInt8(ascii: "%")) else { return nil }
        var bytes = [UInt8](repeating: 0, count: 16)
        if inet_pton(AF_INET, text, &bytes) == 1 {
            self.bytes = Array(bytes[..<4])
        } else if inet_pton(AF_INET6, text, &bytes) == 1 {
            self.bytes = bytes
        } else {
            return nil
        }
    }

    package var isIPv6: Bool { bytes.count == 16 }

    package var description: String {
        var text = [CChar](repeating: 0, count: Int(INET6_ADDRSTRLEN))
        let written = bytes.withUnsafeBytes {
            inet_ntop(isIPv6 ? AF_INET6 : AF_INET, $0.baseAddress, &text, socklen_t(text.count))
        }
        precondition(written != nil, "an address of 4 or 16 bytes always has a text form")
        return String(decoding: text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// The IPv4 address of a mapped one (`::ffff:192.0.2.1`); otherwise the address itself. The kernel uses IPv4 for mapped
    /// addresses, so both are the same destination.
    var unmapped: IPAddress {
        guard isIPv6, AddressBlock.mapped.contains(self) else { return self }
        return embeddedAddress(at: 12)
    }

    /// Four of the bytes as an IPv4 address.
    func embeddedAddress(at offset: Int) -> IPAddress {
        IPAddress(unchecked: Array(bytes[offset..<(offset + 4)]))
    }

    private init(unchecked bytes: [UInt8]) { self.bytes = bytes }
}

/// The supported record types. The raw values are the names in the RFCs.
package enum DNSRecordType: String, Sendable, Hashable, CaseIterable, Codable {
    case a = "A"
    case ns = "NS"
    case cname = "CNAME"
    case soa = "SOA"
    case ptr = "PTR"
    case mx = "MX"
    case txt = "TXT"
    case aaaa = "AAAA"
    case srv = "SRV"

    package var code: UInt16 {
        switch self {
        case .a: 1
        case .ns: 2
        case .cname: 5
        case .soa: 6
        case .ptr: 12
        case .mx: 15
        case .txt: 16
        case .aaaa: 28
        case .srv: 33
        }
    }

    private static let byCode = Dictionary(uniqueKeysWithValues: allCases.map { ($0.code, $0) })

    init?(code: UInt16) {
        guard let type = Self.byCode[code] else { return nil }
        self = type
    }
}

/// A query for all records of one type that a name has.
package struct DNSQuestion: Sendable, Hashable, CustomStringConvertible {
    package let name: DNSName
    package let type: DNSRecordType

    package init(_ name: DNSName, _ type: DNSRecordType) {
        self.name = name
        self.type = type
    }

    package var description: String { "\(name) \(type.rawValue)" }
}

/// One record of an answer.
package struct DNSRecord: Sendable, Hashable {
    package enum Data: Sendable, Hashable {
        /// A and AAAA: 4 or 16 bytes.
        case address([UInt8])
        /// CNAME, NS and PTR.
        case name(DNSName)
        case mail(preference: UInt16, exchange: DNSName)
        /// The strings of a TXT record, joined.
        case text([UInt8])
        case service(priority: UInt16, weight: UInt16, port: UInt16, target: DNSName)
        case authority(DNSAuthority)
    }

    package let name: DNSName
    package let type: DNSRecordType
    /// How long it can be cached, in seconds.
    package let ttl: UInt32
    package let data: Data

    /// The data as in zone files: `192.0.2.1`, `10 mail.example.org`, or a text without quotes. If a text is not UTF-8, invalid
    /// bytes are replaced; ``bytes`` has the original.
    package var text: String {
        switch data {
        case .address(let bytes): Endpoint(bytes: bytes, port: 0)?.address ?? ""
        case .name(let name): "\(name)"
        case .mail(let preference, let exchange): "\(preference) \(exchange)"
        case .text(let bytes): String(decoding: bytes, as: UTF8.self)
        case .service(let priority, let weight, let port, let target): "\(priority) \(weight) \(port) \(target)"
        case .authority(let soa):
            "\(soa.server) \(soa.mailbox) \(soa.serial) \(soa.refresh) \(soa.retry) \(soa.expire) \(soa.minimum)"
        }
    }

    /// The bytes of a TXT record that is not UTF-8; otherwise nil.
    package var bytes: [UInt8]? {
        guard case .text(let bytes) = data, String(validating: bytes, as: UTF8.self) == nil else { return nil }
        return bytes
    }

    /// The approximate memory that it takes, in bytes.
    var cost: Int {
        96 + name.wire.count
            + {
                switch data {
                case .address(let bytes), .text(let bytes): bytes.count
                case .name(let name), .mail(_, let name), .service(_, _, _, let name): name.wire.count
                case .authority(let soa): soa.server.wire.count + soa.mailbox.wire.count
                }
            }()
    }
}

/// A zone's SOA record.
package struct DNSAuthority: Sendable, Hashable {
    package let server: DNSName
    package let mailbox: DNSName
    package let serial: UInt32
    /// How often secondary servers check this zone, and how soon they retry after a failure, in seconds.
    package let refresh: UInt32
    package let retry: UInt32
    /// After how many seconds without contact to the primary a secondary server stops answering for the zone.
    package let expire: UInt32
    /// How long a negative answer can be cached, in seconds (RFC 2308).
    package let minimum: UInt32
}

/// Parses the wire format of RFC 1035. The input is untrusted: nothing is read past its end, compression pointers can only lead
/// backwards, and names have at most 255 bytes. So every message is parsed in limited time.
struct DNSReader {
    /// The message is not valid DNS.
    struct Malformed: Error, Equatable {
        let reason: String
    }

    private let bytes: [UInt8]
    private(set) var at: Int

    init(_ bytes: [UInt8], at: Int = 0) {
        self.bytes = bytes
        self.at = at
    }

    mutating func u8() throws(Malformed) -> UInt8 {
        guard at < bytes.count else { throw Malformed(reason: "it is truncated") }
        defer { at += 1 }
        return bytes[at]
    }

    mutating func u16() throws(Malformed) -> UInt16 { UInt16(try u8()) << 8 | UInt16(try u8()) }
    mutating func u32() throws(Malformed) -> UInt32 { UInt32(try u16()) << 16 | UInt32(try u16()) }

    mutating func take(_ count: Int) throws(Malformed) -> [UInt8] {
        guard count <= bytes.count - at else { throw Malformed(reason: "it is truncated") }
        defer { at += count }
        return Array(bytes[at..<(at + count)])
    }

    /// The bytes of a name, in their original case.
    mutating func nameBytes() throws(Malformed) -> [UInt8] {
        var wire: [UInt8] = []
        var position = at
        /// Where to continue after the first pointer.
        var after: Int?
        /// Each pointer must lead to before the part of the name that contains it. So there can be no loop.
        var bound = at
        while true {
            guard position < bytes.count else { throw Malformed(reason: "a name extends past the end") }
            let length = bytes[position]
            switch length & 0xC0 {
            case 0x00:
                guard position + 1 + Int(length) <= bytes.count else {
                    throw Malformed(reason: "a name extends past the end")
                }
                wire += bytes[position...(position + Int(length))]
                guard wire.count + (length == 0 ? 0 : 1) <= DNSName.bytesMax else {
                    throw Malformed(reason: "a name is longer than \(DNSName.bytesMax) bytes")
                }
                position += 1 + Int(length)
                if length == 0 {
                    at = after ?? position
                    return wire
                }
            case 0xC0:
                guard position + 1 < bytes.count else { throw Malformed(reason: "a name extends past the end") }
                let target = Int(length & 0x3F) << 8 | Int(bytes[position + 1])
                guard target < bound else { throw Malformed(reason: "a pointer in a name does not lead backwards") }
                after = after ?? position + 2
                bound = target
                position = target
            default: throw Malformed(reason: "a name has a label of an unknown type")
            }
        }
    }

    mutating func name() throws(Malformed) -> DNSName { DNSName(checkedWire: try nameBytes()) }

    /// - Returns: nil for a record of an unknown class or type.
    mutating func record() throws(Malformed) -> DNSRecord? {
        let name = try name()
        let type = DNSRecordType(code: try u16())
        let isInternet = try u16() == 1
        let ttl = try u32()
        let length = Int(try u16())
        let end = at + length
        guard end <= bytes.count else { throw Malformed(reason: "a record extends past the end") }
        guard let type, isInternet else {
            at = end
            return nil
        }
        let data = try data(type, end)
        guard at == end else { throw Malformed(reason: "a record has a wrong length") }
        // RFC 2181: a TTL with the highest bit set counts as 0.
        return DNSRecord(name: name, type: type, ttl: ttl > UInt32(Int32.max) ? 0 : ttl, data: data)
    }

    private mutating func data(_ type: DNSRecordType, _ end: Int) throws(Malformed) -> DNSRecord.Data {
        switch type {
        case .a: return .address(try take(4))
        case .aaaa: return .address(try take(16))
        case .cname, .ns, .ptr: return .name(try name())
        case .mx: return .mail(preference: try u16(), exchange: try name())
        case .srv: return .service(priority: try u16(), weight: try u16(), port: try u16(), target: try name())
        case .txt:
            var text: [UInt8] = []
            while at < end { text += try take(Int(try u8())) }
            return .text(text)
        case .soa:
            let server = try name()
            let mailbox = try name()
            return .authority(
                DNSAuthority(
                    server: server, mailbox: mailbox, serial: try u32(), refresh: try u32(), retry: try u32(),
                    expire: try u32(), minimum: try u32()))
        }
    }
}

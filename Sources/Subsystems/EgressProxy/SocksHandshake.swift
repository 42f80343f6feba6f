import AddressPolicy

/// Parses the handshake of a SOCKS 5 client (RFC 1928) as it arrives. It supports what browsers use: CONNECT without a password.
struct SocksHandshake {
    enum Step: Equatable {
        /// More bytes are needed.
        case wait
        /// Send this and continue.
        case answer([UInt8])
        case connect(host: String, port: UInt16)
        /// Send this and close: the client uses another protocol.
        case refuse([UInt8])
    }

    /// The status of a request.
    enum Reply: UInt8 {
        case succeeded = 0
        case failed = 1
        case notAllowed = 2
        case hostUnreachable = 4
        case connectionRefused = 5
        case timeout = 6
        case commandUnknown = 7
        case addressUnknown = 8

        /// The address in the reply is always 0, because clients do not use it.
        var bytes: [UInt8] { [5, rawValue, 0, 1, 0, 0, 0, 0, 0, 0] }
    }

    /// More bytes than the longest greeting (257) and request (262) together. Clients that send more before our answer are
    /// rejected.
    static let bytesMax = 1_024

    private var bytes: [UInt8] = []
    private var isGreeted = false

    /// Bytes after the request, which belong to the server.
    var rest: [UInt8] { bytes }

    mutating func take(_ more: some Sequence<UInt8>) -> Step {
        bytes += more
        let step = isGreeted ? request() : greeting()
        if step == .wait, bytes.count > Self.bytesMax { return .refuse([]) }
        return step
    }

    /// Format: version, number of methods, methods.
    private mutating func greeting() -> Step {
        guard let version = bytes.first else { return .wait }
        guard version == 5 else { return .refuse([]) }
        guard bytes.count >= 2, bytes.count >= 2 + Int(bytes[1]) else { return .wait }
        let methods = bytes[2..<(2 + Int(bytes[1]))]
        guard methods.contains(0) else { return .refuse([5, 0xff]) }
        bytes.removeFirst(2 + methods.count)
        isGreeted = true
        return .answer([5, 0])
    }

    /// Format: version, command, 0, address type, address, port.
    private mutating func request() -> Step {
        guard bytes.count >= 5 else { return .wait }
        guard bytes[0] == 5 else { return .refuse(Reply.failed.bytes) }
        guard bytes[1] == 1 else { return .refuse(Reply.commandUnknown.bytes) }
        let (start, count): (Int, Int)
        switch bytes[3] {
        case 1: (start, count) = (4, 4)
        case 3: (start, count) = (5, Int(bytes[4]))
        case 4: (start, count) = (4, 16)
        default: return .refuse(Reply.addressUnknown.bytes)
        }
        guard bytes.count >= start + count + 2 else { return .wait }
        let address = Array(bytes[start..<(start + count)])
        let port = UInt16(bytes[start + count]) << 8 | UInt16(bytes[start + count + 1])
        guard let host = bytes[3] == 3 ? Self.name(address) : IPAddress(bytes: address)?.description, port > 0 else {
            return .refuse(Reply.addressUnknown.bytes)
        }
        bytes.removeFirst(start + count + 2)
        return .connect(host: host, port: port)
    }

    /// A name, or an address as text. Rejects bytes that C functions could interpret differently.
    private static func name(_ bytes: [UInt8]) -> String? {
        guard (1...253).contains(bytes.count), bytes.allSatisfy({ (0x21...0x7e).contains($0) }) else { return nil }
        let text = String(decoding: bytes, as: UTF8.self)
        return text.hasPrefix("[") && text.hasSuffix("]") ? String(text.dropFirst().dropLast()) : text
    }
}

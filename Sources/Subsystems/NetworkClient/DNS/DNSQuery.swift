/// An encoded query. Three things protect against forged answers: a random id, random case of the letters in the name
/// (draft-vixie-dnsext-dns0x20), and a new socket.
struct DNSQuery: Sendable {
    let id: UInt16
    let question: DNSQuestion
    /// The bytes of the name, in the case in which they are sent.
    let nameBytes: [UInt8]
    /// The message, without the length prefix that TCP needs.
    let bytes: [UInt8]

    /// The largest answer over UDP; this size passes almost all networks without fragmentation.
    static let datagramBytesMax = 1_232

    /// - Parameters:
    ///   - usesEDNS: whether to announce the maximum size of the answer. A few old servers reject that.
    ///   - randomisesCase: for UDP. With TCP there is nothing to guess, and a few servers do not keep the case.
    init(
        _ question: DNSQuestion, usesEDNS: Bool, randomisesCase: Bool,
        using generator: inout some RandomNumberGenerator
    ) {
        self.question = question
        id = UInt16.random(in: .min ... .max, using: &generator)
        nameBytes = question.name.wire.map { byte in
            let isLetter = byte >= UInt8(ascii: "a") && byte <= UInt8(ascii: "z")
            return randomisesCase && isLetter && Bool.random(using: &generator) ? byte & ~0x20 : byte
        }
        var bytes: [UInt8] = []
        func put(_ value: UInt16) { bytes += [UInt8(value >> 8), UInt8(value & 0xFF)] }
        put(id)
        put(0x0100)  // recursion desired
        put(1)
        put(0)
        put(0)
        put(usesEDNS ? 1 : 0)
        bytes += nameBytes
        put(question.type.code)
        put(1)
        if usesEDNS {
            bytes.append(0)
            put(41)
            put(UInt16(Self.datagramBytesMax))
            put(0)
            put(0)
            put(0)
        }
        self.bytes = bytes
    }
}

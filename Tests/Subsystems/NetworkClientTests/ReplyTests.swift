import FleetModel
import TestSupport
import Testing

@testable import NetworkClient

private func wire(_ name: String) -> [UInt8] {
    name.split(separator: ".").flatMap { [UInt8($0.utf8.count)] + Array($0.utf8) } + [0]
}

private func number(_ value: Int, bytes: Int) -> [UInt8] {
    (0..<bytes).reversed().map { UInt8(value >> (8 * $0) & 0xFF) }
}

/// Encodes a record.
private func record(_ name: [UInt8], _ type: DNSRecordType, ttl: Int = 60, _ data: [UInt8]) -> [UInt8] {
    name + number(Int(type.code), bytes: 2) + [0, 1] + number(ttl, bytes: 4) + number(data.count, bytes: 2) + data
}

/// A compression pointer to the queried name.
private let pointer: [UInt8] = [0xC0, 12]

@Suite("Checks of name servers' replies")
struct ReplyTests {
    private let query: DNSQuery

    init() throws {
        var dice = SplitMix64(seed: 42)
        query = DNSQuery(
            DNSQuestion(try DNSName("www.example.org"), .a), usesEDNS: true, randomisesCase: true, using: &dice)
    }

    private func message(
        flags: Int = 0x8180, answers: [[UInt8]] = [], authorities: [[UInt8]] = [], question: [UInt8]? = nil
    ) -> [UInt8] {
        number(Int(query.id), bytes: 2) + number(flags, bytes: 2) + [0, 1] + number(answers.count, bytes: 2)
            + number(authorities.count, bytes: 2) + [0, 0] + (question ?? query.nameBytes + [0, 1, 0, 1])
            + (answers + authorities).flatMap { $0 }
    }

    private func answer(_ message: [UInt8]) throws -> DNSAnswer {
        guard case .answer(let answer) = DNSReply.evaluate(message, query) else {
            throw NetworkError(.noAnswer, "\(DNSReply.evaluate(message, query))")
        }
        return answer
    }

    private func soa(_ zone: String, ttl: Int, minimum: Int) -> [UInt8] {
        record(
            wire(zone), .soa, ttl: ttl,
            wire("ns") + wire("admin") + [UInt8](repeating: 0, count: 16)
                + number(minimum, bytes: 4))
    }

    @Test("A query has letters in random case, and announces a maximum size")
    func written() throws {
        #expect(query.nameBytes != query.question.name.wire)
        #expect(query.nameBytes.map(DNSName.lowercased) == query.question.name.wire)
        #expect(Array(query.bytes.suffix(11)) == [0, 0, 41, 0x04, 0xD0, 0, 0, 0, 0, 0, 0])
        #expect(Array(query.bytes[2..<12]) == [1, 0, 0, 1, 0, 0, 0, 0, 0, 1])
    }

    @Test("An answer with several addresses has the lowest TTL of them")
    func addresses() throws {
        let answer = try answer(
            message(answers: [
                record(pointer, .a, ttl: 300, [192, 0, 2, 1]), record(pointer, .a, ttl: 20, [192, 0, 2, 2]),
            ]))
        #expect(answer.records.map(\.text) == ["192.0.2.1", "192.0.2.2"])
        #expect((answer.status, answer.ttl) == (.found, 20))
    }

    @Test("Aliases are followed, whatever the order of the records")
    func aliases() throws {
        let answer = try answer(
            message(answers: [
                record(wire("c.net"), .a, ttl: 300, [192, 0, 2, 1]),
                record(wire("B.net"), .cname, ttl: 7, wire("C.NET")),
                record(pointer, .cname, ttl: 100, wire("b.net")),
            ]))
        #expect(answer.aliases.map(\.text) == ["b.net", "c.net"])
        #expect(answer.records.map(\.text) == ["192.0.2.1"])
        #expect(answer.ttl == 7)
        #expect(answer.canonicalName(of: query.question).description == "c.net")
    }

    @Test("Records of unrelated names are ignored")
    func strangers() throws {
        let stranger = record(wire("bank.org"), .a, [203, 0, 113, 66])
        let answer = try answer(message(answers: [stranger, record(pointer, .a, [192, 0, 2, 1]), stranger]))
        #expect(answer.records.map(\.text) == ["192.0.2.1"])
        #expect(try self.answer(message(answers: [stranger])).status == .noData)
    }

    @Test("Records of another class or an unknown type are ignored")
    func unknown() throws {
        var chaos = record(pointer, .a, [203, 0, 113, 66])
        chaos[5] = 3
        let odd = pointer + [0xFF, 0xFE, 0, 1, 0, 0, 0, 60, 0, 2, 1, 2]
        #expect(
            try answer(message(answers: [chaos, odd, record(pointer, .a, [192, 0, 2, 1])])).records.map(\.text)
                == ["192.0.2.1"])
    }

    @Test("The TTL of a negative answer is the lower of the SOA record's TTL and minimum")
    func negative() throws {
        let flags = 0x8183
        let gone = try answer(message(flags: flags, authorities: [soa("example.org", ttl: 60, minimum: 30)]))
        #expect((gone.status, gone.ttl) == (.noName, 30))
        #expect(
            try answer(message(flags: flags, authorities: [soa("example.org", ttl: 10, minimum: 30)])).ttl == 10)
        #expect(try answer(message(authorities: [soa("", ttl: 60, minimum: 30)])).status == .noData)
    }

    @Test("A negative answer without an SOA record of the name's zone has no TTL")
    func negativeWithoutZone() throws {
        #expect(try answer(message(flags: 0x8183)).ttl == nil)
        let foreign = soa("elsewhere.net", ttl: 60, minimum: 60)
        #expect(try answer(message(flags: 0x8183, authorities: [foreign])).ttl == nil)
    }

    @Test("An alias without its target needs another query, unless the answer has an SOA record")
    func openAlias() throws {
        let alias = record(pointer, .cname, wire("b.net"))
        guard case .alias(let open) = DNSReply.evaluate(message(answers: [alias]), query) else {
            Issue.record("it was accepted as an answer")
            return
        }
        #expect(open.canonicalName(of: query.question).description == "b.net")
        let closed = try answer(message(answers: [alias], authorities: [soa("net", ttl: 9, minimum: 9)]))
        #expect((closed.status, closed.ttl) == (.noData, 9))
    }

    @Test("Replies to other queries are ignored")
    func ignored() throws {
        let good = message(answers: [record(pointer, .a, [192, 0, 2, 1])])
        func isIgnored(_ bytes: [UInt8]) -> Bool {
            if case .ignored = DNSReply.evaluate(bytes, query) { true } else { false }
        }
        var otherID = good
        otherID[0] ^= 1
        #expect(isIgnored(otherID))
        var isQuery = good
        isQuery[2] &= 0x7F
        #expect(isIgnored(isQuery))
        #expect(isIgnored(message(question: wire("other.org") + [0, 1, 0, 1])))
        #expect(isIgnored(message(question: query.nameBytes + [0, 28, 0, 1])))
        #expect(isIgnored(message(question: query.nameBytes + [0, 1, 0, 3])))
        for length in 0..<12 { #expect(isIgnored(Array(good.prefix(length)))) }
        #expect(!isIgnored(good))
    }

    @Test("A truncated answer, or one that changes the case of letters, must be repeated over TCP")
    func byStream() {
        let lower = query.question.name.wire + [0, 1, 0, 1]
        #expect(DNSReply.evaluate(message(question: lower), query) == .caseChanged)
        #expect(DNSReply.evaluate(message(flags: 0x8380), query) == .truncated)
    }

    @Test("A truncated message is never accepted, and nothing is read past its end")
    func cut() {
        let good = message(
            answers: [record(pointer, .cname, wire("b.net")), record(wire("b.net"), .a, [192, 0, 2, 1])])
        for length in 12..<good.count {
            #expect(!DNSReply.evaluate(Array(good.prefix(length)), query).isFinal, "\(length)")
        }
    }

    @Test(
        "Pointers past the end, forwards, to themselves or in a loop are malformed",
        arguments: [[0xC0, 0xFF], [0xC0, 33], [0xC0, 35], [0xC1, 0x00], [0x40, 0x00], [0x80, 1]] as [[UInt8]])
    func pointers(_ name: [UInt8]) {
        // The record starts at byte 33, after the header (12 bytes), the name (17), type and class.
        guard
            case .refused(let why) = DNSReply.evaluate(
                message(answers: [record(name, .a, [192, 0, 2, 1])]), query)
        else {
            Issue.record("not malformed")
            return
        }
        #expect(why.contains("malformed"))
    }

    @Test("A name that exceeds 255 bytes because of pointers is malformed")
    func longName() {
        // Each label points back to the previous one, so a few bytes would expand to a long name.
        var bytes: [UInt8] = [0]
        var last = 0
        for _ in 0..<200 {
            let at = bytes.count
            bytes += [3, 97, 98, 99, 0xC0 | UInt8(last >> 8), UInt8(last & 0xFF)]
            last = at
        }
        var reader = DNSReader(bytes, at: last)
        #expect(throws: DNSReader.Malformed.self) { try reader.nameBytes() }
    }

    @Test("Aliases in a loop are malformed")
    func circle() {
        let reply = DNSReply.evaluate(
            message(answers: [
                record(pointer, .cname, wire("b.net")), record(wire("b.net"), .cname, query.nameBytes),
            ]), query)
        guard case .refused(let why) = reply else {
            Issue.record("\(reply)")
            return
        }
        #expect(why.contains("loop"))
    }

    @Test("Records with a wrong length are malformed")
    func lengths() {
        for data in [[1, 2, 3], [1, 2, 3, 4, 5]] as [[UInt8]] {
            #expect(!DNSReply.evaluate(message(answers: [record(pointer, .a, data)]), query).isFinal)
        }
        #expect(!DNSReply.evaluate(message(answers: [record(pointer, .cname, wire("b.net") + [0])]), query).isFinal)
    }

    @Test("A TTL with the highest bit set counts as 0")
    func negativeTTL() throws {
        #expect(try answer(message(answers: [record(pointer, .a, ttl: 0x8000_0001, [1, 2, 3, 4])])).ttl == 0)
    }

    @Test("A text that is not UTF-8 keeps its bytes")
    func textBytes() throws {
        func record(_ bytes: [UInt8]) throws -> DNSRecord {
            DNSRecord(name: try DNSName("x.org"), type: .txt, ttl: 1, data: .text(bytes))
        }
        #expect(try record([0x61, 0xff]).bytes == [0x61, 0xff])
        #expect(try record([0x61, 0xff]).text == "a\u{fffd}")
        #expect(try record(Array("ä".utf8)).bytes == nil)
    }

    @Test("MX, TXT, SRV and SOA records are parsed")
    func others() throws {
        var dice = SplitMix64(seed: 42)
        let cases: [(DNSRecordType, [UInt8], String)] = [
            (.mx, [0, 10] + wire("mail.org"), "10 mail.org"), (.txt, [2, 97, 98, 1, 99], "abc"),
            (.srv, [0, 1, 0, 2, 0, 80] + wire("h.org"), "1 2 80 h.org"), (.ptr, wire("h.org"), "h.org"),
            (.ns, wire("ns.org"), "ns.org"), (.aaaa, [0x20, 1] + [UInt8](repeating: 0, count: 13) + [1], "2001::1"),
            (
                .soa, wire("ns") + wire("admin") + [7, 7_200, 900, 1_209_600, 300].flatMap { number($0, bytes: 4) },
                "ns admin 7 7200 900 1209600 300"
            ),
        ]
        for (type, data, text) in cases {
            let query = DNSQuery(
                DNSQuestion(try DNSName("x.org"), type), usesEDNS: false, randomisesCase: true, using: &dice)
            let bytes =
                number(Int(query.id), bytes: 2) + [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0] + query.nameBytes
                + number(Int(type.code), bytes: 2) + [0, 1] + record(pointer, type, data)
            guard case .answer(let answer) = DNSReply.evaluate(bytes, query) else {
                Issue.record("\(type): \(DNSReply.evaluate(bytes, query))")
                continue
            }
            #expect(answer.records.map(\.text) == [text])
        }
    }
}

@Suite("Fuzz: name servers")
struct NameServerFuzzTests {
    @Test("Any input from a name server is handled, and accepted records are valid")
    func fuzz() async throws {
        let name = try DNSName("www.example.org")
        let names = [pointer, wire("b.net"), wire("example.org"), wire(""), [3, 0x2E, 0xFF, 0] + pointer]
        try await Fuzz.check("DNS answers", 20_000) { random in
            let type = random.pick(DNSRecordType.allCases)
            let query = DNSQuery(
                DNSQuestion(name, type), usesEDNS: false, randomisesCase: random.chance(oneIn: 2), using: &random)
            func data(_ type: DNSRecordType) -> [UInt8] {
                switch type {
                case .a: random.bytes(4...4)
                case .aaaa: random.bytes(16...16)
                case .cname, .ns, .ptr: random.pick(names)
                case .mx: random.bytes(2...2) + random.pick(names)
                case .srv: random.bytes(6...6) + random.pick(names)
                case .txt: [3] + random.bytes(3...3) + [0]
                case .soa: random.pick(names) + random.pick(names) + random.bytes(20...20)
                }
            }
            let counts = (Int.random(in: 0...6, using: &random), Int.random(in: 0...2, using: &random))
            let records = (0..<(counts.0 + counts.1)).flatMap { index in
                let kind = index < counts.0 ? random.pick([type, type, .cname]) : .soa
                return record(random.pick(names), kind, ttl: random.pick([0, 60, 0x8000_0000]), data(kind))
            }
            let head =
                number(random.pick([0x8180, 0x8180, 0x8183, 0x8380]), bytes: 2) + [0, 1, 0, UInt8(counts.0)]
                + [0, UInt8(counts.1), 0, 0] + query.nameBytes + number(Int(type.code), bytes: 2) + [0, 1]
            let message = number(Int(query.id), bytes: 2) + random.mutated(head + records, words: names)
            guard case .answer(let answer) = DNSReply.evaluate(message, query) else { return }
            try Fuzz.demand(answer.aliases.count <= DNSReply.aliasesMax, "\(answer.aliases.count) aliases")
            for record in answer.aliases + answer.records {
                try Fuzz.demand(record.type == .txt || !record.text.isEmpty, "\(record) has no text")
                try Fuzz.demand(record.ttl <= Int32.max, "\(record) has an invalid TTL")
            }
        }
    }
}

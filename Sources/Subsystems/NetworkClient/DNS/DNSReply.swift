/// The answer of a name server.
package struct DNSAnswer: Sendable, Equatable {
    package enum Status: Sendable, Equatable {
        case found
        /// The name exists, but has no record of this type.
        case noData
        /// The name does not exist.
        case noName
    }

    package internal(set) var status: Status
    /// The CNAME records from the queried name to the last one, in order.
    package internal(set) var aliases: [DNSRecord]
    /// The records of the requested type, for the name at the end of the aliases.
    package internal(set) var records: [DNSRecord]
    /// How long it can be cached, in seconds; nil for a negative answer without a TTL.
    package internal(set) var ttl: UInt32?

    /// The name at the end of the aliases.
    package func canonicalName(of question: DNSQuestion) -> DNSName {
        if case .name(let target)? = aliases.last?.data { target } else { question.name }
    }

    /// The approximate memory that it takes, in bytes.
    var cost: Int { (aliases + records).reduce(128) { $0 + $1.cost } }
}

/// Checks the reply to a query. This code is pure, and it alone decides what to trust.
///
/// It uses the records of the queried name, and of the names that its CNAME records lead to. It also uses the SOA record of a
/// zone that contains the last name. All other records are ignored.
enum DNSReply: Equatable {
    /// Not a reply to this query, and possibly forged: wait for the real one.
    case ignored(String)
    /// The case of the name's letters changed: the reply is forged, or the server does not keep the case. Ask again over TCP.
    case caseChanged
    /// The reply did not fit into a datagram: ask again over TCP.
    case truncated
    /// The server does not support EDNS, or considers the query malformed.
    case ednsRefused
    /// The server failed or refused to answer: ask another one.
    case refused(String)
    case answer(DNSAnswer)
    /// The name is an alias, and its target must still be queried.
    case alias(DNSAnswer)

    static let aliasesMax = 16
    /// Maximum number of records to use from one reply. A message has at most 64 KiB.
    static let recordsMax = 1_000

    static func evaluate(_ bytes: [UInt8], _ query: DNSQuery) -> DNSReply {
        var reader = DNSReader(bytes)
        do {
            guard try reader.u16() == query.id else { return .ignored("wrong id") }
            let flags = try reader.u16()
            // It must be a response (bit 15) to a standard query (bits 14 to 11).
            guard flags & 0xF800 == 0x8000 else { return .ignored("not a response") }
            let counts = (try reader.u16(), try reader.u16(), try reader.u16(), try reader.u16())
            let code = flags & 0xF
            // A server that could not parse the question may leave it out.
            if counts.0 == 0, code == 1 || code == 4 { return .ednsRefused }
            guard counts.0 == 1 else { return .ignored("not one question") }
            let name = try reader.nameBytes()
            guard name.map(DNSName.lowercased) == query.question.name.wire,
                try reader.u16() == query.question.type.code,
                try reader.u16() == 1
            else { return .ignored("wrong question") }
            guard name == query.nameBytes else { return .caseChanged }
            switch code {
            case 0, 3: break
            case 1, 4: return .ednsRefused
            case 2: return .refused("the server failed (SERVFAIL)")
            case 5: return .refused("the server refused to answer (REFUSED)")
            default: return .refused("the server answered with code \(code)")
            }
            if flags & 0x0200 != 0 { return .truncated }
            return try read(&reader, query.question, isNoName: code == 3, answers: counts.1, authorities: counts.2)
        } catch {
            return reader.at < 12 ? .ignored("not a DNS message") : .refused("the answer is malformed: \(error.reason)")
        }
    }

    private static func read(
        _ reader: inout DNSReader, _ question: DNSQuestion, isNoName: Bool, answers: UInt16, authorities: UInt16
    ) throws(DNSReader.Malformed) -> DNSReply {
        var byName: [DNSName: [DNSRecord]] = [:]
        for _ in 0..<answers {
            guard let record = try reader.record(), record.type == question.type || record.type == .cname else {
                continue
            }
            byName[record.name, default: []].append(record)
        }
        var answer = DNSAnswer(status: .found, aliases: [], records: [], ttl: nil)
        var name = question.name
        var seen: Set<DNSName> = [name]
        while true {
            let here = byName[name] ?? []
            answer.records = here.filter { $0.type == question.type }
            if !answer.records.isEmpty { break }
            guard let alias = here.first(where: { $0.type == .cname }), case .name(let target) = alias.data else {
                break
            }
            answer.aliases.append(alias)
            guard seen.insert(target).inserted else {
                throw DNSReader.Malformed(reason: "the aliases form a loop")
            }
            guard answer.aliases.count <= aliasesMax else { throw DNSReader.Malformed(reason: "too many aliases") }
            name = target
        }
        guard answer.records.count <= recordsMax else { throw DNSReader.Malformed(reason: "too many records") }
        let ttl = (answer.aliases + answer.records).map(\.ttl).min()
        if !answer.records.isEmpty {
            answer.ttl = ttl
            return .answer(answer)
        }
        var negative: UInt32?
        for _ in 0..<authorities {
            guard let record = try reader.record(), case .authority(let soa) = record.data, name.isWithin(record.name)
            else { continue }
            negative = min(record.ttl, soa.minimum)
            break
        }
        if !isNoName, negative == nil, !answer.aliases.isEmpty {
            answer.ttl = ttl
            return .alias(answer)
        }
        answer.status = isNoName ? .noName : .noData
        answer.ttl = negative.map { min($0, ttl ?? $0) }
        return .answer(answer)
    }
}

/// Queries name servers until one answers. Each try has its own socket, id and timeout.
struct DNSExchange: Sendable {
    let servers: [Endpoint]
    let tryTimeout: Duration
    let tries: Int
    let readiness: Readiness
    let observe: @Sendable (ResolverEvent) -> Void

    /// Maximum number of datagrams to ignore before a try fails, so that a flood of forged ones cannot keep a task busy.
    static let ignoredMax = 64

    /// - Returns: `answer` or `alias`.
    func ask(_ question: DNSQuestion) async throws(NetworkError) -> DNSReply {
        var errors: [String] = []
        var usesEDNS = true
        var serverIndex = 0
        for _ in 0..<tries {
            let server = servers[serverIndex % servers.count]
            let reply: DNSReply
            do {
                reply = try await ask(question, server, usesEDNS: usesEDNS)
            } catch {
                if error.kind == .cancelled || error.kind == .closed { throw error }
                errors.append(error.message)
                serverIndex += 1
                continue
            }
            switch reply {
            case .answer, .alias: return reply
            case .ednsRefused where usesEDNS:
                // Try the same server again without EDNS.
                usesEDNS = false
            case .ednsRefused:
                errors.append("\(server): the server does not understand the query")
                serverIndex += 1
            case .refused(let reason):
                errors.append("\(server): \(reason)")
                serverIndex += 1
            // The call above never returns these.
            case .ignored, .caseChanged, .truncated:
                errors.append("\(server): no usable answer")
                serverIndex += 1
            }
        }
        throw NetworkError(
            .noAnswer, "no name server answered the query for \(question): \(errors.joined(separator: "; "))")
    }

    private func ask(_ question: DNSQuestion, _ server: Endpoint, usesEDNS: Bool) async throws(NetworkError)
        -> DNSReply
    {
        let begin = ContinuousClock.now
        do throws(NetworkError) {
            var reply = try await askOverUDP(question, server, usesEDNS: usesEDNS)
            if reply == .truncated || reply == .caseChanged {
                reply = try await askOverTCP(question, server, usesEDNS: usesEDNS)
            }
            observe(.asked(ContinuousClock.now - begin, isAnswered: reply.isFinal))
            return reply
        } catch {
            observe(.asked(ContinuousClock.now - begin, isAnswered: false))
            throw error
        }
    }

    private func askOverUDP(_ question: DNSQuestion, _ server: Endpoint, usesEDNS: Bool)
        async throws(NetworkError) -> DNSReply
    {
        // A cryptographic generator, so that an observer cannot predict ids and ports.
        var random = SystemRandomNumberGenerator()
        let query = DNSQuery(question, usesEDNS: usesEDNS, randomisesCase: true, using: &random)
        let deadline = ContinuousClock.now + tryTimeout
        let socket = try Socket(.datagrams, to: server)
        _ = try socket.send(query.bytes[...])
        var ignored = 0
        while ignored <= Self.ignoredMax {
            guard try await readiness.wait(socket, for: .read, until: deadline) != nil else {
                throw NetworkError(.timeout, "\(server): no answer within \(tryTimeout)")
            }
            guard case .bytes(let bytes) = try socket.receive(atMost: DNSQuery.datagramBytesMax) else {
                // Longer than we allow, so it is not the answer to our query.
                ignored += 1
                continue
            }
            let reply = DNSReply.evaluate(bytes, query)
            if case .ignored = reply {
                ignored += 1
                continue
            }
            return reply
        }
        throw NetworkError(.noAnswer, "\(server): more than \(Self.ignoredMax) datagrams that do not answer the query")
    }

    private func askOverTCP(_ question: DNSQuestion, _ server: Endpoint, usesEDNS: Bool)
        async throws(NetworkError) -> DNSReply
    {
        observe(.retriedOverTCP)
        var random = SystemRandomNumberGenerator()
        let query = DNSQuery(question, usesEDNS: usesEDNS, randomisesCase: false, using: &random)
        let deadline = ContinuousClock.now + tryTimeout
        let stream = SocketStream(try Socket(.stream, to: server), readiness, until: deadline)
        _ = try await stream.connected()
        let length = UInt16(query.bytes.count)
        try await stream.send([UInt8(length >> 8), UInt8(length & 0xFF)] + query.bytes)
        let head = try await stream.receive(exactly: 2)
        let bytes = try await stream.receive(exactly: Int(head[0]) << 8 | Int(head[1]))
        return DNSReply.evaluate(bytes, query)
    }
}

extension DNSReply {
    var isFinal: Bool {
        switch self {
        case .answer, .alias: true
        case .ignored, .caseChanged, .truncated, .ednsRefused, .refused: false
        }
    }
}

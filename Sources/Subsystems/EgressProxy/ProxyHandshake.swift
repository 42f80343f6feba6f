import AddressPolicy

/// Translates the start of a browser's connection for an outbound HTTP proxy. After the head of the proxy's answer, bytes pass
/// unchanged.
///
/// Most proxies allow tunnels (CONNECT) only to port 443. So a plain HTTP request is sent with its full URL instead, and its
/// connection ends after the response. The host in that URL is the one that the policy has checked, never one from the request.
struct ProxyHandshake {
    enum Stage {
        /// Waiting for the browser's first bytes, which show its protocol.
        case request
        /// Waiting for the answer to CONNECT. The browser's bytes are held back.
        case tunnel
        /// Waiting for the head of the response to a plain request.
        case response
        case done
    }

    private static let headBytesMax = 256 << 10
    private static let headEnd = Array("\r\n\r\n".utf8)

    let proxy: OutboundProxy
    /// The target's host and port.
    private let authority: String
    private(set) var stage = Stage.request
    private var request: [UInt8] = []
    private var answer: [UInt8] = []

    init(_ proxy: OutboundProxy, host: String, port: UInt16) {
        self.proxy = proxy
        authority = OutboundProxy.authority(host, port)
    }

    /// - Returns: the bytes for the proxy.
    mutating func take(fromClient bytes: some Sequence<UInt8>) -> [UInt8] {
        guard stage == .request else { return Array(bytes) }
        request += bytes
        // An HTTP method begins with a letter. TLS does not.
        guard let first = request.first, first >= UInt8(ascii: "A") else { return openTunnel() }
        guard let end = request.firstRange(of: Self.headEnd) else {
            return request.count > Self.headBytesMax ? openTunnel() : []
        }
        var lines = Self.lines(request[..<end.lowerBound])
        let words = lines.first?.split(separator: " ") ?? []
        // A WebSocket needs a tunnel too (RFC 6455, 4.1).
        guard words.count == 3, words[1].hasPrefix("/"), !lines.contains(where: { $0.hasPrefix("Upgrade:") }) else {
            return openTunnel()
        }
        stage = .response
        defer { request = [] }
        lines[0] = "\(words[0]) http://\(authority)\(words[1]) \(words[2])"
        lines.removeAll { $0.hasPrefix("Connection:") }
        return head(lines + ["Connection: close"]) + request[end.upperBound...]
    }

    mutating func take(fromProxy bytes: some Sequence<UInt8>) throws(ProxyFailure) -> (
        forClient: [UInt8], forProxy: [UInt8]
    ) {
        answer += bytes
        let end = answer.firstRange(of: Self.headEnd)
        if end == nil, answer.count <= Self.headBytesMax { return ([], []) }
        var lines = Self.lines(answer[..<(end?.lowerBound ?? 0)])
        guard let end, let code = lines.first?.split(separator: " ").dropFirst().first, let status = Int(code) else {
            throw ProxyFailure(unusable: proxy, "its answer is not HTTP")
        }
        defer { stage = .done }
        if stage != .response {
            guard stage == .tunnel, (200...299).contains(status) else { throw ProxyFailure(proxy, status: status) }
            return (Array(answer[end.upperBound...]), request)
        }
        let headers = lines.dropFirst().map { (line: String) -> (String, String) in
            let name = line.prefix { $0 != ":" }
            return (String(name), String(line.dropFirst(name.count + 1).drop { $0 == " " }))
        }
        if let failure = ProxyFailure(proxy, status: status, headers: headers) { throw failure }
        // Some proxies close the connection without saying so. The browser must not send a second request on it.
        lines.insert("Connection: close", at: 1)
        return (Self.bytes(lines) + answer[end.upperBound...], [])
    }

    private mutating func openTunnel() -> [UInt8] {
        stage = .tunnel
        return head(["CONNECT \(authority) HTTP/1.1", "Host: \(authority)"])
    }

    private func head(_ lines: [String]) -> [UInt8] { Self.bytes(lines + [proxy.authorization].compactMap { $0 }) }

    /// Reads a head as ISO-8859-1, so that ``bytes(_:)`` restores every byte.
    private static func lines(_ head: ArraySlice<UInt8>) -> [String] {
        head.split { $0 == 0x0d || $0 == 0x0a }.map { String(String.UnicodeScalarView($0.map { Unicode.Scalar($0) })) }
    }

    private static func bytes(_ lines: [String]) -> [UInt8] {
        lines.joined(separator: "\r\n").unicodeScalars.map { UInt8(truncatingIfNeeded: $0.value) } + headEnd
    }
}

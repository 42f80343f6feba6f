internal import PortableC

/// The system could not tell whether a name has addresses, for example because no name server answered.
package struct LookupError: Error, CustomStringConvertible {
    package let description: String
}

extension IPAddress {
    /// Resolves a name as the machine's other programs do (`getaddrinfo`: hosts file, name servers). It blocks.
    ///
    /// - Returns: the addresses, most preferred first; none if the name does not exist or has no address.
    @Sendable package static func lookUp(_ host: String) throws(LookupError) -> [IPAddress] {
        var hints = addrinfo()
        hints.ai_socktype = gaia_stream_socket
        hints.ai_family = AF_UNSPEC
        var list: UnsafeMutablePointer<addrinfo>?
        let code = getaddrinfo(host, nil, &hints, &list)
        if code == EAI_NONAME || code == gaia_no_address { return [] }
        guard code == 0 else {
            throw LookupError(description: "cannot resolve \(host): \(String(cString: gai_strerror(code)))")
        }
        defer { freeaddrinfo(list) }
        var addresses: [IPAddress] = []
        var entry = list
        while let info = entry?.pointee {
            let raw = UnsafeRawPointer(info.ai_addr)
            if let raw, let address = read(socketAddress: raw), !addresses.contains(address) {
                addresses.append(address)
            }
            entry = info.ai_next
        }
        return addresses
    }

    /// Reads a `sockaddr`; nil if it is neither IPv4 nor IPv6.
    package static func read(socketAddress raw: UnsafeRawPointer) -> IPAddress? {
        switch Int32(raw.load(as: sockaddr.self).sa_family) {
        case AF_INET:
            withUnsafeBytes(of: raw.load(as: sockaddr_in.self).sin_addr) { IPAddress(bytes: Array($0)) }
        case AF_INET6:
            withUnsafeBytes(of: raw.load(as: sockaddr_in6.self).sin6_addr) { IPAddress(bytes: Array($0)) }
        default: nil
        }
    }
}

package import AddressPolicy

/// A resolved address. The guard of ``CurlMulti`` checks it just before a socket is opened.
package struct CurlAddress: Sendable, Hashable, CustomStringConvertible {
    package let ip: IPAddress
    package let port: UInt16
    /// The host in the URL, in lower case. An IPv6 address has no brackets.
    package let urlHost: String

    package init(_ ip: IPAddress, port: UInt16, urlHost: String) {
        self.ip = ip
        self.port = port
        self.urlHost = urlHost
    }

    /// `192.0.2.1:443` or `[2001:db8::1]:443`.
    package var description: String { ip.isIPv6 ? "[\(ip)]:\(port)" : "\(ip):\(port)" }
}

extension CurlConfiguration {
    /// Makes all connections follow a policy, and use its proxy.
    ///
    /// - Parameter onRefusal: called for each refusal, on the client's thread. It must return at once.
    package mutating func follow(
        _ policy: AddressPolicy, onRefusal: @escaping @Sendable (AddressKind) -> Void = { _ in }
    ) {
        resolveGuard = { address in
            guard case .refused(let kind) = policy.judge(address.ip, host: address.urlHost) else { return true }
            onRefusal(kind)
            return false
        }
        guard policy.proxy != nil else { return }
        router = { url, addresses in
            let route = policy.route(to: url.host, port: url.port, addresses: addresses)
            if case .refused(let kind) = route { onRefusal(kind) }
            return route
        }
    }
}

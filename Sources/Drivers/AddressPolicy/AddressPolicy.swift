/// # AddressPolicy
///
/// Decides which addresses a worker may connect to for its jobs. The URL in a job may come from an untrusted source, and a worker
/// can reach internal networks and the cloud's metadata service. So by default it connects only to public addresses, to prevent
/// server-side request forgery (CWE-918).
///
/// ```
///  name in a URL ──resolver──▶ address ──▶ AddressPolicy.judge ──▶ connect, or refuse with the address's kind
///                                            1. host or address is in the allow-list: yes
///                                            2. address is global: yes
///                                            3. no
/// ```
///
/// It checks the address just before the connection, never the text of a URL. So it also covers names that resolve to another
/// address after a check (DNS rebinding), unusual notations (`2130706433`, `0177.1`) and redirects. Call it for every new
/// connection. A pooled one was checked when it was opened.
package struct AddressPolicy: Sendable, Hashable {
    package enum Verdict: Sendable, Hashable {
        case allowed
        case refused(AddressKind)
    }

    /// Always allowed, whatever their kind.
    package let blocks: [AddressBlock]
    /// Host names in lower case. All their addresses are allowed.
    package let hosts: Set<String>
    /// The proxy through which connections go. If it is set, ask ``route(to:port:addresses:)`` first.
    package var proxy: OutboundProxy?

    /// Allows only global addresses.
    package static let globalOnly = AddressPolicy(blocks: [], hosts: [])

    /// - Parameter entries: addresses (`192.0.2.1`), ranges (`10.0.0.0/8`, `fd00::/8`) and host names (`intranet.example`). A
    ///   host name is trusted whatever it resolves to, so use only names whose DNS records you control.
    package init(allowing entries: [String]) throws(InvalidAddress) {
        var blocks: [AddressBlock] = []
        var hosts: Set<String> = []
        for entry in entries {
            if let host = Self.hostName(entry) { hosts.insert(host) } else { blocks.append(try AddressBlock(entry)) }
        }
        self.init(blocks: blocks, hosts: hosts)
    }

    private init(blocks: [AddressBlock], hosts: Set<String>) {
        self.blocks = blocks
        self.hosts = hosts
    }

    /// - Parameters:
    ///   - address: the address to connect to.
    ///   - host: the host in the URL, if it is a name.
    package func judge(_ address: IPAddress, host: String? = nil) -> Verdict {
        let reached = address.unmapped
        if let host, hosts.contains(Self.normal(host)) { return .allowed }
        if blocks.contains(where: { $0.contains(reached) || $0.contains(address) }) { return .allowed }
        let kind = reached.kind
        return kind == .global ? .allowed : .refused(kind)
    }

    /// The entry as a host name; nil if it is none. Some parsers read `127.1` or `0x7f.1` as an address. Such entries are invalid
    /// here, because the last label of a name is never a number.
    static func hostName(_ entry: String) -> String? {
        let name = normal(entry)
        let labels = name.split(separator: ".", omittingEmptySubsequences: false)
        guard let last = labels.last, name.utf8.count <= 253, labels.allSatisfy(isLabel) else { return nil }
        let isNumber = last.utf8.allSatisfy { $0 >= 0x30 && $0 <= 0x39 } || last.hasPrefix("0x")
        return isNumber ? nil : name
    }

    private static func isLabel(_ label: Substring) -> Bool {
        (1...63).contains(label.utf8.count) && label.first != "-" && label.last != "-"
            && label.utf8.allSatisfy {
                ($0 >= 0x61 && $0 <= 0x7a) || ($0 >= 0x30 && $0 <= 0x39) || $0 == 0x2d || $0 == 0x5f
            }
    }

    /// Lower case, without the final dot of a fully qualified name.
    static func normal(_ host: String) -> String {
        let lower = host.lowercased()
        return lower.hasSuffix(".") ? String(lower.dropLast()) : lower
    }
}

import AddressPolicy
import FleetModel
import FleetWeb
import NIOCore

/// The settings `registry.…`.
struct RegistrySettings: SettingGroup {
    /// Empty for all private ranges.
    var allow: [AddressBlock] = []
    var ports = 1...65_535
    var address: IPAddress?
    /// For development: an empty `registry.allow` also allows this machine.
    var allowsLoopback = false
    /// The ports of the database and the broker, beginning with the usual ones of PostgreSQL, PgBouncer and RabbitMQ. No address can
    /// have them, because a server can have addresses that we do not know.
    var serverPorts: Set<Int> = [5432, 6432, 4369, 5671, 5672, 15671, 15672, 15691, 15692, 25672]

    static let sections = ["registry": "The service registry (docs/how-to/registry.md)."]

    static let settings: [Setting<RegistrySettings>] = [
        .value(
            "registry.allow", \.allow, .list, example: "[10.1.0.0/16, 127.0.0.1]",
            "The addresses that instances can have. Without it, all private ranges, but not loopback."
        ) { try SettingDescription.parts(of: $0).map { try AddressBlock($0) } },
        .value("registry.ports", \.ports, fallback: "1-65535", "The ports that instances can have.") { text in
            let ends = text.split(separator: "-").map { UInt16($0) }
            guard ends.count == 2, let low = ends[0], let high = ends[1], 0 < low, low <= high else {
                throw InvalidSetting("write a range of ports, such as 8000-8999")
            }
            return Int(low)...Int(high)
        },
        .value(
            "registry.address", \.address, example: "10.1.0.7",
            "The address that this process registers. Without it, the one that it listens on, or the machine's first."
        ) { text in
            guard let address = IPAddress(text) else { throw InvalidSetting("write an IP address, such as 10.1.0.7") }
            return address
        },
    ]

    /// Checks where an instance wants the gateways to send requests.
    func check(_ address: IPAddress, port: Int) throws(Problem) {
        let blocks = allow.filter { $0.contains(address) }
        let isAllowed: Bool
        switch address.kind {
        case .metadata, .linkLocal, .unspecified, .multicast, .broadcast, .transition:
            throw Problem(
                .forbidden, "no instance can have the \(address.kind.rawValue) address \(address); use its own")
        // The ranges for IPv4 would not apply to ::ffff:10.0.0.1.
        case _ where address.isIPv6 && address.description.contains("."):
            throw Problem(.forbidden, "write \(address) as an IPv4 address")
        // Programs trust what comes from their own machine, so a wide range such as 0.0.0.0/0 is not enough.
        case .loopback: isAllowed = allow.isEmpty ? allowsLoopback : blocks.contains { $0.base.kind == .loopback }
        case let kind: isAllowed = allow.isEmpty ? kind == .private : !blocks.isEmpty
        }
        guard isAllowed else { throw Problem(.forbidden, "\(address) is not allowed; add it to registry.allow") }
        guard !serverPorts.contains(port) else {
            throw Problem(.forbidden, "\(port) is a port of the database or the broker; give your service another one")
        }
        guard ports.contains(port) else {
            throw Problem(.forbidden, "use a port from \(ports.lowerBound) to \(ports.upperBound) (registry.ports)")
        }
    }

    /// The address at which others can reach this process.
    func ownAddress(listeningOn host: String?) throws -> String {
        if let address { return address.description }
        if let host, let bound = try SocketAddress.makeAddressResolvingHost(host, port: 0).ipAddress,
            IPAddress(bound)?.kind != .unspecified
        {
            return bound
        }
        let own = try System.enumerateDevices().compactMap { $0.address?.ipAddress.flatMap { IPAddress($0) } }
            .filter { $0.kind != .loopback && $0.kind != .linkLocal }
        return (own.first { !$0.isIPv6 } ?? (host == "0.0.0.0" ? nil : own.first))?.description ?? "127.0.0.1"
    }
}

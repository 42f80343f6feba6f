import FleetModel
import NetworkClient

/// The parameters of `network.probe.v1`.
public struct ProbeParameters: JobParameters {
    public static let type: JobType = "network.probe.v1"
    public static let outputSchema = JSONSchema.inferred(from: ProbeOutput.self)

    /// A name or an address.
    public var host: String
    public var port: Int
    /// Whether to make a TLS handshake. When absent, only on port 443.
    public var tls: Bool?
    /// The name for SNI and for checking the certificate; the host when absent.
    public var serverName: String?
    /// The time limit for the whole probe, 1 to 60,000; 10,000 when absent.
    public var timeoutMilliseconds: Int?
    /// What the job needs to succeed. With `nothing`, the default, it succeeds even if the host cannot be reached.
    public var require: Requirement?

    public enum Requirement: String, Codable, Sendable, CaseIterable {
        case nothing
        /// The connection succeeded.
        case connected
        /// The connection succeeded, and the certificate is valid for the name.
        case verified
    }

    enum CodingKeys: String, CodingKey {
        case host, port, tls, require
        case serverName = "server_name"
        case timeoutMilliseconds = "timeout_ms"
    }

    public static let timeoutMillisecondsDefault = 10_000
    public static let timeoutMillisecondsMax = 60_000

    public static let schema = JSONSchema.object(
        [
            "host": .string(description: "a name or an address", lengthMax: 254),
            "port": .integer(min: 1, max: 65_535),
            "tls": .boolean(description: "whether to make a TLS handshake; when absent, only on port 443"),
            "server_name": .string(
                description: "name for SNI and for checking the certificate; the host when absent",
                lengthMax: 254),
            "timeout_ms": .integer(
                description: "for the whole probe; \(timeoutMillisecondsDefault) when absent", min: 1,
                max: timeoutMillisecondsMax),
            "require": .string(
                description: "what the job needs to succeed; nothing when absent",
                values: Requirement.allCases.map(\.rawValue)),
        ], required: ["host", "port"])

    public init(
        host: String, port: Int, tls: Bool? = nil, serverName: String? = nil, timeoutMilliseconds: Int? = nil,
        require: Requirement? = nil
    ) {
        self.host = host
        self.port = port
        self.tls = tls
        self.serverName = serverName
        self.timeoutMilliseconds = timeoutMilliseconds
        self.require = require
    }

    public func validate() throws(InvalidParameters) {
        guard (1...65_535).contains(port) else { throw InvalidParameters("'port' must be from 1 to 65535") }
        try Self.check(host, "host")
        if let serverName { try Self.check(serverName, "server_name") }
        if let timeoutMilliseconds, !(1...Self.timeoutMillisecondsMax).contains(timeoutMilliseconds) {
            throw InvalidParameters("'timeout_ms' must be from 1 to \(Self.timeoutMillisecondsMax)")
        }
        if require == .verified, !usesTLS {
            throw InvalidParameters("'require' can be 'verified' only with 'tls': true")
        }
    }

    var usesTLS: Bool { tls ?? (port == 443) }

    private static func check(_ host: String, _ member: String) throws(InvalidParameters) {
        if Endpoint(address: host, port: 0) != nil { return }
        do throws(NetworkError) { _ = try DNSName(host) } catch {
            throw InvalidParameters("'\(member)' is neither a name nor an address: \(error.message)")
        }
    }
}

/// The output of `network.probe.v1`.
public struct ProbeOutput: Codable, Sendable {
    public struct Certificate: Codable, Sendable {
        public let subject: String
        public let issuer: String
        /// Names and addresses, at most 100 of them.
        public let names: [String]
        /// How many names it has in all.
        public let nameCount: Int
        /// A time in RFC 3339 format.
        public let notBefore: String?
        public let notAfter: String?
        /// Whole days until it expires, by this worker's clock; negative if it has expired.
        public let daysLeft: Int?
        /// SHA-256 of the certificate, in hexadecimal.
        public let fingerprint: String

        enum CodingKeys: String, CodingKey {
            case subject, issuer, names, fingerprint
            case nameCount = "name_count"
            case notBefore = "not_before"
            case notAfter = "not_after"
            case daysLeft = "days_left"
        }
    }

    public struct TLS: Codable, Sendable {
        public let version: String?
        public let cipher: String?
        public let handshakeMilliseconds: Double?
        /// Whether the certificate is valid for the name.
        public let verified: Bool
        /// Why it is not valid, or why the handshake failed.
        public let flaw: String?
        public let certificate: Certificate?
        public let chainLength: Int

        enum CodingKeys: String, CodingKey {
            case version, cipher, verified, flaw, certificate
            case handshakeMilliseconds = "handshake_ms"
            case chainLength = "chain_length"
        }
    }

    public let host: String
    public let port: Int
    /// Whether the connection succeeded.
    public let reachable: Bool
    /// The connected address, or the last one tried.
    public let address: String?
    /// Why the connection failed.
    public let error: String?
    public let resolveMilliseconds: Double
    public let connectMilliseconds: Double?
    public let tls: TLS?

    enum CodingKeys: String, CodingKey {
        case host, port, reachable, address, error, tls
        case resolveMilliseconds = "resolve_ms"
        case connectMilliseconds = "connect_ms"
    }
}

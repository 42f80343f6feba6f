import FleetModel
import NetworkClient

/// The parameters of `network.probe.v1`.
package struct ProbeParameters: JobParameters {
    package static let type: JobType = "network.probe.v1"
    package static let outputSchema = JSONSchema.inferred(from: ProbeOutput.self)

    /// A name or an address.
    package var host: String
    package var port: Int
    /// Whether to make a TLS handshake. When absent, only on port 443.
    package var tls: Bool?
    /// The name for SNI and for checking the certificate; the host when absent.
    package var serverName: String?
    /// The time limit for the whole probe, 1 to 60,000; 10,000 when absent.
    package var timeoutMilliseconds: Int?
    /// What the job needs to succeed. With `nothing`, the default, it succeeds even if the host cannot be reached.
    package var require: Requirement?

    package enum Requirement: String, Codable, Sendable, CaseIterable {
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

    package static let timeoutMillisecondsDefault = 10_000
    package static let timeoutMillisecondsMax = 60_000

    package static let schema = JSONSchema.object(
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
        ], required: ["host", "port"], additional: false)

    package init(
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

    package func validate() throws(InvalidParameters) {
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
package struct ProbeOutput: Codable, Sendable {
    package struct Certificate: Codable, Sendable {
        package let subject: String
        package let issuer: String
        /// Names and addresses, at most 100 of them.
        package let names: [String]
        /// How many names it has in all.
        package let nameCount: Int
        /// A time in RFC 3339 format.
        package let notBefore: String?
        package let notAfter: String?
        /// Whole days until it expires, by this worker's clock; negative if it has expired.
        package let daysLeft: Int?
        /// SHA-256 of the certificate, in hexadecimal.
        package let fingerprint: String

        enum CodingKeys: String, CodingKey {
            case subject, issuer, names, fingerprint
            case nameCount = "name_count"
            case notBefore = "not_before"
            case notAfter = "not_after"
            case daysLeft = "days_left"
        }
    }

    package struct TLS: Codable, Sendable {
        package let version: String?
        package let cipher: String?
        package let handshakeMilliseconds: Double?
        /// Whether the certificate is valid for the name.
        package let verified: Bool
        /// Why it is not valid, or why the handshake failed.
        package let flaw: String?
        package let certificate: Certificate?
        package let chainLength: Int

        enum CodingKeys: String, CodingKey {
            case version, cipher, verified, flaw, certificate
            case handshakeMilliseconds = "handshake_ms"
            case chainLength = "chain_length"
        }
    }

    package let host: String
    package let port: Int
    /// Whether the connection succeeded.
    package let reachable: Bool
    /// The connected address, or the last one tried.
    package let address: String?
    /// Why the connection failed.
    package let error: String?
    package let resolveMilliseconds: Double
    package let connectMilliseconds: Double?
    package let tls: TLS?

    enum CodingKeys: String, CodingKey {
        case host, port, reachable, address, error, tls
        case resolveMilliseconds = "resolve_ms"
        case connectMilliseconds = "connect_ms"
    }
}

@testable import FleetStack

/// A private broker that listens with TLS too, with certificates created for it.
package struct SecureBroker: Sendable {
    package let broker: PrivateBroker
    /// The port for TLS.
    package let port: UInt16
    private let authority: TestAuthority

    /// The settings in `options` override those for TLS.
    package static func start(_ options: PrivateBroker.Options) async throws -> SecureBroker {
        let directory = try StateDirectory(options.directory)
        let account = try PrivateBroker.account()
        try directory.claim(for: account)
        let authority = TestAuthority(directory: directory.file("tls"))
        try await authority.make(serverAccount: account)
        let port = try Ports(count: 1).numbers[0]
        let settings: [String: String] = [
            "listeners.ssl.default": "127.0.0.1:\(port)",
            "ssl_options.cacertfile": authority.authority,
            "ssl_options.certfile": authority.server,
            "ssl_options.keyfile": authority.serverKey,
            // A client certificate is optional, but is checked if there is one.
            "ssl_options.verify": "verify_peer",
            "ssl_options.fail_if_no_peer_cert": "false",
        ]
        var options = options
        options.settings = settings.merging(options.settings) { $1 }
        let broker = try await PrivateBroker.start(options)
        return SecureBroker(broker: broker, port: port, authority: authority)
    }

    /// The broker's `amqpURL` with TLS.
    package var url: String { PrivateBroker.url("amqps", [port], password: broker.password) }

    /// The certificate authority to trust with ``url``.
    package var authorityFile: String { authority.authority }

    /// A client certificate that the broker accepts, and its key.
    package var clientCertificate: (certificate: String, key: String) { (authority.client, authority.clientKey) }
}

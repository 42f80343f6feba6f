import FleetWeb
import PostgresClient

/// What a gateway needs besides the state in the database.
package struct GatewayConfiguration: Sendable {
    package let name: String
    let settings: GatewaySettings
    let database: PostgresConfiguration
    /// `HOST:PORT`.
    package let listen: String
    package var statsListen: String?
    /// With the secrets read from their files.
    let jwt: JWTSettings
    var connectionsMax = GatewaySettings.connectionsDefault
    package var traceRatio = 1.0
    package var startWait: Duration = .seconds(60)
    /// For `gaia up`: HAProxy prints nothing, and ends with this process even if that is killed.
    package var isEmbedded = false

    var scheme: String { settings.tlsFile == nil ? "http" : "https" }
    package var url: String { "\(scheme)://\(listen)" }

    /// The default depends only on the address, so that a restarted controller finds its HAProxy.
    var directory: String {
        settings.directory ?? "/tmp/gaia-gateway-" + String(listen.map { $0.isLetter || $0.isNumber ? $0 : "-" })
    }
    var socket: String { settings.socket ?? "\(directory)/master.sock" }
    var startsHAProxy: Bool { settings.socket == nil }
}

/// HAProxy or its files cannot be used. The description says what to do.
package struct GatewayError: Error, CustomStringConvertible {
    package let description: String
    init(_ description: String) { self.description = description }
}

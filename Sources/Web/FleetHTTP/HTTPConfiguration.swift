import AMQPClient
import FleetModel
import FleetWorker
import FoundationEssentials
import PostgresClient

/// The address, connections and limits of the HTTP interface.
@dynamicMemberLookup
package struct HTTPConfiguration: Sendable {
    package var address: HTTPAddress
    package var token: BearerToken
    package var amqp: AMQPConfiguration
    package var database: PostgresConfiguration
    /// Shown in the broker's and the database's lists of connections.
    package var name: String
    /// Can be used as properties of this type: `configuration.waitsMax`.
    package var settings = HTTPSettings()
    package var shared = SharedSettings()
    package var pull = PullSettings()
    package var live = LiveSettings()
    package var registry = RegistrySettings()
    /// Checks the tokens of the clients of live events.
    package var signer: TokenSigner
    /// `worker.slow_ms` and `worker.retry_age_s` also apply to the jobs of pull workers.
    package var worker = WorkerSettings()
    package var host = ProcessInfo.processInfo.hostName
    /// Whether to wait for the broker and the database before listening. If not, requests get 503 until they are there.
    package var awaitsServers = true
    /// How long a request can wait for the broker or the database.
    package var backendTimeout: Duration = .seconds(8)
    /// How long the body of a request can take to arrive.
    package var bodyTimeout: Duration = .seconds(20)
    /// How long a connection can be idle between requests, and how long the head of a request can take to arrive.
    package var idleTimeout: Duration = .seconds(60)

    /// The values of `wait` that a client can send, in seconds, as in `openapi.json`.
    package static let waitRange = 0...60
    /// The maximum number of jobs in one request.
    package static let jobsMax = 1_000
    /// The memory for the bodies of all current requests, as a multiple of the largest body.
    package static let bodyBudgetFactor = 16
    /// The maximum number of connections that wait to be accepted.
    static let backlog = 1_024
    /// The maximum number of headers in a request.
    static let headersMax = 100
    /// The maximum size of the headers.
    static let headerBytesMax = 16 << 10
    /// If the response is sent before the whole body has arrived, the rest is read and discarded for this long. Otherwise the
    /// client might not get the response.
    static let lingeringTime: Duration = .seconds(5)

    package init(
        address: HTTPAddress, token: BearerToken, amqp: AMQPConfiguration, database: PostgresConfiguration, name: String
    ) {
        self.address = address
        self.token = token
        signer = token.signer
        self.amqp = amqp
        self.database = database
        self.name = name
    }

    package subscript<Value>(dynamicMember path: WritableKeyPath<HTTPSettings, Value>) -> Value {
        get { settings[keyPath: path] }
        set { settings[keyPath: path] = newValue }
    }

    package subscript<Value>(dynamicMember path: WritableKeyPath<SharedSettings, Value>) -> Value {
        get { shared[keyPath: path] }
        set { shared[keyPath: path] = newValue }
    }
}

/// The settings `http.…`.
package struct HTTPSettings: SettingGroup {
    package var listen: String?
    package var token: String?
    package var tokenFile: String?
    package var connectionsMax = 4_000
    package var waitsMax = 1_000
    package var waitMax: Duration = .seconds(60)
    package var bodyBytesMax = 4 << 20

    package init() {}

    /// Where `gaia web` listens if `http.listen` is not set.
    package static let listenDefault = "127.0.0.1:8080"

    package static let sections = [
        "http": "The HTTP API, which gaia web serves (docs/http.md)."
    ]

    package static let settings: [Setting<HTTPSettings>] = [
        .text(
            "http.listen", \.listen, example: listenDefault,
            "The address to listen on. Without it gaia web uses \(listenDefault), and gaia up a free port. To serve other machines, use a proxy with TLS."
        ),
        .text(
            "http.token", \.token, example: "a-long-random-text",
            "The bearer token for clients, at least 16 characters. It is safer in GAIA_HTTP_TOKEN or http.token_file."
        ),
        .text(
            "http.token_file", \.tokenFile, example: "/run/secrets/gaia-http-token", "A file that contains the token."),
        .number(
            "http.connections", \.connectionsMax, 1...100_000,
            "The maximum number of open connections. Clients of live events can use three quarters of them."),
        .number(
            "http.waits", \.waitsMax, 1...100_000,
            "The maximum number of requests that wait for a result, and of claims that wait for a job."),
        .duration("http.wait_ms", \.waitMax, 1...60_000, "The longest time that a request can wait for a job."),
        .number(
            "http.body_bytes", \.bodyBytesMax, 1_024...268_435_456,
            "The largest request body. It must be larger than limits.payload_bytes, or the largest jobs are rejected."),
    ]
}

/// A host and a port to listen on.
package struct HTTPAddress: Sendable, Equatable, CustomStringConvertible {
    package let host: String
    /// 0 means any free port.
    package let port: Int

    package init(host: String, port: Int) {
        self.host = host
        self.port = port
    }

    /// Reads `127.0.0.1:8080`, `localhost:8080` or `[::1]:8080`.
    package init(parsing text: String) throws(InvalidHTTPAddress) {
        guard let colon = text.lastIndex(of: ":"), let port = UInt16(text[text.index(after: colon)...]) else {
            throw InvalidHTTPAddress(text: text)
        }
        var host = text[..<colon]
        if host.hasPrefix("["), host.hasSuffix("]") {
            host = host.dropFirst().dropLast()
        } else if host.contains(":") {
            throw InvalidHTTPAddress(text: text)
        }
        guard !host.isEmpty, host.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw InvalidHTTPAddress(text: text)
        }
        self.init(host: String(host), port: Int(port))
    }

    /// Whether only this machine can connect to it.
    package var isLoopback: Bool { host == "localhost" || host == "::1" || host.hasPrefix("127.") }

    package var description: String { host.contains(":") ? "[\(host)]:\(port)" : "\(host):\(port)" }
}

/// A text is not an address to listen on.
package struct InvalidHTTPAddress: Error, Sendable, Equatable, CustomStringConvertible {
    package let text: String
    package var description: String {
        "'\(text)' is not an address to listen on; write host and port, such as 127.0.0.1:8080 or [::1]:8080"
    }
}

/// The server could not listen on its address.
package struct HTTPListenError: Error, Sendable, CustomStringConvertible {
    package let address: HTTPAddress
    /// Whether another process uses the port. Otherwise the address itself is wrong.
    package let isTaken: Bool
    let reason: String

    package var description: String {
        isTaken
            ? "\(address) is already used by another process; choose another port, or stop that process"
            : "cannot listen on \(address): \(reason)"
    }
}

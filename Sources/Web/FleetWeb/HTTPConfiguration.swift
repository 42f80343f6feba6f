import AMQPClient
import AllCapabilities
import FleetDuties
import FleetModel
import FleetStore
import FoundationEssentials
import PostgresClient

/// The address, connections and limits of the HTTP interface.
package struct HTTPConfiguration: ProcessConfiguration {
    package var address: HTTPAddress
    package var amqp: AMQPConfiguration
    package var database: PostgresConfiguration
    /// Shown in the broker's and the database's lists of connections.
    package var name: String
    package var settings = HTTPSettings()
    package var shared = SharedSettings()
    package var jwt = JWTSettings()
    /// The setting `pages.url`.
    package var site: String?
    package var grants = GrantKinds()
    /// The job types that it stores in the ledger, and what it needs in the broker, before it listens.
    package var jobTypes: [JobDefinition] = []
    package var topology = AMQPTopology()
    /// What checks the jobs that it enqueues, and the types whose code it can ask.
    package var jobCheck = JobCheck()
    package var definitions: @Sendable () async throws -> [JobDefinition] = { [] }
    /// The parts of the ledger that it waits for.
    package var schemas: [Schema] = [.engine, .web]
    /// Whether it runs in `gaia up`, where parts can have laxer defaults.
    package var isDevelopment = false
    package var host = ProcessInfo.processInfo.hostName
    /// Whether to wait for the broker and the database before listening. If not, requests get 503 until they are there.
    package var awaitsServers = true
    /// How long a request can wait for the broker or the database.
    package var backendTimeout: Duration = .seconds(8)
    /// How long the body of a request can take to arrive.
    package var bodyTimeout: Duration = .seconds(20)
    /// How long a connection can be idle between requests, and how long the head of a request can take to arrive.
    package var idleTimeout: Duration = .seconds(60)

    /// The values of `wait` that a client can send, in seconds.
    package static let waitRange = 0...60
    /// The memory for the bodies of all current requests. Forms of the pages do not depend on `http.body_bytes`.
    package var bodyBudget: Int { 16 * max(settings.bodyBytesMax, 256 << 10) }

    package init(
        address: HTTPAddress, amqp: AMQPConfiguration, database: PostgresConfiguration, name: String
    ) {
        self.address = address
        self.amqp = amqp
        self.database = database
        self.name = name
    }

}

/// The settings `http.…`.
package struct HTTPSettings: SettingGroup {
    package var listen: String?
    package var connectionsMax = 4_000
    package var waitsMax = 2_000
    package var waitMax: Duration = .seconds(60)
    package var bodyBytesMax = 4 << 20
    package var uploadBytesMax = 16 << 30
    package var unfinishedJobsMax = 100_000

    package init() {}

    /// Where `gaia web` listens if `http.listen` is not set.
    package static let listenDefault = "127.0.0.1:8080"

    package static let sections = [
        "http": "The HTTP API, which gaia web serves (docs/reference/http.md)."
    ]

    package static let settings: [Setting<HTTPSettings>] = [
        .text(
            "http.listen", \.listen, example: listenDefault,
            "The address to listen on. Without it gaia web uses \(listenDefault), and gaia up a free port. To serve other machines, use a proxy with TLS."
        ),
        .number(
            "http.connections", \.connectionsMax, 1...100_000,
            "The maximum number of open connections. WebSockets and event streams can use three quarters of them."),
        .number(
            "http.waits", \.waitsMax, 1...100_000,
            "The maximum number of requests that wait, such as for a result or a job. One token can have half of them."),
        .number(
            "http.unfinished_jobs", \.unfinishedJobsMax, 1...100_000_000,
            "The maximum number of unfinished jobs and schedules of one token. A user can have a tenth."),
        .duration("http.wait_ms", \.waitMax, 1...60_000, "The longest time that a request can wait for a job."),
        .number(
            "http.body_bytes", \.bodyBytesMax, 1_024...268_435_456,
            "The largest request body. It must be larger than limits.payload_bytes and limits.output_bytes."),
        .number("http.upload_bytes", \.uploadBytesMax, 1...(64 << 30), "The largest file that a client can put."),
    ]
}

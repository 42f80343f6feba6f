// What a program that sends jobs imports. It connects the client of GAIAFleetJobs to a broker.

import AMQPClient
@_exported import FleetModel
@_exported import GAIAFleetJobs
@_exported import Logging
@_exported import ServiceLifecycle

extension FleetClient: Service {
    /// - Parameters:
    ///   - configuration: the broker. Its `connectionName` is stored with each job, as the producer.
    ///   - middleware: called around each `send`.
    ///   - timeout: how long `send` waits for each step: the first connection, the broker's confirm, the dispatcher's answer.
    package init(
        _ configuration: AMQPConfiguration, web: WebAccess? = nil, middleware: [any JobMiddleware] = [],
        timeout: Duration = .seconds(30), payloadBytesMax: Int = DefaultLimits.payloadBytes,
        logger: Logger = Logger(label: "gaia.client")
    ) {
        self.init(
            transport: BrokerTransport(configuration, web: web, timeout: timeout, logger: logger),
            name: configuration.connectionName, middleware: middleware, payloadBytesMax: payloadBytesMax,
            traceparent: { Self.currentTraceparent })
    }

    /// Creates a client. It connects at its first use.
    ///
    /// - Parameters:
    ///   - url: the broker, such as `amqp://user:password@localhost:5672/gaia`.
    ///   - name: the producer's name in the ledger and in RabbitMQ's management UI.
    ///   - web: only for what reads or changes the ledger. A request there is repeated for `timeout`.
    ///   - middleware: called around each `send`.
    ///   - timeout: how long `send` waits for each step: the first connection, the broker's confirm, the dispatcher's answer.
    ///   - payloadBytesMax: `send` refuses a larger payload. Give it if your fleet has changed `limits.payload_bytes` from 1 MiB.
    ///   - logger: gets the client's log lines.
    /// - Throws: if the URL is not valid.
    public init(
        url: String, name: String = "gaia client", web: WebAccess? = .environment, middleware: [any JobMiddleware] = [],
        timeout: Duration = .seconds(30), payloadBytesMax: Int = 1 << 20, logger: Logger = Logger(label: "gaia.client")
    ) throws {
        var configuration = try AMQPConfiguration(url: url)
        configuration.connectionName = name
        self.init(
            configuration, web: web, middleware: middleware, timeout: timeout, payloadBytesMax: payloadBytesMax,
            logger: logger)
    }

    /// Keeps the client connected until a graceful shutdown, or until the task is cancelled. Then it closes the connections, and
    /// the calls that still wait for the broker throw. The client also works before and after this, because each use connects it.
    ///
    /// - Throws: an error of the broker that a retry cannot fix, such as a wrong password.
    public func run() async throws {
        try await cancelWhenGracefulShutdown { try await transport.run() }
    }
}

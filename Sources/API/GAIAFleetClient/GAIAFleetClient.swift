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
        timeout: Duration = .seconds(30),
        logger: Logger = Logger(label: "gaia.client")
    ) {
        self.init(
            transport: BrokerTransport(configuration, web: web, timeout: timeout, logger: logger),
            name: configuration.connectionName, middleware: middleware, traceparent: { Self.currentTraceparent })
    }

    /// Creates a client. It connects when it runs.
    ///
    /// - Parameters:
    ///   - url: the broker, such as `amqp://user:password@localhost:5672/gaia`.
    ///   - name: the producer's name in the ledger and in RabbitMQ's management UI.
    ///   - web: only for what reads or changes the ledger. A request there is repeated for `timeout`.
    ///   - middleware: called around each `send`.
    ///   - timeout: how long `send` waits for each step: the first connection, the broker's confirm, the dispatcher's answer.
    ///   - logger: gets the client's log lines.
    /// - Throws: if the URL is not valid.
    public init(
        url: String, name: String = "gaia client", web: WebAccess? = .environment, middleware: [any JobMiddleware] = [],
        timeout: Duration = .seconds(30), logger: Logger = Logger(label: "gaia.client")
    ) throws {
        var configuration = try AMQPConfiguration(url: url)
        configuration.connectionName = name
        self.init(configuration, web: web, middleware: middleware, timeout: timeout, logger: logger)
    }

    /// Keeps the client connected until a graceful shutdown, or until the task is cancelled. Call it once.
    ///
    /// - Throws: an error of the broker that a retry cannot fix, such as a wrong password.
    public func run() async throws {
        try await cancelWhenGracefulShutdown { try await transport.run() }
    }
}

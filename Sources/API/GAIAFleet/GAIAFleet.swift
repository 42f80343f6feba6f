// What a service that runs jobs imports. GAIAFleet.docc has the overview.

@_exported import FleetConfiguration
@_exported import FleetWorker
@_exported import GAIAFleetClient

extension Worker {
    /// Creates a worker from the settings. It connects when it runs. If `worker.subsystems` is set, it runs only the handlers
    /// of those subsystems.
    ///
    /// - Parameters:
    ///   - settings: the servers, and the settings `worker.…`, such as the number of slots.
    ///   - definitions: the job types and their handlers.
    ///   - subsystems: more handlers, which have resources. The worker closes them in this order when it ends.
    ///   - logger: gets the worker's log lines.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid, a type has two handlers, or a schedule is not valid. Also if a
    ///   variable such as `GAIA_ADMIN_LISTEN` asks for something that needs `Monitoring`.
    public convenience init(
        _ settings: FleetConfiguration, definitions: [JobDefinition] = [], subsystems: [any Subsystem] = [],
        logger: Logger
    ) throws(ConfigurationError) {
        let own = try settings.ownWorker(
            definitions: definitions, subsystems: subsystems, logger: logger, isMonitored: false)
        self.init(own.configuration, definitions: definitions, subsystems: subsystems, logger: own.logger)
    }
}

extension FleetClient {
    /// Creates a client for the broker of the settings. It connects at its first use.
    ///
    /// - Parameters:
    ///   - settings: has `amqp.url`, `amqp.password_file` and `limits.payload_bytes`.
    ///   - name: the producer's name in the ledger and in RabbitMQ's management UI.
    ///   - web: only for what reads or changes the ledger. A request there is repeated for `timeout`.
    ///   - middleware: called around each `send`.
    ///   - timeout: how long `send` waits for each step: the first connection, the broker's confirm, the dispatcher's answer.
    ///   - logger: gets the client's log lines.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid.
    public init(
        _ settings: FleetConfiguration, name: String, web: WebAccess? = .environment,
        middleware: [any JobMiddleware] = [],
        timeout: Duration = .seconds(30), logger: Logger
    ) throws(ConfigurationError) {
        self.init(
            try settings.amqp(name), web: web, middleware: middleware, timeout: timeout,
            payloadBytesMax: settings.shared.payloadBytesMax, logger: logger)
    }
}

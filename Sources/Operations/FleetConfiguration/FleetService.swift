import AMQPClient
import AllCapabilities
import Credentials
import FleetModel
import FleetObservability
import FleetStore
import FleetWorker
import Logging
import PortableC
import PostgresClient
import ServiceLifecycle

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Runs your own service with the same settings as `gaia`.
public enum FleetService {
    /// Reads the settings and runs your services until the process gets SIGTERM or SIGINT. Then it shuts them down gracefully and
    /// exits with status 0.
    ///
    /// If there is an error, it prints one line to standard error that says what to do, and exits with the same status as `gaia`:
    /// 78 if a setting is invalid, 69 if the broker or the database is not available.
    ///
    /// - Parameters:
    ///   - name: the name of the process in its log.
    ///   - groups: your own settings. They can be in the same file.
    ///   - services: creates the services to run. They are shut down in reverse order.
    public static func run(
        _ name: String, groups: [any SettingGroup.Type] = [],
        _ services: @Sendable (FleetConfiguration, Logger) async throws -> [any Service]
    ) async -> Never {
        do {
            let settings = try FleetConfiguration.load(groups: groups)
            let logger = settings.logger(name)
            settings.logWarnings(to: logger)
            try await ServiceGroup(
                services: try await services(settings, logger), gracefulShutdownSignals: [.sigterm, .sigint],
                logger: logger
            ).run()
        } catch {
            let failure = ProcessFailure(error)
            StandardError.write("\(PrintableText("\(name): \(failure)"))\n")
            exit(failure.status.rawValue)
        }
        exit(0)
    }
}

extension FleetConfiguration {
    /// A logger that writes to standard error, with the configured level and format.
    ///
    /// - Parameter label: the member `logger` of JSON log lines.
    public func logger(_ label: String) -> Logger {
        var logger = Logger(label: label) { FleetLogHandler($0, logFormat) }
        logger.logLevel = logLevel
        return logger
    }

    /// Logs the ``warnings``.
    package func logWarnings(to logger: Logger) {
        for warning in warnings { logger.warning("\(warning)") }
    }
}

extension FleetConfiguration {
    /// The end of the advice for a server that is not set. Somebody who has set `GAIA_URL` has a fleet, and must not start another.
    private static var alternative: String {
        let environment = ProcessInfo.processInfo.environment
        if environment["GAIA_URL", default: ""].isEmpty {
            return ", or paste all export lines that 'gaia-lab up' prints (in a checkout: './gaia up')"
        }
        return environment["GAIA_TOKEN", default: ""].isEmpty
            ? ". Commands that can work over HTTP need GAIA_TOKEN besides GAIA_URL"
            : ". This command runs or sets up a part of the fleet, so it cannot work over HTTP"
    }

    /// How to connect to the broker.
    ///
    /// - Parameter name: the connection's name in RabbitMQ's management UI.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid.
    package func amqp(_ name: String) throws(ConfigurationError) -> AMQPConfiguration {
        guard let amqpURL else {
            throw ConfigurationError(
                "no broker is configured: set amqp.url (GAIA_AMQP_URL)" + Self.alternative)
        }
        let password = try credential("amqp", nil, amqpPasswordFile, named: "password")
        do {
            var configuration = try AMQPConfiguration(url: amqpURL)
            configuration.connectionName = name
            if let password { configuration.credential = password }
            return configuration
        } catch {
            throw ConfigurationError("amqp.url (GAIA_AMQP_URL): \(error)")
        }
    }

    /// How to connect to the database.
    ///
    /// - Parameter name: the connections' `application_name` in `pg_stat_activity`.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid.
    package func database(_ name: String) throws(ConfigurationError) -> PostgresConfiguration {
        guard let databaseURL else {
            throw ConfigurationError(
                "no database is configured: set database.url (GAIA_DATABASE_URL)" + Self.alternative)
        }
        let password = try credential("database", nil, databasePasswordFile, named: "password")
        var setting = "database.url (GAIA_DATABASE_URL)"
        do {
            var configuration = try PostgresConfiguration(url: databaseURL)
            configuration.password = password
            configuration.applicationName = name
            configuration.poolSize = databasePoolSize
            // A process that freezes in a transaction must not keep its locks.
            configuration.sessionSettings["idle_in_transaction_session_timeout"] = "30s"
            setting = FleetStore.directSetting
            if let databaseDirectURL { try configuration.setDirectURL(databaseDirectURL) }
            return configuration
        } catch {
            throw ConfigurationError("\(setting): \(error)")
        }
    }
}

extension WorkerConfiguration {
    /// The configuration of a worker, from the settings.
    ///
    /// - Parameter name: the worker's name. If nil, `worker.name`; if that is not set, host name and process id.
    /// - Throws: ``ConfigurationError`` if a setting is missing or invalid.
    package init(_ settings: FleetConfiguration, name: String? = nil) throws(ConfigurationError) {
        let process = ProcessInfo.processInfo
        let name = name ?? settings.workerName ?? "\(Machine.name)-\(process.processIdentifier)"
        self.init(
            amqp: try settings.amqp(name), database: try settings.database(name), name: name, host: Machine.name)
        self.settings = try settings.settings(WorkerSettings.self)
        shared = settings.shared
        if let text = process.environment["GAIA_FAULT_POINT"], !text.isEmpty {
            guard let point = FaultPoint(parsing: text) else {
                let steps = FaultPoint.Step.allCases.map(\.rawValue).joined(separator: ", ")
                throw ConfigurationError(
                    "GAIA_FAULT_POINT is '\(text)'; it must be STEP:KEY, where STEP is one of \(steps)")
            }
            fault = point
        }
    }
}

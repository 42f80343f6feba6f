import FleetModel
import FleetObservability
import FleetWorker
import Logging
import PortableC

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// The settings of a process, from a YAML file and from environment variables.
///
/// Environment variables take precedence. Each
/// part of the fleet declares its settings once, as a `SettingGroup`. Errors name the key, where it was set, and which values are
/// valid.
///
/// ```
///  gaia.yaml ──┐
///              ├──▶ values by key ─▶ FleetConfiguration, your own groups ──▶ Worker
///  GAIA_… ─────┘      unknown key, invalid value: ConfigurationError
/// ```
///
/// ``FleetService/run(_:groups:_:)`` runs your own service with the same settings as `gaia`.
public struct FleetConfiguration: SettingGroup {
    package var amqpURL: String?
    package var amqpPasswordFile: String?
    package var managementURL: String?
    package var databaseURL: String?
    package var databaseDirectURL: String?
    package var databasePasswordFile: String?
    package var databasePoolSize = 4
    /// If nil, host name and process id.
    package var workerName: String?
    /// Empty if the worker runs all its subsystems.
    package var workerSubsystems: [String] = []
    package var workerCredentials: [SettingEntry] = []
    package var adminListen: String?
    package var adminToken: String?
    package var adminTokenFile: String?
    package var adminPreviousToken, adminPreviousTokenFile: String?
    package var logLevel = Logger.Level.info
    package var logFormat = FleetLogHandler.Format.text
    package var traceURL: String?
    package var traceRatio = 1.0
    package var traceToken: String?
    package var traceTokenFile: String?

    package private(set) var shared = SharedSettings()

    /// What the program that has loaded these settings consists of. Only FleetHost uses it.
    package var program: (any Sendable)?

    private var values = SettingValues(knowing: [])
    /// What the settings were read from.
    private var source:
        (file: (name: String, text: String)?, environment: [String: String], groups: [any SettingGroup.Type]) = (
            nil, [:], []
        )

    /// Creates a configuration with the default of every setting.
    public init() {}

    /// Probable mistakes that have no effect, such as misspelt variables. Log them at the start.
    public var warnings: [String] { values.warnings }

    /// Reads settings from a file and from the environment.
    ///
    /// - Parameters:
    ///   - file: the content of a YAML file, and its name for error messages.
    ///   - environment: the environment variables. An unknown variable that begins with `GAIA_` is not an error, because other
    ///     programs can set it, or it can belong to a newer release. It is reported in ``warnings``.
    ///   - groups: more settings, which you can read with ``settings(_:)``.
    public init(
        file: (name: String, text: String)? = nil, environment: [String: String], groups: [any SettingGroup.Type] = []
    ) throws(ConfigurationError) {
        var values = SettingValues(knowing: Self.ownGroups + groups)
        if let file { try values.read(yaml: file.text, name: file.name) }
        try values.read(environment: environment)
        try values.apply(to: &self)
        try values.apply(to: &shared)
        self.values = values
        source = (file, environment, groups)
        shared.file = file.map { "\(Machine.name):\(URL(filePath: $0.name).absoluteURL.path)" }
        shared = shared(giving: [SharedSettings.self])
    }

    /// Reads the same file and variables again, with more groups.
    package func adding(_ groups: [any SettingGroup.Type]) throws(ConfigurationError) -> FleetConfiguration {
        let added = groups.filter { group in !source.groups.contains { $0 == group } }
        return try FleetConfiguration(file: source.file, environment: source.environment, groups: source.groups + added)
    }

    /// Reads settings from the environment of this process, and from the file that `GAIA_CONFIG` names, if it is set.
    public static func load(
        _ environment: [String: String] = ProcessInfo.processInfo.environment, groups: [any SettingGroup.Type] = []
    ) throws(ConfigurationError) -> FleetConfiguration {
        guard let path = environment[SettingValues.fileVariable], !path.isEmpty else {
            return try FleetConfiguration(environment: environment, groups: groups)
        }
        let text: String
        do { text = try UserText.read(path) } catch {
            throw ConfigurationError("the settings file (--config or GAIA_CONFIG) \(error)")
        }
        return try FleetConfiguration(file: (name: path, text: text), environment: environment, groups: groups)
    }

    /// The settings of one group. The group must have been passed to the initialiser.
    ///
    /// - Throws: ``ConfigurationError`` for the first invalid value.
    public func settings<Group: SettingGroup>(_: Group.Type) throws(ConfigurationError) -> Group {
        var group = Group()
        try values.apply(to: &group)
        return group
    }

    /// The shared settings of a process that also uses these groups, and so stores their fleet-wide settings.
    package func shared(giving groups: [any SettingGroup.Type]) -> SharedSettings {
        var shared = shared
        for setting in SettingValues.descriptions(groups) where setting.isFleetWide {
            if let text = text(of: setting.key) {
                shared.given[setting.key] = (text, values.keysFromFile.contains(setting.key))
            } else {
                shared.unset.insert(setting.key)
            }
        }
        return shared
    }

    /// The text of a setting, as it was written. Nil if it was not set.
    package func text(of key: String) -> String? { values.text(of: key) }

    /// The environment variables that the settings were read from.
    package var environment: [String: String] { source.environment }

    /// The settings file, and each file with a secret that a setting or a server's URL names.
    package var privateFiles: [(path: String, setting: String)] {
        var files = source.file.map { [(path: $0.name, setting: SettingValues.fileVariable)] } ?? []
        for (key, text) in values.texts {
            if key.hasSuffix("_file"), !key.hasSuffix("ca_file") { files.append((text, key)) }
            for parameter in text.split(whereSeparator: "?&".contains).dropFirst() where key.hasSuffix("url") {
                let parts = parameter.split(separator: "=", maxSplits: 1).map { String($0) }
                if parts.count == 2, ["keyfile", "passfile", "sslkey"].contains(parts[0]) {
                    files.append((parts[1], key))
                }
            }
        }
        // libpq reads the first three by itself. The others have the tokens for a role of AWS.
        for name in [
            "PGPASSFILE", "PGSERVICEFILE", "PGSSLKEY", "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        ] {
            if let path = environment[name] { files.append((path, name)) }
        }
        if let path = environment["HOME"].map({ "\($0)/.pgpass" }), FileManager.default.fileExists(atPath: path) {
            files.append((path, "HOME"))
        }
        return files
    }

    /// The settings that every program has.
    static let ownGroups: [any SettingGroup.Type] = [
        FleetConfiguration.self, SharedSettings.self, WorkerSettings.self,
    ]

    /// The twenty settings that most deployments set.
    package static let mainKeys = [
        "amqp.url", "amqp.password_file", "database.url", "database.password_file", "database.pool_size",
        "management.url", "worker.subsystems", "worker.slots.default", "worker.drain_ms", "worker.credentials",
        "features.off", "http.listen", "admin.listen", "admin.token_file", "log.level", "log.format",
        "retention.succeeded_hours", "api.allow", "file.roots", "process.commands",
    ]

    /// All settings of a program. Those of ``mainKeys`` come first.
    package static func descriptions(_ groups: [any SettingGroup.Type] = []) -> [SettingDescription] {
        let all = SettingValues.descriptions(ownGroups + groups)
        return mainKeys.compactMap { key in all.first { $0.key == key } } + all.filter { !mainKeys.contains($0.key) }
    }

    /// The comments of the sections in the settings file.
    public static let sections = [
        "amqp": "RabbitMQ.",
        "management": "RabbitMQ's management API, used by gaia doctor and gaia top.",
        "database": "PostgreSQL.",
        "admin": "HTTP endpoints for the health and metrics of a worker or dispatcher (docs/how-to/monitoring.md).",
        "trace": "Sends traces to a collector, as OTLP over HTTP (docs/how-to/monitoring.md).",
    ]

    /// The settings for servers, logs, monitoring and traces.
    public static let settings: [Setting<FleetConfiguration>] = [
        .text(
            "amqp.url", \.amqpURL, example: "amqp://user@localhost:5672/",
            "The broker's address. Separate several hosts with commas. Do not write the password here: use GAIA_AMQP_URL or "
                + "amqp.password_file."),
        .text(
            "amqp.password_file", \.amqpPasswordFile, example: "/run/secrets/amqp-password",
            "A file that contains only the password. It replaces the password in the URL."),
        .text(
            "management.url", \.managementURL, example: "http://localhost:15672",
            "The address of the management API. The user needs the tag monitoring, or administrator if gaia doctor should also "
                + "check users and permissions. Without a user and password in the URL, those of amqp.url are used."),
        .text(
            "database.url", \.databaseURL, example: "postgres://user@localhost:5432/gaia",
            "The database's address. Do not write the password here: use GAIA_DATABASE_URL or database.password_file."),
        .text(
            "database.direct_url", \.databaseDirectURL, example: "postgres://user@localhost:5432/gaia",
            "If database.url is a pooler: the same database without it, for one connection of each process (docs/scaling.md)."
        ),
        .text(
            "database.password_file", \.databasePasswordFile, example: "/run/secrets/database-password",
            "A file that contains only the password. It replaces the password in the URL."),
        .number(
            "database.pool_size", \.databasePoolSize, 1...100,
            "The most connections of a process's pool under load. A process also uses a few others (docs/scaling.md)."),
        .text(
            "worker.name", \.workerName, example: "worker-1",
            "The worker's name in the database, in logs and in RabbitMQ. The default is host name and process id."),
        .value(
            "worker.subsystems", \.workerSubsystems, .list, example: "[api, file]",
            "The subsystems whose jobs the worker runs. The default is all."
        ) { text in
            try SettingDescription.parts(of: text).map { name in
                guard JobType.isSubsystem(name) else {
                    throw InvalidSetting("'\(name)' cannot be the name of a subsystem")
                }
                return name
            }
        },
        .entries(
            "worker.credentials", \.workerCredentials,
            example:
                #"{github: {kind: header, name: Authorization, value: "Bearer {}", file: /run/secrets/github, hosts: [api.github.com]}}"#,
            "Credentials that jobs can name. Each says where its secret is, in which form it is sent, and who gets it "
                + "(docs/how-to/secrets.md)."
        ) { $0 },
        .text(
            "admin.listen", \.adminListen, example: "9464",
            "The address for metrics, health checks and profiles. A port alone accepts connections from this machine only. HOST:PORT requires a token."
        ),
        .text(
            "admin.token", \.adminToken, example: "a-long-random-text",
            "The bearer token for clients, at least 16 characters. It is safer in GAIA_ADMIN_TOKEN or admin.token_file."
        ),
        .text(
            "admin.token_file", \.adminTokenFile, example: "/run/secrets/gaia-admin-token",
            "A file that contains the bearer token for the admin address."),
        .text(
            "admin.previous_token", \.adminPreviousToken, example: "the-token-that-was-used-until-now",
            "A second token that is valid too, while you change the first."),
        .text(
            "admin.previous_token_file", \.adminPreviousTokenFile, example: "/run/secrets/gaia-admin-previous",
            "A file that contains the second token."),
        .choice("log.level", \.logLevel, "The lowest level that is logged. Logs go to standard error."),
        .choice("log.format", \.logFormat, "'text' for people, or 'json' for programs, with one object per line."),
        .text("trace.url", \.traceURL, example: "http://127.0.0.1:4318/v1/traces", "The address of the collector."),
        .ratio(
            "trace.ratio", \.traceRatio,
            "The share of new traces to record, from 0 to 1. For jobs with a traceparent, the producer decides."),
        .text(
            "trace.token", \.traceToken, example: "a-token",
            "The bearer token for the collector. It is safer in GAIA_TRACE_TOKEN or trace.token_file."),
        .text(
            "trace.token_file", \.traceTokenFile, example: "/run/secrets/gaia-trace-token",
            "A file that contains the token."),
    ]
}

/// A setting is missing or invalid. The description names it, says where it was set, and how to fix it.
public struct ConfigurationError: Error, Sendable, Equatable, CustomStringConvertible {
    /// What went wrong, for people.
    public let description: String
    /// Creates an error that ends the process with status 78.
    ///
    /// - Parameter description: can contain foreign text. Control characters are escaped.
    public init(_ description: String) { self.description = PrintableText.escaped(description) }

    /// Creates an error about one setting.
    ///
    /// - Parameters:
    ///   - key: the setting. The message also names its environment variable.
    ///   - problem: what is wrong with its value, and how to fix it.
    public init(_ key: String, _ problem: String) {
        self.init("\(key) (\(SettingDescription.variable(of: key))): \(problem)")
    }
}

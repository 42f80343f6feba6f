import CoreMetrics
@_exported import GAIAFleet

/// A subsystem of `gaia worker` that your own service can run beside its jobs.
///
/// ```swift
/// let subsystems = try await settings.subsystems([.api, .file])
/// return [try Worker(settings, definitions: [greet], subsystems: subsystems, logger: logger)]
/// ```
public enum BuiltInSubsystem: String, Sendable, CaseIterable {
    /// Calls HTTP APIs.
    case api
    /// Visits pages in Chromium, which must be installed.
    case browser
    /// Reads, writes and parses files. It needs the setting `file.roots`.
    case file
    /// Downloads files, resolves names and probes ports.
    case network
    /// Runs programs. It needs the setting `process.commands`.
    case process
}

extension FleetConfiguration {
    /// Creates built-in subsystems, with the same settings as in `gaia worker`. Pass the whole result to one ``Worker``, which
    /// closes it. If you want their metrics, call `MetricsSystem.bootstrap` first.
    ///
    /// - Parameter wanted: the subsystems to run. If `worker.subsystems` is set, only those that it names are created.
    /// - Returns: the subsystems, followed by the resources that they share.
    /// - Throws: ``ConfigurationError`` if a setting is invalid, or if this machine cannot run one of the subsystems.
    public func subsystems(_ wanted: Set<BuiltInSubsystem>) async throws -> [any Subsystem] {
        let settings = try adding(SubsystemFactory.builtInSettings)
        for warning in settings.warnings where !warnings.contains(warning) { logger("gaia").warning("\(warning)") }
        let names = Set(wanted.map(\.rawValue))
        let served = workerSubsystems.isEmpty ? names : names.intersection(workerSubsystems)
        let factories = SubsystemFactory.builtIn.filter { served.contains($0.name) }
        for factory in factories {
            if let obstacle = try factory.obstacle(settings) {
                throw ConfigurationError("this service cannot run the subsystem '\(factory.name)': \(obstacle)")
            }
        }
        return try await factories.make(settings, metrics: MetricsSystem.factory) + [BuiltInChoice(names)]
    }
}

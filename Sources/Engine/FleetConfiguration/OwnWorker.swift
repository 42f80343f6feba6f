import FleetModel
import FleetObservability
import FleetWorker
import Logging

/// Tells a user's worker which built-in subsystems its program has, also those that `worker.subsystems` has left out.
package struct BuiltInChoice: Subsystem {
    fileprivate let names: Set<String>

    package init(_ names: Set<String>) { self.names = names }

    package var definitions: [JobDefinition] { [] }
    package func close() async {}
}

extension FleetConfiguration {
    /// What a worker in a user's own program is made from. Each setting of a worker has its effect there, or is refused here.
    ///
    /// - Parameter isMonitored: whether the caller serves `admin.listen` and `trace.url`.
    package func ownWorker(
        definitions: [JobDefinition], subsystems: [any Subsystem], logger: Logger, isMonitored: Bool
    ) throws(ConfigurationError) -> (configuration: WorkerConfiguration, logger: Logger) {
        let definitions = subsystems.flatMap(\.definitions) + definitions
        var types: Set<JobType> = []
        for definition in definitions where !types.insert(definition.type).inserted {
            throw ConfigurationError("this worker has two handlers for \(definition.type); remove one")
        }
        let builtIn = Set(subsystems.flatMap { ($0 as? BuiltInChoice)?.names ?? [] })
        let names = builtIn.union(types.map(\.subsystem)).sorted()
        var configuration = try WorkerConfiguration(self)
        do {
            try definitions.checkSchedules(payloadBytesMax: shared.payloadBytesMax)
            configuration.unserved = try [SubsystemFactory]().unserved(self, others: names)
        } catch {
            throw ConfigurationError("\(error)")
        }
        if let other = configuration.settings.slots.keys.filter({ !names.contains($0) }).min() {
            throw ConfigurationError(
                "worker.slots.\(other)",
                "this program has no subsystem '\(other)', only \(names.joined(separator: ", ")); correct the name, or remove it"
            )
        }
        if !workerCredentials.isEmpty, builtIn.isSubset(of: ["file"]) {
            throw ConfigurationError(
                "worker.credentials",
                "only the built-in subsystems api, browser, network and process use it, and this worker has none of them; "
                    + "remove it from the settings of this program")
        }
        try refuseUnusedMonitoring(isMonitored: isMonitored)
        return (configuration, try configured(logger))
    }

    private func refuseUnusedMonitoring(isMonitored: Bool) throws(ConfigurationError) {
        for (section, main) in [("admin.", "admin.listen"), ("trace.", "trace.url")] {
            let isOn = text(of: main) != nil
            if isOn, isMonitored { continue }
            // A settings file can spell out the defaults.
            let unused = Self.settings.map(\.description).first { setting in
                setting.key.hasPrefix(section) && ![nil, setting.fallback].contains(text(of: setting.key))
            }
            guard let unused else { continue }
            throw ConfigurationError(
                unused.key,
                isMonitored
                    ? "it has no effect without \(main); set that too, or remove it"
                    : "this worker cannot use it; remove it, or create the worker with Monitoring.services")
        }
    }

    /// The program can pass a logger that it has not made with ``logger(_:)``.
    private func configured(_ logger: Logger) throws(ConfigurationError) -> Logger {
        if logger.handler is FleetLogHandler { return logger }
        guard logFormat == .text else {
            throw ConfigurationError(
                "log.format",
                "this worker has the program's own logger; remove it, or create the logger with settings.logger")
        }
        var logger = logger
        if text(of: "log.level") != nil { logger.logLevel = logLevel }
        return logger
    }
}

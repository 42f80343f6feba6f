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
    /// What a worker in a user's own program is made from. No setting of a worker is ignored silently there.
    ///
    /// The program can share its settings with `gaia worker` and with other services. So a setting without an effect is only a warning,
    /// unless it is probably meant for this program.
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
        var unused = try unusedSlots(configuration.settings.slots, of: names)
        if !workerCredentials.isEmpty, builtIn.isSubset(of: ["file"]) {
            unused.append(
                ("worker.credentials", "only the built-in subsystems api, browser, network and process use it"))
        }
        unused += unusedMonitoring(isMonitored: isMonitored)
        // The program can pass a logger that it has not made with ``logger(_:)``.
        var logger = logger
        if !(logger.handler is FleetLogHandler) {
            if text(of: "log.level") != nil { logger.logLevel = logLevel }
            if logFormat != .text { unused.append(("log.format", "it needs a logger from settings.logger")) }
        }
        for (key, reason) in unused {
            // A variable cannot unset what a shared file has set, so only a variable stops the start.
            let isVariable = environment[SettingDescription.variable(of: key)]?.isEmpty == false
            if isVariable, ["admin.listen", "trace.url", "log.format"].contains(key) {
                throw ConfigurationError(key, "this worker cannot use it, because \(reason); change that, or remove it")
            }
            logger.warning("the setting \(key) has no effect in this worker, because \(reason)")
        }
        return (configuration, logger)
    }

    /// The subsystems of `gaia worker`. These names are no misspellings, even if the program has a similar one, such as `files`.
    private static let subsystemsOfGaia: Set = ["api", "browser", "file", "gaia", "network", "process"]

    private typealias UnusedSetting = (key: String, reason: String)

    /// The slots of other programs' subsystems.
    ///
    /// - Throws: if one of these names looks like a misspelling of a subsystem of this program.
    private func unusedSlots(_ slots: [String: Int], of names: [String]) throws(ConfigurationError) -> [UnusedSetting] {
        var unused: [UnusedSetting] = []
        for other in slots.keys.sorted() where !(names + names.map(WorkerSettings.nameInVariable)).contains(other) {
            let key = "worker.slots.\(other)"
            let reason = "this program has no subsystem '\(other)', only \(names.joined(separator: ", "))"
            if !Self.subsystemsOfGaia.contains(other), let meant = names.filter({ slots[$0] == nil }).closest(to: other)
            {
                throw ConfigurationError(
                    key, "\(reason); correct the name, or if it is for another program, set worker.slots.\(meant) too")
            }
            unused.append((key, reason))
        }
        return unused
    }

    private func unusedMonitoring(isMonitored: Bool) -> [UnusedSetting] {
        var unused: [UnusedSetting] = []
        for (section, main) in [("admin.", "admin.listen"), ("trace.", "trace.url")] {
            if isMonitored, text(of: main) != nil { continue }
            let reason = isMonitored ? "\(main) is not set" : "it needs a worker from Monitoring.services"
            for setting in Self.settings.map(\.description) where setting.key.hasPrefix(section) {
                // A settings file can spell out the defaults.
                if let given = text(of: setting.key), given != setting.fallback { unused.append((setting.key, reason)) }
            }
        }
        return unused
    }
}

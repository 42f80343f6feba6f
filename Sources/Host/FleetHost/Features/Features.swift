import AMQPClient
import AllCapabilities
import ArgumentParser
import FleetBroker
import FleetConfiguration
import FleetDuties
import FleetModel
import FleetObservability
import FleetOperator
import FleetPages
import FleetStore
import FleetWeb
import FleetWorker
import Foundation
import RetentionCapability

/// The features of a program, and which of them are turned on.
package struct Features: Sendable {
    package let all: [any Feature]
    package private(set) var on: [any Feature]
    /// The trial release of the tests replaces it.
    package var engineSchema = Schema.engine
    package let prerelease: Prerelease?
    package let builtIn: [SubsystemFactory]
    private let builtInSettings: [any SettingGroup.Type]
    private let builtInSchemas: [Schema]

    /// - Parameter subsystems: those that the program has without any feature, with their `settings` and `schemas`.
    package init(
        _ all: [any Feature], subsystems: [SubsystemFactory] = [], settings: [any SettingGroup.Type] = [],
        schemas: [Schema] = [], prerelease: Prerelease? = nil
    ) {
        self.prerelease = prerelease
        (self.all, on, builtIn, builtInSettings, builtInSchemas) = (all, all, subsystems, settings, schemas)
    }

    /// The features of this program. Commands are created by the argument parser, so they cannot be given them.
    @TaskLocal package static var ofProgram = Features([])

    package func isOn(_ name: String) -> Bool { on.contains { $0.name == name } }

    /// - Throws: ``ConfigurationError`` if there is no such feature, or if one that stays on requires it.
    package func without(_ names: [String]) throws(ConfigurationError) -> Features {
        for name in names where !all.contains(where: { $0.name == name }) {
            let known = all.map(\.name).sorted().joined(separator: ", ")
            throw ConfigurationError(FeatureSettings.key, "there is no feature '\(name)'; choose from \(known)")
        }
        var rest = self
        rest.on.removeAll { names.contains($0.name) }
        for feature in rest.on {
            for name in feature.requires where !rest.isOn(name) {
                throw ConfigurationError(
                    FeatureSettings.key, "\(feature.name) requires \(name); turn both off, or neither")
            }
        }
        return rest
    }

    // MARK: Features that are off

    package var off: [any Feature] { all.filter { !isOn($0.name) } }

    /// The subsystems of the features that are off, each with the name of its feature.
    package var offSubsystems: [String: String] {
        var names: [String: String] = [:]
        for feature in off {
            for subsystem in feature.subsystems.map(\.name) + feature.jobTypes.map(\.type.subsystem) {
                names[subsystem] = feature.name
            }
        }
        return names
    }

    /// The same subsystems, each with the reason why its jobs are refused.
    private var refusedSubsystems: [String: String] {
        offSubsystems.reduce(into: [:]) { $0[$1.key] = Self.refusal("the subsystem \($1.key)", needs: $1.value) }
    }

    /// Refuses their jobs.
    package var jobCheck: JobCheck { JobCheck(refusing: refusedSubsystems) }

    /// - Throws: ``ProcessFailure`` if one of them belongs to a feature that is off.
    package func require(subsystems: [String]) throws {
        for subsystem in Set(subsystems).sorted() {
            if let refusal = refusedSubsystems[subsystem] { throw ProcessFailure(.configuration, refusal) }
        }
    }

    /// - Throws: ``ProcessFailure`` if a feature that `provides` this is off.
    package func require(_ what: String, from provides: (any Feature) -> Bool) throws {
        guard let feature = off.first(where: provides) else { return }
        throw ProcessFailure(.configuration, Self.refusal(what, needs: feature.name))
    }

    /// The grants for a new token.
    ///
    /// - Throws: ``ProcessFailure`` if one is not valid.
    package func checkedGrants(of role: TokenRole?, and others: [Grant]) throws -> [Grant] {
        // All grants of a token must fit into a header, as a JWT.
        let (kinds, bytesMax) = (grants, 5_000)
        for one in others {
            try require("the grant \(one)") { $0.grants.contains { $0.name == one.kind } }
            do { try kinds.check(one) } catch { throw ProcessFailure(.usage, "\(error)") }
        }
        guard others.reduce(0, { $0 + $1.description.utf8.count + 1 }) <= bytesMax else {
            throw ProcessFailure(.usage, "the grants can have at most \(bytesMax) bytes; use wider ones")
        }
        return (role.map(kinds.grants) ?? []) + others
    }

    private static func refusal(_ what: String, needs name: String) -> String {
        "\(what) needs the feature \(name); remove it from \(FeatureSettings.key), and run: gaia migrate"
    }

    // MARK: Settings

    /// The settings of a feature that is off stay valid, so that you can turn it off without removing them.
    package var settings: [any SettingGroup.Type] {
        [
            FeatureSettings.self, DispatcherSettings.self, Retention.self, HTTPSettings.self, JWTSettings.self,
            PageSettings.self,
            OpenIDSettings.self,
        ]
            + builtInSettings
            + all.flatMap(\.settings)
    }

    /// Reads the settings of this program, as ``FleetConfiguration/load(_:groups:)`` does, and turns features off as they say.
    package func load(_ environment: [String: String]) throws(ConfigurationError) -> FleetConfiguration {
        var configuration = try FleetConfiguration.load(environment, groups: settings)
        configuration.program = try without(configuration.settings(FeatureSettings.self).off)
        return configuration
    }

    /// The content of `configs/gaia.yaml`.
    package var settingsFile: String {
        FleetConfiguration.file(
            settings,
            introduction: """
                Settings of GAIA Fleet, with their defaults. Pass this file with --config or GAIA_CONFIG. Environment variables \
                override it: the variable of a setting is GAIA_ and its path in capitals, as in GAIA_AMQP_URL. 'gaia settings' \
                lists them all. An unknown key is an error. An unknown variable is logged as a warning. Most deployments set only \
                these: \(FleetConfiguration.mainKeys.joined(separator: ", ")).
                """)
    }

    // MARK: What the features that are on add

    /// What `gaia migrate` applies, in this order.
    package var schemas: [Schema] { [engineSchema, Schema.web] + builtInSchemas + on.compactMap(\.schema) }

    /// The schemas of the features that are off. `gaia migrate` keeps those up to date that the database has.
    package var unusedSchemas: [Schema] { all.filter { !isOn($0.name) }.compactMap(\.schema) }

    package var grants: GrantKinds { GrantKinds(on.flatMap(\.grants)) }

    /// The subsystems that `gaia worker` can run.
    package var factories: [SubsystemFactory] { (builtIn + on.flatMap(\.subsystems)).sorted { $0.name < $1.name } }

    /// The same, each with what a worker must have to serve it, if anything.
    package var workerNeeds: [String: String?] {
        factories.reduce(into: [NoopParameters.type.subsystem: nil]) { $0.updateValue($1.needs, forKey: $1.name) }
    }

    /// The subsystems of this program, sorted. Each has its queues, even if no worker serves it.
    package var subsystems: [String] {
        let others = [NoopParameters.type.subsystem] + on.flatMap(\.jobTypes).map(\.type.subsystem)
        return Set(factories.map(\.name) + others).sorted()
    }

    /// All job types of this program, for commands that only list them.
    ///
    /// - Parameter settings: some types take their limits from it.
    package func definitions(_ settings: FleetConfiguration = FleetConfiguration()) async throws -> [JobDefinition] {
        try await [NoopParameters.definition] + factories.withDefinitions(settings) { $0 } + on.flatMap(\.jobTypes)
    }

    package var addedTopology: AMQPTopology { on.reduce(AMQPTopology()) { $0.adding($1.topology) } }

    /// For ``HTTPService``.
    package var webParts: [(WebContext) throws -> (any WebPart)?] { on.map { feature in { try feature.web($0) } } }

    /// Other processes can use a feature that this one has off. So the ledger decides whether its duties run.
    package func duties(_ settings: FleetConfiguration) -> @Sendable (DutyContext) throws -> [Duty] {
        { context in
            try all.flatMap { feature in
                let duties = try feature.duties(context, settings: settings)
                return isOn(feature.name)
                    ? duties : duties.map { $0.only { try await Self.isInUse(feature, context.store) } }
            }
        }
    }

    /// Whether the database has its tables, and workers run the jobs that its duties enqueue.
    private static func isInUse(_ feature: any Feature, _ store: FleetStore) async throws -> Bool {
        guard let schema = feature.schema, try await !store.schemaStatus([schema]).needsMigration else { return false }
        if feature.subsystems.isEmpty { return true }
        let served = Set(try await store.workers().filter { $0.state != "gone" }.flatMap(\.subsystems))
        return feature.subsystems.allSatisfy { served.contains($0.name) }
    }
}

extension FleetConfiguration {
    /// The features of the program that has loaded these settings.
    package var features: Features { program as? Features ?? Features.ofProgram }

    /// Runs `body` with the configuration and the handlers of `gaia worker`.
    package func withHandlers<Value>(
        _ metrics: MetricsRegistry, name: String? = nil,
        _ body: (WorkerConfiguration, [JobDefinition], [any Subsystem]) async throws -> Value
    ) async throws -> Value {
        try features.require(subsystems: Array(workerSubsystems))
        let own = NoopParameters.type.subsystem
        let unserved = try features.factories.unserved(self, others: [own])
        return try await features.factories.filter { unserved[$0.name] == nil }.withSubsystems(self, metrics: metrics) {
            var configuration = try WorkerConfiguration(self, name: name)
            (configuration.schemas, configuration.unserved) = (features.schemas, unserved)
            configuration.shared = shared(giving: features.on.flatMap(\.settings))
            return try await body(configuration, unserved[own] == nil ? [NoopParameters.definition] : [], $0)
        }
    }

    /// A registry that knows the descriptions of the features' metrics.
    package func metricsRegistry() -> MetricsRegistry {
        let registry = MetricsRegistry()
        for (name, help) in features.on.flatMap(\.metrics) { registry.describe(name, help) }
        return registry
    }
}

struct FeatureSettings: SettingGroup {
    var off: [String] = []

    static let key = "features.off"
    static let sections = ["features": "What the fleet can do besides running jobs (docs/reference/features.md)."]
    static let settings: [Setting<FeatureSettings>] = [
        .value(
            key, \.off, .list, example: "[one, another]",
            "The features that the fleet does not have. Use the same list for all processes and commands."
        ) { SettingDescription.parts(of: $0) }
    ]
}

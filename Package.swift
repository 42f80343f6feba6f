// swift-tools-version: 6.2
import PackageDescription

// `ls Sources` shows the same groups as this file. A target is in `Sources/GROUP/NAME`, its tests are in `Tests/GROUP/NAMETests`.

/// All targets are in Swift 6 mode, and warnings are errors.
let strict: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    .enableUpcomingFeature("ExistentialAny"),
    .treatAllWarnings(as: .error),
]

/// Whether SwiftPM has fetched this package for another one. While it resolves versions, it reads this file in the directory `/`.
let isFetched = Context.packageDirectory == "/" || Context.packageDirectory.contains("/checkouts/")

/// Nobody edits a fetched package, so its debug build compiles each module in one run of the compiler, and with line numbers for
/// backtraces but no variables. That saves a quarter of the time. Without `-num-threads`, SwiftPM would miss the object files.
let wholeModules = [
    "-whole-module-optimization", "-num-threads", "2", "-disable-batch-mode", "-no-emit-module-separately-wmo",
    "-Xfrontend", "-gline-tables-only",
]
let quickToBuild: [SwiftSetting] = isFetched ? [.unsafeFlags(wholeModules, .when(configuration: .debug))] : []

/// Links several times faster than the default, gold. After each change, the tests and their programs are linked again.
let fastLinker: [LinkerSetting] = [.unsafeFlags(["-use-ld=lld"], .when(platforms: [.linux]))]

/// The targets of one folder.
///
/// Tests can import a target marked `isTestable` with `@testable`, also in a release build. With `hasTexts`, its text files, such as SQL,
/// become string constants of the target: `EmbeddedText`, and `SQL` for named statements.
struct Group {
    let name: String

    func library(
        _ name: String, _ dependencies: [Target.Dependency] = [], hasTexts: Bool = false, isTestable: Bool = false
    ) -> Target {
        .target(
            name: name, dependencies: dependencies, path: "Sources/\(self.name)/\(folder(of: name))",
            swiftSettings: strict + quickToBuild + (isTestable ? [.unsafeFlags(["-enable-testing"])] : []),
            plugins: hasTexts ? ["EmbedText"] : [])
    }

    /// The target `MemoryFeature` is in `Features/Memory`, and `StepsCapability` is in `Capabilities/Steps`.
    private func folder(of target: String) -> Substring {
        guard let suffix = ["Features": "Feature", "Capabilities": "Capability"][name], target.hasSuffix(suffix)
        else { return target[...] }
        return target.dropLast(suffix.count)
    }

    /// C code of ours.
    func c(
        _ name: String, defines macros: [String] = [], links libraries: [String] = [],
        dependencies: [Target.Dependency] = []
    ) -> Target {
        .target(
            name: name, dependencies: dependencies, path: "Sources/\(self.name)/\(name)",
            cSettings: macros.map { .define($0) },
            linkerSettings: libraries.map { .linkedLibrary($0) })
    }

    /// The module map of an installed C library. SwiftPM also looks in the folder of the Homebrew formula, so it can be keg-only.
    func system(_ name: String, _ pkgConfig: String, _ package: String, brew formula: String) -> Target {
        .systemLibrary(
            name: name, path: "Sources/\(self.name)/\(name)", pkgConfig: pkgConfig,
            providers: [.apt([package]), .brew([formula])])
    }

    func executable(
        _ name: String, in folder: String? = nil, _ dependencies: [Target.Dependency],
        linkerSettings: [LinkerSetting] = fastLinker
    ) -> Target {
        .executableTarget(
            name: name, dependencies: dependencies, path: "Sources/\(self.name)/\(folder ?? name)",
            swiftSettings: strict, linkerSettings: linkerSettings)
    }

    func tests(_ name: String, _ dependencies: [Target.Dependency], exclude: [String] = [])
        -> Target
    {
        .testTarget(
            name: name, dependencies: dependencies, path: "Tests/\(self.name)/\(name)", exclude: exclude,
            swiftSettings: strict, linkerSettings: fastLinker)
    }

    /// A library that only tests use.
    func support(_ name: String, _ dependencies: [Target.Dependency] = []) -> Target {
        .target(name: name, dependencies: dependencies, path: "Tests/\(self.name)/\(name)", swiftSettings: strict)
    }

    /// A program that only tests run.
    func program(_ name: String, in folder: String, _ dependencies: [Target.Dependency]) -> Target {
        .executableTarget(
            name: name, dependencies: dependencies, path: "Tests/\(self.name)/\(folder)", swiftSettings: strict,
            linkerSettings: fastLinker)
    }
}

/// A service as a user would write it: it has only the public API.
func usersService(_ name: String, at path: String) -> Target {
    .executableTarget(
        name: name, dependencies: ["GAIAFleet"], path: path, packageAccess: false, swiftSettings: strict,
        linkerSettings: fastLinker)
}

let traits = Group(name: "Traits")
let api = Group(name: "API")
let text = Group(name: "Text")
let drivers = Group(name: "Drivers")
let engine = Group(name: "Engine")
let capabilities = Group(name: "Capabilities")
let web = Group(name: "Web")
let host = Group(name: "Host")
let features = Group(name: "Features")
let subsystems = Group(name: "Subsystems")
let operations = Group(name: "Operations")
let lab = Group(name: "Lab")
let programs = Group(name: "Programs")
let support = Group(name: "Support")

/// A product that only these traits need. SwiftPM fetches a package unless each use of it has such a condition.
func product(_ name: String, of package: String, for traits: Set<String>) -> Target.Dependency {
    .product(name: name, package: package, condition: .when(traits: traits))
}

func nio(_ name: String) -> Target.Dependency { product(name, of: "swift-nio", for: ["Monitoring", "Subsystems"]) }

let arguments = product("ArgumentParser", of: "swift-argument-parser", for: ["Programs"])
let coreMetrics: Target.Dependency = .product(name: "CoreMetrics", package: "swift-metrics")
let deque: Target.Dependency = .product(name: "DequeModule", package: "swift-collections")
let heap: Target.Dependency = .product(name: "HeapModule", package: "swift-collections")
let lifecycle: Target.Dependency = .product(name: "ServiceLifecycle", package: "swift-service-lifecycle")
let log: Target.Dependency = .product(name: "Logging", package: "swift-log")
let metrics: Target.Dependency = .product(name: "Metrics", package: "swift-metrics")
let metricsTestKit: Target.Dependency = .product(name: "MetricsTestKit", package: "swift-metrics")
let tracing: Target.Dependency = .product(name: "Tracing", package: "swift-distributed-tracing")
let hummingbird: [Target.Dependency] = [
    "MonitoringTrait", product("Hummingbird", of: "hummingbird", for: ["Monitoring"]),
    // Types of Hummingbird's API that our code names.
    product("HTTPTypes", of: "swift-http-types", for: ["Monitoring"]), nio("NIOCore"),
]
let httpServer: [Target.Dependency] = [
    product("HummingbirdCore", of: "hummingbird", for: ["Monitoring"]),
    product("NIOHTTPTypes", of: "swift-nio-extras", for: ["Monitoring"]),
]
let sockets: [Target.Dependency] = ["SubsystemsTrait", nio("NIOCore"), nio("NIOPosix")]
let webSockets = ["NIOHTTP1", "NIOPosix", "NIOWebSocket"].map(nio)

/// What workers and dispatchers are made of.
let process: [Target.Dependency] = [
    "FleetModel", "FleetBroker", "FleetStore", "AMQPClient", "PostgresClient", log, lifecycle,
]

/// What capabilities are made of.
let capability: [Target.Dependency] = process + ["FleetDuties", "FleetWorker", coreMetrics]

/// What features are made of.
let feature: [Target.Dependency] =
    process + hummingbird + [
        "FleetHost", "FleetConfiguration", "FleetDuties", "FleetObservability", "FleetWeb", "FleetPages",
        "FleetMCP", "FleetOperations", "FleetOperator", "FleetStatus", arguments,
    ]

/// The features and their tests. Each feature is also in `Sources/Features/AllFeatures`.
let featureTargets: [Target] = [
    features.library("JobsAPIFeature", feature),
    features.tests("JobsAPITests", ["FleetStore", "WebTestKit"]),

    features.library(
        "LiveFeature",
        feature + webSockets + httpServer + ["FleetBrokerHealth", deque], hasTexts: true),
    features.tests("LiveTests", ["FleetChaos", "FleetStore", "WebTestKit"], exclude: ["Resources"]),

    features.library("PullWorkersFeature", feature + ["CurlClient", "GAIAFleetClient"], hasTexts: true),
    features.tests("PullWorkersTests", ["PullWorkersFeature", "SessionsFeature", "FleetStore", "WebTestKit"]),

    features.library(
        "SessionsFeature",
        feature + ["PullWorkersFeature", "CurlClient", "Digests", "GAIAFleetMonitoring", "SystemThreads"],
        hasTexts: true),
    features.tests("SessionsTests", ["SessionsFeature", "FleetStore", "WebTestKit"], exclude: ["Resources"]),
    features.tests("CostTests", ["SessionsFeature", "FleetStore", "WebTestKit"]),

    features.library(
        "GatewayFeature",
        feature + ["AddressPolicy", "CLinux", "Digests", "GAIAFleetMonitoring", "Spawning", nio("NIOPosix")],
        hasTexts: true, isTestable: true),
    features.tests("GatewayTests", ["GatewayFeature", "WebTestKit"], exclude: ["Resources"]),

    features.library("DashboardFeature", feature + ["Digests", "FleetDoctor"]),
    features.tests("DashboardTests", ["FleetChaos", "LabTestKit", "FleetModel", "FleetStore", "WebTestKit"]),

    features.library(
        "FilesFeature",
        feature + [
            "CurlClient", "Digests", "FileSubsystem", "GAIAFleetClient", "GAIAFleetSubsystems", "RootedFiles", "Roots",
            "SubsystemKit",
        ]),
    features.tests("FilesTests", ["DevTools", "WebTestKit"]),

    features.library(
        "MemoryFeature", feature + ["APISubsystem", "AddressPolicy", metrics],
        hasTexts: true, isTestable: true),
    features.tests(
        "MemoryTests", ["MemoryFeature", "WebTestKit", metricsTestKit], exclude: ["Resources"]),

    features.library(
        "UsabilityFeature", feature + ["CSVText", metrics], hasTexts: true, isTestable: true),
    features.tests(
        "UsabilityTests", ["UsabilityFeature", "FleetChaos", "WebTestKit"]),
]

/// Links Swift's libraries into the program, so that it runs where no Swift is installed. Packed relocations make the file and the
/// memory of each process smaller.
let deployed: [LinkerSetting] =
    [.unsafeFlags(["-static-stdlib", "-use-ld=lld", "-Xlinker", "-z", "-Xlinker", "pack-relative-relocs"])]
    + ["CoreFoundation", "_FoundationICU", "_FoundationCollections", "_FoundationCShims"].map { .linkedLibrary($0) }

let package = Package(
    name: "gaia-fleet",
    // For jobs, clients, workers and the test kit. The programs and the built-in subsystems need Linux.
    platforms: [.macOS(.v15)],
    // Do not list the programs here. After `swift run` or `swift build --product` in a user's package, SwiftPM keeps a plan in which
    // the next `swift build` also builds each executable and dynamic product of the dependencies, whatever their traits. In this
    // package itself, each executable target is a product anyway.
    products: [
        // For Benchmarks/Package.swift. Other packages cannot use it, because its declarations are not public.
        .library(
            name: "Internals",
            targets: ["AllFeatures", "FleetCommands", "FleetLab", "FleetChaos", "LabTestKit", "LoadGenerators"]),
        .library(name: "GAIAFleet", targets: ["GAIAFleet"]),
        .library(name: "GAIAFleetJobs", targets: ["GAIAFleetJobs"]),
        .library(name: "GAIAFleetClient", targets: ["GAIAFleetClient"]),
        .library(name: "GAIAFleetTesting", targets: ["GAIAFleetTesting"]),
        .library(name: "GAIAFleetMonitoring", targets: ["GAIAFleetMonitoring"]),
        .library(name: "GAIAFleetSubsystems", targets: ["GAIAFleetSubsystems"]),
    ],
    // With `traits: []`, a user fetches only what jobs, clients, workers and the test kit need.
    traits: [
        .trait(name: "Monitoring", description: "The product GAIAFleetMonitoring. It needs Hummingbird."),
        .trait(name: "Subsystems", description: "The product GAIAFleetSubsystems. It needs SwiftNIO."),
        .trait(
            name: "Programs", description: "The programs gaia and gaia-lab, and work on this package itself.",
            enabledTraits: ["Monitoring", "Subsystems"]),
        .default(enabledTraits: ["Programs"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-argument-parser", from: "1.8.0"),
        .package(url: "https://github.com/apple/swift-collections", from: "1.6.0"),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.0"),
        .package(url: "https://github.com/apple/swift-http-types", from: "1.8.0"),
        .package(url: "https://github.com/apple/swift-log", from: "1.16.0"),
        .package(url: "https://github.com/apple/swift-metrics", from: "2.5.0"),
        .package(url: "https://github.com/apple/swift-nio", from: "2.100.0"),
        .package(url: "https://github.com/apple/swift-nio-extras", from: "1.35.2"),
        // Without its default trait ConfigurationSupport, two packages fewer are built.
        .package(url: "https://github.com/hummingbird-project/hummingbird", from: "2.28.0", traits: ["FullFoundation"]),
        .package(url: "https://github.com/jpsim/Yams", from: "6.2.0"),
        .package(url: "https://github.com/swift-server/swift-service-lifecycle", from: "2.13.0"),
    ],
    targets: [
        .plugin(name: "EmbedText", capability: .buildTool(), exclude: ["embed"]),

        // MARK: Traits: each fails to compile without its trait, and says which one to add.

        // They are targets of their own, because the compiler stops at a missing module before it reports an `#error`.
        traits.library("MonitoringTrait"),
        traits.library("SubsystemsTrait"),

        // MARK: Text: plain Swift that both drivers and handlers use.

        text.library("CSVText"),
        text.library("DurationText"),
        text.library("JSONText"),
        text.library("UserText"),

        // MARK: Drivers: servers, browsers, files and processes. None knows what a job is.

        drivers.system("CRabbitMQ", "librabbitmq", "librabbitmq-dev", brew: "rabbitmq-c"),
        drivers.system("CPostgres", "libpq", "libpq-dev", brew: "libpq"),
        drivers.system("CCurl", "libcurl", "libcurl4-openssl-dev", brew: "curl"),
        drivers.system("CCrypto", "libcrypto", "libssl-dev", brew: "openssl@3"),
        drivers.system("CLibXML", "libxml-2.0", "libxml2-dev", brew: "libxml2"),
        drivers.c("CFiles", defines: ["_GNU_SOURCE"]),
        drivers.c("CLinux", defines: ["_GNU_SOURCE"]),
        drivers.c("CPlatform", defines: ["_GNU_SOURCE"]),
        drivers.library("PortableC", ["CPlatform"]),
        drivers.library("Credentials"),
        drivers.library("Digests", ["CCrypto"]),
        drivers.library("StoredFormats", []),
        drivers.library("TextEncodings"),
        drivers.library("SystemThreads", ["DurationText", "PortableC", deque]),
        drivers.library("Spawning", ["CLinux", "SystemThreads"]),
        drivers.library("AMQPClient", ["CRabbitMQ", "Credentials", "SystemThreads", deque, log]),
        drivers.library("PostgresClient", ["CPostgres", "Credentials", "SystemThreads", deque, log]),
        drivers.library("AddressPolicy", ["Credentials", "PortableC"]),
        drivers.library("CurlClient", ["CCurl", "AddressPolicy", "SystemThreads", deque, heap]),
        drivers.library("RootedFiles", ["CFiles", "Digests", "SystemThreads", deque]),
        drivers.library("ObjectStore", ["CLibXML", "CurlClient", "Digests"], isTestable: true),
        drivers.library("Roots", ["Digests", "ObjectStore", "RootedFiles", "StoredFormats", "SystemThreads"]),
        drivers.library("ProcessRunner", ["CLinux", "Spawning", "SystemThreads"], isTestable: true),

        drivers.tests("AddressPolicyTests", ["AddressPolicy"]),
        drivers.tests("TextEncodingsTests", ["TextEncodings"]),
        drivers.tests(
            "AMQPClientTests",
            ["AMQPClient", "FleetModel", "FleetStack", "LabTestKit", "RawAMQP", "SystemThreads", "TestSupport", log]),
        drivers.tests(
            "PostgresClientTests", ["PostgresClient", "FleetStack", "LabTestKit", "SystemThreads", "TestSupport", log]),
        drivers.tests(
            "CurlClientTests", ["CurlClient", "AddressPolicy", "FleetStack", "TestSupport"], exclude: ["Resources"]),
        drivers.tests("RootsTests", ["Roots", "ObjectStore", "RootedFiles", "LabTestKit", "TestSupport"]),
        drivers.tests("RootedFilesTests", ["RootedFiles", "FleetStack", "TestSupport"]),
        drivers.tests(
            "ProcessRunnerTests", ["ProcessRunner", "FleetStack", "process-tricks", "process-worker", "TestSupport"]),

        // MARK: Engine: jobs, queues, the ledger, workers and dispatchers.

        // What a handler needs. It must not depend on a driver.
        engine.library("FleetJobs", ["DurationText", "JSONText", log]),
        engine.library("FleetModel", ["FleetJobs", "SystemThreads", "UserText"]),
        engine.library("FleetObservability", ["FleetModel", "SystemThreads", coreMetrics, tracing, log]),
        engine.library("FleetBroker", ["FleetModel", "AMQPClient", log]),
        // Separate, so that a client builds without metrics.
        engine.library("FleetBrokerHealth", ["FleetObservability", "AMQPClient"]),
        engine.library(
            "FleetStore",
            ["Digests", "FleetModel", "FleetObservability", "JSONText", "PostgresClient", coreMetrics, log],
            hasTexts: true),
        engine.library("FleetCoordination", ["FleetModel", "FleetStore", "PostgresClient", log]),
        engine.library(
            "FleetWorker",
            process + [
                "FleetCoordination", "FleetBrokerHealth", "FleetObservability", "SystemThreads", coreMetrics, tracing,
            ]),
        engine.library("FleetDuties", process + ["FleetObservability", coreMetrics]),
        engine.library(
            "FleetDispatcher",
            process + ["FleetBrokerHealth", "FleetDuties", "FleetObservability", coreMetrics, tracing]),

        engine.tests("FleetModelTests", ["FleetModel", "SystemThreads", "TestSupport", log]),
        engine.tests(
            "FleetObservabilityTests",
            ["FleetTestKit", "FleetObservability", "FleetModel", "TestSupport", metrics, log]),
        engine.tests(
            "FleetBrokerTests",
            ["FleetBroker", "FleetBrokerHealth", "FleetObservability", "FleetModel", "FleetTestKit", "AMQPClient"]),
        engine.tests(
            "FleetStoreTests", ["FleetStore", "FleetModel", "FleetTestKit", "PostgresClient", "TestSupport"]),
        engine.tests(
            "FleetCoordinationTests",
            ["FleetCoordination", "FleetModel", "FleetStore", "FleetTestKit", "PostgresClient", "TestSupport"]),
        engine.tests(
            "FleetWorkerTests",
            [
                "APISubsystem", "RawAMQP", "FleetWorker", "FleetBroker", "FleetModel", "FleetStore", "FleetTestKit",
                "AMQPClient",
                "PostgresClient", "TestSupport", coreMetrics,
            ]),
        engine.tests("FleetDispatcherTests", ["FleetTestKit"]),
        // Runs the worker's and the dispatcher's decisions in a modelled world.
        engine.tests(
            "FleetSimulationTests",
            [
                "FleetWorker", "FleetCoordination", "FleetDispatcher", "FleetStore", "FleetBroker", "FleetModel",
                "FleetTestKit", "AMQPClient", "PostgresClient", coreMetrics, heap, log,
            ]),

        // MARK: Capabilities: what a plain job does not need. One can import only those before it.

        capabilities.library("BacklogCapability", capability, hasTexts: true),
        capabilities.library("WorkflowsCapability", capability, hasTexts: true),
        capabilities.library("StepsCapability", capability, hasTexts: true),
        capabilities.library("SchedulesCapability", capability, hasTexts: true),
        capabilities.library("RetentionCapability", capability, hasTexts: true),
        capabilities.library(
            "AllCapabilities",
            capability + [
                "BacklogCapability", "WorkflowsCapability", "StepsCapability", "SchedulesCapability",
                "RetentionCapability",
            ], hasTexts: true),

        // MARK: Subsystems: job types and their handlers. None knows a queue.

        subsystems.library("DevTools", ["JSONText", "SystemThreads"] + sockets, isTestable: true),
        subsystems.library("EgressProxy", ["CLinux", "AddressPolicy", "SystemThreads"] + sockets, isTestable: true),
        subsystems.library(
            "BrowserPool",
            [
                "DevTools", "EgressProxy", "ProcessRunner", "AddressPolicy", "RootedFiles", "SubsystemKit",
                "SystemThreads", metrics,
            ],
            isTestable: true),
        subsystems.library("SubsystemKit", ["FleetModel", "Digests", "RootedFiles", "Roots"]),
        subsystems.library(
            "Outbound",
            [
                "FleetModel", "AddressPolicy", "CurlClient", "Digests", "RootedFiles", "SubsystemKit", "SystemThreads",
                metrics,
            ]),
        subsystems.library(
            "APISubsystem",
            [
                "FleetModel", "FleetObservability", "CurlClient", "AddressPolicy", "Outbound", "RootedFiles",
                "Digests", "Roots", "SubsystemKit", "SystemThreads", "TextEncodings", metrics, tracing,
            ],
            isTestable: true),
        subsystems.library(
            "FileSubsystem",
            [
                "FleetModel", "JSONText", "RootedFiles", "SubsystemKit", "SystemThreads", "TextEncodings", "CLibXML",
                "CSVText", metrics,
            ],
            isTestable: true),
        subsystems.library(
            "NetworkSubsystem",
            [
                "FleetModel", "CurlClient", "Digests", "Outbound", "RootedFiles", "AddressPolicy", "SystemThreads",
                "SubsystemKit", metrics,
            ],
            isTestable: true),
        subsystems.library(
            "ProcessSubsystem",
            ["FleetModel", "Outbound", "ProcessRunner", "RootedFiles", "SubsystemKit", "TextEncodings", metrics]),
        subsystems.library(
            "BrowserSubsystem",
            [
                "FleetModel", "BrowserPool", "CurlClient", "DevTools", "EgressProxy", "Outbound", "ProcessRunner",
                "RootedFiles", "Roots", "SubsystemKit", "SystemThreads", metrics,
            ],
            hasTexts: true, isTestable: true),

        subsystems.tests("OutboundTests", ["Outbound", "FleetModel"]),
        subsystems.tests("DevToolsTests", ["DevTools", "TestSupport"]),
        subsystems.tests("EgressProxyTests", ["EgressProxy", "AddressPolicy", "FleetStack", "TestSupport"]),
        subsystems.tests(
            "BrowserPoolTests",
            [
                "BrowserPool", "DevTools", "AddressPolicy", "FleetStack", "browser-worker", "TestSupport",
            ]),
        subsystems.tests(
            "APISubsystemTests",
            [
                "APISubsystem", "LoadGenerators", "AddressPolicy", "CurlClient", "FleetModel", "FleetStack",
                "Digests", "Outbound", "RootedFiles", "CFloors", "LabTestKit", "TestSupport", metricsTestKit,
            ], exclude: ["Resources"]),
        subsystems.tests(
            "FileSubsystemTests",
            [
                "FileSubsystem", "CLibXML", "RootedFiles", "FleetModel", "LabTestKit", "file-work", "TestSupport",
                metrics, metricsTestKit,
            ], exclude: ["Resources"]),
        subsystems.tests(
            "NetworkSubsystemTests",
            [
                "NetworkSubsystem", "LoadGenerators", "SystemThreads", "FleetModel", "CurlClient", "RootedFiles",
                "Outbound", "AddressPolicy", "FleetStack", "LabTestKit", "TestSupport", metrics, metricsTestKit,
            ], exclude: ["Resources"]),
        subsystems.tests(
            "ProcessSubsystemTests",
            [
                "FeatureTestKit", "process-tricks", "ProcessSubsystem", "ProcessRunner", "LoadGenerators", "FleetModel",
                "FleetObservability", "LabTestKit", "Outbound", "RootedFiles", "TestSupport",
            ],
            exclude: ["Resources"]),
        subsystems.tests(
            "BrowserSubsystemTests",
            [
                "BrowserSubsystem", "LabTestKit", "LoadGenerators", "BrowserPool", "DevTools", "AddressPolicy",
                "FleetModel",
                "FleetStack", "Outbound", "RootedFiles", "TestSupport", metrics, metricsTestKit,
            ], exclude: ["Resources"]),

        // MARK: Operations: what the people who run a fleet configure it, look at it and repair it with.

        operations.library(
            "FleetConfiguration",
            process + [
                "AddressPolicy", "AllCapabilities", "FleetObservability", "FleetWorker", "PortableC", coreMetrics,
                .product(name: "Yams", package: "Yams"),
            ]),
        // The modules that users import must not depend on this.
        operations.library(
            "FleetOperator", capability + ["AllCapabilities", "FleetObservability", "JSONText"], hasTexts: true),
        // tcmalloc replaces malloc in each program that links it, so the modules that users import must not depend on this.
        operations.c("CProfiler", links: ["tcmalloc_and_profiler", "dw", "stdc++"]),
        operations.library("FleetProfiler", ["CProfiler", "SystemThreads"], isTestable: true),
        operations.library(
            "FleetTracing", ["FleetModel", "FleetObservability", "CurlClient", coreMetrics, tracing, lifecycle, log],
            isTestable: true),
        operations.library(
            "FleetDoctor",
            ["FleetModel", "FleetBroker", "FleetStore", "FleetStatus", "AMQPClient", "PostgresClient", log],
            hasTexts: true, isTestable: true),
        operations.library("FleetStatus", process + ["CurlClient", "FleetOperator"], isTestable: true),

        operations.tests("FleetConfigurationTests", ["FleetConfiguration"]),
        operations.tests("FleetProfilerTests", ["FleetProfiler"]),
        operations.tests(
            "FleetTracingTests",
            [
                "WebTestKit", "FleetTracing", "FleetObservability", "FleetTestKit", "TestSupport", tracing, coreMetrics,
                "GAIAFleetTesting", lifecycle, log,
            ]),
        operations.tests(
            "FleetDoctorTests",
            [
                "FleetDoctor", "FleetStatus", "AllFeatures", "FleetHost", "FleetBroker", "FleetModel", "FleetStore",
                "AMQPClient", "PostgresClient", "FleetStack", "LabTestKit", "FeatureTestKit", "FleetWorker",
                "TestSupport",
            ]),
        operations.tests("FleetStatusTests", ["FleetStatus", "FleetStore", "TestSupport"]),

        // MARK: Web: the listener, and the hosts of routes and pages.

        web.library(
            "FleetHTTP",
            hummingbird + httpServer + ["FleetObservability", log, lifecycle]),
        web.library(
            "FleetWeb",
            process + hummingbird + [
                "FleetHTTP", "FleetConfiguration", "FleetDispatcher", "FleetOperator", "FleetBrokerHealth",
                "FleetObservability",
                "CurlClient", "Digests", "RootedFiles", "SystemThreads", coreMetrics, tracing,
            ], hasTexts: true),
        web.library(
            "FleetPages", ["FleetModel", "FleetStatus", "FleetStore", "FleetWeb", "PostgresClient", log, lifecycle],
            hasTexts: true),

        web.tests("FleetHTTPTests", ["FeatureTestKit"]),
        web.tests("FleetWebTests", ["FleetChaos", "FleetWeb", "WebTestKit"], exclude: ["Resources"]),
        web.tests("FleetPagesTests", ["FleetPages", "FleetModel"]),

        // MARK: API: what users import.

        api.library("GAIAFleet", ["GAIAFleetClient", "FleetConfiguration", "FleetWorker"]),
        api.library(
            "GAIAFleetMonitoring",
            [
                "GAIAFleet", "FleetConfiguration", "FleetHTTP", "FleetModel", "FleetObservability", "FleetTracing",
                metrics, lifecycle, log, tracing,
            ]),
        api.library(
            "GAIAFleetClient",
            ["GAIAFleetJobs", "FleetModel", "FleetBroker", "AMQPClient", "CurlClient", log, lifecycle, tracing]),
        // These two must not depend on a driver, so that the tests of handlers build anywhere.
        api.library("GAIAFleetJobs", ["FleetJobs", log]),
        api.library("GAIAFleetTesting", ["FleetJobs", "GAIAFleetJobs"]),
        api.library(
            "GAIAFleetSubsystems",
            [
                "GAIAFleet", coreMetrics, "FleetConfiguration", "FleetModel", "FleetStore", "FleetWorker",
                "APISubsystem", "BrowserSubsystem", "FileSubsystem", "NetworkSubsystem", "ProcessSubsystem",
                "BrowserPool", "Outbound", "PostgresClient", "RootedFiles", log,
            ], hasTexts: true),

        api.tests(
            "GAIAFleetTests",
            [
                "GAIAFleetSubsystems", "FleetConfiguration", "FleetModel", "FleetObservability", "FleetStack",
                "FleetStore", "FeatureTestKit", "TestSupport",
            ]),
        api.tests(
            "GAIAFleetClientTests",
            ["GAIAFleetClient", "FleetChaos", "WebTestKit"]),
        api.tests(
            "GAIAFleetTestingTests",
            ["GAIAFleetTesting", "GAIAFleetClient", "FleetModel", "FleetStore", "FleetTestKit", "TestSupport"]),

        // MARK: Host: what features plug into, and the operations that they and the commands share.

        host.library("FleetMCP", ["FleetModel", log]),
        host.library(
            "FleetHost",
            process + hummingbird + [
                "FleetConfiguration", "FleetDuties", "FleetHTTP", "FleetMCP", "FleetOperator", "FleetObservability",
                "FleetPages",
                "FleetProfiler", "FleetStatus", "FleetWeb", "FleetWorker", arguments,
            ]),
        host.library(
            "FleetOperations",
            process + hummingbird + [
                "CurlClient", "Digests", "FleetConfiguration", "FleetDispatcher", "FleetDoctor", "FleetHost",
                "FleetPages", "StoredFormats",
                "FleetStatus", "FleetWeb", "GAIAFleetClient",
            ]),

        host.tests("FleetHostTests", ["AllFeatures", "FleetHost", "WebTestKit"]),
        host.tests("SettingsTests", ["AllFeatures", "FleetHost", "FleetStack", "TestSupport"]),

        // MARK: Features: the list of those in `featureTargets`.

        features.library(
            "AllFeatures",
            ["FleetHost", "FleetConfiguration", "FleetStore", "GAIAFleetSubsystems"]
                + featureTargets.filter { $0.name.hasSuffix("Feature") }.map { .target(name: $0.name) },
            hasTexts: true),

        // MARK: Lab: private servers, the demo and fault injection. Not part of the deployed program.

        lab.c("CClockShift"),
        lab.library("FleetStack", ["CLinux", "FleetModel", "Spawning", "SystemThreads"], isTestable: true),
        lab.library(
            "FleetLab",
            process + hummingbird + ["FleetCommands", "FleetConfiguration", "FleetStack", arguments]),
        lab.library(
            "FleetChaos",
            [
                "AllFeatures", "FleetHost", "FleetModel", "FleetBroker", "FleetStore", "AMQPClient", "PostgresClient",
                "CurlClient", "FleetStack", "FleetLab", "FleetWeb", "PullWorkersFeature", "SessionsFeature", log,
                arguments,
            ] + hummingbird + webSockets, hasTexts: true, isTestable: true),

        // Demo, fault injection and private servers.
        lab.executable(
            "gaia-lab",
            process + [
                "AllFeatures", "FleetHost", "FleetCommands", "FleetConfiguration", "FleetWorker", "FleetStack",
                "FleetChaos", "FleetLab", "FleetDoctor", "FleetOperations", "APISubsystem", "FleetWeb", "FleetHTTP",
                arguments,
            ], linkerSettings: deployed),

        lab.tests("FleetStackTests", ["FleetStack", "LabTestKit", "TestSupport"]),
        lab.tests("FleetLabTests", ["FleetLab", "FleetModel", "CurlClient", "TestSupport"]),
        lab.tests(
            "FleetChaosTests", ["FleetChaos", "FleetModel", "FleetStack", "SystemThreads", "TestSupport", arguments]),

        // MARK: Programs

        programs.library(
            "FleetCommands",
            process + [
                "FleetConfiguration", "FleetWorker", "FleetDispatcher", "FleetWeb", "FleetObservability", "FleetDoctor",
                "FleetStatus", "FleetPages", "FleetProfiler", "ProcessSubsystem", "CurlClient", "JSONText", arguments,
                metrics, "GAIAFleetClient", "GAIAFleetMonitoring", "FleetHost", "FleetOperations",
            ]),
        // What is deployed.
        programs.executable(
            "gaia", ["AllFeatures", "FleetCommands", "FleetHost", "FleetModel", arguments], linkerSettings: deployed),
        usersService("example-service", at: "Sources/Programs/ExampleService"),
        usersService("export-service", at: "docs/examples/export/Sources"),
        // For the test of the model, in Tests/Model.
        .executableTarget(
            name: "puppet-worker", dependencies: ["GAIAFleet"], path: "Tests/Support/PuppetWorker",
            swiftSettings: strict, linkerSettings: fastLinker),

        // The programs from outside, with real servers.
        programs.tests("FleetTests", ["RawAMQP", "FleetStatus", "FleetStore", "WebTestKit"]),
        programs.tests("FleetProcessTests", ["FleetChaos", "RawAMQP", "WebTestKit"], exclude: ["Resources"]),
        programs.tests("FleetCommandsTests", ["FleetCommands", "WebTestKit"]),

        // MARK: Support for tests

        support.support("TestSupport", ["FleetModel", "SystemThreads"]),
        // What tests and benchmarks need of private servers, and the lab does not.
        support.support("LabTestKit", ["FleetStack", "FleetStore", "PostgresClient", "Roots", "Spawning"]),
        support.support("RawAMQP", ["AMQPClient", "TestSupport"]),
        support.support(
            "FleetTestKit",
            process + [
                "AllCapabilities", "FleetOperator", "FleetWorker", "FleetDispatcher", "FleetStack", "LabTestKit",
                "SystemThreads", "TestSupport",
            ]),
        // For tests that need more than the engine.
        support.support("FeatureTestKit", ["AllFeatures", "FleetHost", "FleetTestKit"]),
        // Clients of `gaia web`: programs, pull workers and people with a browser.
        support.support(
            "WebTestKit", ["FeatureTestKit", "FleetWeb", "AddressPolicy", "BrowserPool", "CurlClient", "DevTools"]),
        // Loads for the subsystems, and the same work in plain C to compare with. The benchmarks use them too.
        support.support(
            "LoadGenerators",
            [
                "APISubsystem", "BrowserSubsystem", "FileSubsystem", "NetworkSubsystem", "ProcessSubsystem",
                "RootedFiles", "FleetModel", "SystemThreads", "CFloors",
            ]),
        .target(
            name: "CFloors", dependencies: ["CLibXML"], path: "Tests/Support/CFloors",
            linkerSettings: [.linkedLibrary("crypto")]),
        // Starts the servers that all parts of `./gaia test` share.
        support.program("test-servers", in: "TestServers", ["FleetStack"]),
        // Writes files, to be killed or to have its memory measured.
        support.program("file-work", in: "FileWorkService", ["LoadGenerators", "RootedFiles"]),
        // Programs that misbehave.
        .executableTarget(name: "process-tricks", path: "Tests/Support/ProcessTricks"),
        // Workers that tests kill while they run programs, use browsers or hold locks.
        support.program("process-worker", in: "ProcessWorker", ["ProcessRunner"]),
        support.program("browser-worker", in: "BrowserWorker", ["BrowserPool", "DevTools"]),
        support.program(
            "locking-service", in: "LockingService", process + ["FleetWorker", "FleetConfiguration"]),
        // The next release of `gaia`, for the tests of upgrades. It is linked like `gaia`, because it also runs where no Swift is.
        .executableTarget(
            name: "gaia-trial",
            dependencies: ["AllFeatures", "FleetCommands", "FleetHost", "FleetModel", "FleetStore", arguments],
            path: "Tests/Support/TrialRelease", swiftSettings: strict, linkerSettings: deployed),
        // A service whose code crashes, computes and blocks.
        usersService("unruly-service", at: "Tests/Support/UnrulyService"),
        // Two releases of a service, for a rolling deploy.
        usersService("rolling-service", at: "Tests/Support/RollingService"),
    ] + featureTargets
)

// `gaia-lab chaos` preloads it into workers to set their clocks wrong. A dynamic library must be listed, so a user's build may
// compile its one C file (see `products`). It must therefore need no trait and no library.
#if os(Linux)
package.products.append(.library(name: "ClockShift", type: .dynamic, targets: ["CClockShift"]))
#endif

// A debug build optimizes only the loops that read JSON and CSV. The targets that the simulation runs take four times as long to compile
// with optimization, which pays off only for many thousands of worlds.
var optimized = ["CSVText", "JSONText"]
if Context.environment["GAIA_OPTIMIZE_SIMULATION"] != nil {
    optimized += [
        "FleetJobs", "FleetModel", "FleetCoordination", "FleetWorker", "FleetDispatcher", "FleetSimulationTests",
    ]
}
for target in package.targets where optimized.contains(target.name) {
    target.swiftSettings?.append(.unsafeFlags(["-O"], .when(configuration: .debug)))
}

// SwiftPM builds the tests only together with all other targets. So `./gaia test PART` names the targets that it needs, and we leave
// out those that they do not depend on.
if let names = Context.environment["GAIA_TEST_TARGETS"] {
    var needed = Set(names.split(separator: " ").map(String.init) + ["EmbedText"])
    var count = 0
    while count < needed.count {
        count = needed.count
        for dependency in package.targets.filter({ needed.contains($0.name) }).flatMap(\.dependencies) {
            switch dependency {
            case .byNameItem(let name, _), .targetItem(let name, _): needed.insert(name)
            default: break
            }
        }
    }
    package.targets.removeAll { !needed.contains($0.name) }
    package.products.removeAll { ($0 as? Product.Library)?.targets.allSatisfy(needed.contains) == false }
}

// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "greeter",
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(name: "gaia-fleet", path: "../../..", traits: ["Monitoring"]),  // the path of your checkout
        .package(url: "https://github.com/apple/swift-metrics", from: "2.5.0"),
    ],
    targets: [
        .target(
            name: "Greetings",
            dependencies: [
                .product(name: "GAIAFleetJobs", package: "gaia-fleet"),
                .product(name: "Metrics", package: "swift-metrics"),
            ]),
        .executableTarget(
            name: "greeter",
            dependencies: [
                "Greetings",
                .product(name: "GAIAFleetMonitoring", package: "gaia-fleet"),
            ]),
        .executableTarget(
            name: "greet", dependencies: ["Greetings", .product(name: "GAIAFleetClient", package: "gaia-fleet")]),
        .testTarget(
            name: "GreetingsTests",
            dependencies: [
                "Greetings",
                .product(name: "GAIAFleetTesting", package: "gaia-fleet"),
            ]),
    ]
)

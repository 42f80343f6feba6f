// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "shop",
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(url: "https://git.example.org/gaia-fleet", from: "0.1.0", traits: []),
        .package(url: "https://github.com/apple/swift-distributed-tracing", from: "1.7.0"),
        .package(url: "https://github.com/hummingbird-project/hummingbird", from: "2.28.0", traits: ["FullFoundation"]),
    ],
    targets: [
        .executableTarget(
            name: "shop",
            dependencies: [
                .product(name: "GAIAFleet", package: "gaia-fleet"),
                .product(name: "Hummingbird", package: "hummingbird"),
                .product(name: "InMemoryTracing", package: "swift-distributed-tracing"),  // only for LoggingTracer
                .product(name: "Tracing", package: "swift-distributed-tracing"),
            ])
    ]
)

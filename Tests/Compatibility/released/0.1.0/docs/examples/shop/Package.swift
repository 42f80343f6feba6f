// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "shop",
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(path: "Orders", traits: ["Monitoring"]),
        .package(url: "https://git.example.org/gaia-fleet", from: "0.1.0", traits: ["Monitoring"]),
    ],
    targets: [
        .executableTarget(
            name: "shop-worker", dependencies: ["Orders", .product(name: "GAIAFleetMonitoring", package: "gaia-fleet")]),
        .executableTarget(
            name: "checkout", dependencies: ["Orders", .product(name: "GAIAFleetClient", package: "gaia-fleet")]),
    ]
)

// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "hello",
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(name: "gaia-fleet", path: "../../..", traits: [])  // the path of your checkout
    ],
    targets: [
        .executableTarget(name: "hello", dependencies: [.product(name: "GAIAFleet", package: "gaia-fleet")])
    ]
)

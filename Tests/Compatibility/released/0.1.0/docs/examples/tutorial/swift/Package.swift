// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "wordcount",
    platforms: [.macOS(.v15)],
    dependencies: [
        .package(name: "gaia-fleet", path: "../../../..", traits: [])  // the path of your checkout
    ],
    targets: [
        .executableTarget(name: "wordcount", dependencies: [.product(name: "GAIAFleet", package: "gaia-fleet")])
    ]
)

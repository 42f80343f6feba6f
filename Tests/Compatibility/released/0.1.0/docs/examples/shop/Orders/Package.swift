// swift-tools-version: 6.2
import PackageDescription

let package = Package(
    name: "Orders",
    platforms: [.macOS(.v15)],
    products: [.library(name: "Orders", targets: ["Orders"])],
    traits: ["Monitoring"],
    dependencies: [
        .package(
            url: "https://git.example.org/gaia-fleet", from: "0.1.0",
            traits: [.trait(name: "Monitoring", condition: .when(traits: ["Monitoring"]))])
    ],
    targets: [
        .target(name: "Orders", dependencies: [.product(name: "GAIAFleetJobs", package: "gaia-fleet")]),
        .testTarget(
            name: "OrdersTests", dependencies: ["Orders", .product(name: "GAIAFleetTesting", package: "gaia-fleet")]),
    ]
)

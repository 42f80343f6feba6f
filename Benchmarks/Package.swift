// swift-tools-version: 6.2
import PackageDescription

// The benchmarks of docs/performance.md. `./gaia bench` builds and runs them.

/// The name under which the compiler knows the package one directory up. SwiftPM derives it from the name of that directory.
let fleetName: String = {
    var folder = Context.packageDirectory.split(separator: "/").dropLast().last?.lowercased() ?? ""
    if folder.hasSuffix(".git") { folder.removeLast(".git".count) }
    return String(folder.enumerated().map { $1.isLetter || ($1.isNumber && $0 > 0) ? $1 : "_" })
}()

let settings: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    .enableUpcomingFeature("ExistentialAny"),
    .treatAllWarnings(as: .error),
    // With `packageAccess: false`, this lets the benchmarks use the fleet's `package` declarations.
    .unsafeFlags(["-package-name", fleetName]),
]

/// The fleet's targets and everything that they depend on.
let fleet: Target.Dependency = .product(name: "Internals", package: "gaia-fleet")

let package = Package(
    name: "gaia-bench",
    products: [.executable(name: "gaia-bench", targets: ["gaia-bench"])],
    dependencies: [.package(name: "gaia-fleet", path: "..")],
    targets: [
        // What a worker does with the broker and the ledger, in plain C.
        .target(name: "CLedgerFloor", dependencies: [fleet]),
        // Linked like `gaia`, because some benchmarks run it as their worker.
        .executableTarget(
            name: "gaia-bench", dependencies: ["CLedgerFloor", fleet], packageAccess: false, swiftSettings: settings,
            linkerSettings: [.unsafeFlags(["-static-stdlib", "-use-ld=lld"])]
                + ["CoreFoundation", "_FoundationICU", "_FoundationCollections", "_FoundationCShims"].map {
                    .linkedLibrary($0)
                }),
        .testTarget(
            name: "BenchmarkTests", dependencies: [fleet], packageAccess: false, swiftSettings: settings,
            linkerSettings: [.unsafeFlags(["-use-ld=lld"])]),
    ]
)

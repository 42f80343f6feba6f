import Foundation
import TestSupport
import Testing

/// The layers in docs/architecture.md. The build refuses an import that Package.swift does not declare, so these tests read the imports.
@Suite("Layers")
struct LayerTests {
    struct Target {
        let group, folder: String
        var imports: Set<String> = []
    }

    /// The targets under `Sources`, by the name of their module.
    private(set) var targets: [String: Target] = [:]

    init() throws {
        let root = "\(packageRoot)/Sources"
        for path in try FileManager.default.subpathsOfDirectory(atPath: root) {
            let parts = path.split(separator: "/").map { String($0) }
            guard parts.count > 2 else { continue }
            let suffix = ["Features": "Feature", "Capabilities": "Capability"][parts[0]] ?? ""
            let name = parts[1] == "All\(parts[0])" ? parts[1] : parts[1] + suffix
            let imports = path.hasSuffix(".swift") ? try Self.imports(of: "\(root)/\(path)") : []
            targets[name, default: Target(group: parts[0], folder: parts[1])].imports.formUnion(imports)
        }
    }

    private static func imports(of file: String) throws -> [String] {
        let statement = #/^(?:@?\w+ )*?import (?:(?:struct|class|enum|protocol|typealias|func|var|let) )?(\w+)/#
        return try String(contentsOfFile: file, encoding: .utf8).utf8.split(separator: 10)
            .map { String(Substring($0)) }.filter { strstr($0, "import ") != nil }
            .compactMap { $0.firstMatch(of: statement).map { String($0.1) } }
    }

    @Test("A target imports only its own group and the groups above it in the table")
    func groups() throws {
        let page = try String(contentsOfFile: "\(packageRoot)/docs/architecture.md", encoding: .utf8)
        let table = try #require(page.components(separatedBy: "\n\n").first { $0.hasPrefix("| group |") })
        let order = table.matches(of: #/\n\| `(\w+)` \|/#).map { String($0.1) }
        #expect(Set(order) == Set(targets.values.map(\.group)))
        for (name, target) in targets {
            let allowed = order.prefix { $0 != target.group } + [target.group]
            for module in target.imports {
                guard let group = targets[module]?.group else { continue }
                #expect(allowed.contains(group), "\(target.group)/\(name) must not import \(group)/\(module)")
            }
        }
    }

    /// These targets, and all of ours that they need.
    func needed(by names: [String]) -> Set<String> {
        var (needed, waiting) = (Set<String>(), names)
        while let name = waiting.popLast() {
            guard let target = targets[name], needed.insert(name).inserted else { continue }
            waiting += target.imports
        }
        return needed
    }

    @Test("A capability imports only the capabilities before it")
    func capabilities() throws {
        let order =
            ["Backlog", "Workflows", "Steps", "Schedules", "Retention"].map { "\($0)Capability" } + ["AllCapabilities"]
        #expect(Set(order) == Set(targets.filter { $0.value.group == "Capabilities" }.keys))
        for (index, name) in order.enumerated() {
            let later = try #require(targets[name]).imports.intersection(order[index...])
            #expect(later.isEmpty, "\(name) must not import \(later.sorted())")
        }
    }

    @Test("The dispatcher needs no worker")
    func dispatcher() {
        let needed = needed(by: ["FleetDispatcher"])
        #expect(needed.contains("FleetDuties") && !needed.contains("FleetWorker"))
    }

    @Test("The modules that users import need neither the operator's code nor the dispatcher")
    func usersModules() {
        let needed = needed(by: Array(targets.filter { $0.value.group == "API" }.keys))
        #expect(needed.isSuperset(of: ["FleetWorker", "AllCapabilities"]))
        #expect(needed.intersection(["FleetOperator", "FleetDispatcher"]) == [])
    }

    /// What job types, handlers and their tests are made of.
    private var core: [String] {
        ["FleetJobs", "GAIAFleetJobs", "GAIAFleetTesting"] + targets.filter { $0.value.group == "Text" }.keys
    }

    @Test("Handlers and the test kit import no driver, no package but swift-log, and nothing that only Linux has")
    func handlers() throws {
        let standard = ["Foundation", "FoundationEssentials", "Synchronization", "Darwin", "Glibc"]
        #expect(try #require(targets["FleetJobs"]).imports.contains("JSONText"))
        for name in core {
            let others = try #require(targets[name]).imports.subtracting(core + standard + ["Logging"])
            #expect(others.isEmpty, "\(name) must not import \(others.sorted()). Move that code to FleetModel.")
        }
    }

    @Test("Where Linux and macOS have different names for a module, handlers and the test kit import either one")
    func portableImports() throws {
        let choices = [
            "#if canImport(Darwin)\nimport Darwin\n#else\nimport Glibc\n#endif\n",
            "#if canImport(FoundationEssentials)\nimport FoundationEssentials\n#else\nimport Foundation\n#endif\n",
        ]
        let statement = #/(?m)^(?:@?\w+ )*import (?:Darwin|Glibc|Foundation)/#
        for name in core {
            let folder = "\(packageRoot)/Sources/\(try #require(targets[name]).group)/\(name)"
            for path in try FileManager.default.subpathsOfDirectory(atPath: folder) where path.hasSuffix(".swift") {
                var text = try String(contentsOfFile: "\(folder)/\(path)", encoding: .utf8)
                for choice in choices { text = text.replacingOccurrences(of: choice, with: "") }
                let isPortable = !text.contains(statement)
                #expect(isPortable, "\(name)/\(path) must use one of these forms: \(choices)")
            }
        }
    }
}

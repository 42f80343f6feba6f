import Foundation
import TestSupport
import Testing

/// FleetStore.swift draws the order of the ledger's folders. Only the door leads upwards.
@Suite("The order of the SQL folders")
struct FolderOrderTests {
    private static let root = "\(packageRoot)/Sources"
    private static let door = "AllCapabilities"

    /// The SQL of a file names a function, view, type, sequence or table of the schema gaia.
    private struct Use: Hashable {
        let name: String
        let folder: String
        let path: String
    }

    /// From the top to the bottom.
    private let order: [String]
    /// The folder that defines each name.
    private var homes: [String: String] = [:]
    private var uses: Set<Use> = []
    /// The tables of Steps, and the functions that return their rows.
    private var stepRows: Set<String> = ["step", "job_steps"]

    init() throws {
        let overview = try String(contentsOfFile: "\(Self.root)/Engine/FleetStore/FleetStore.swift", encoding: .utf8)
        order = try Self.captures(#"^///.* [┌│└] ([A-Z]\w+)  "#, in: overview)
        let definition =
            #"^create (?:[a-z]+ )*?(?:function|procedure|aggregate|view|table|type|domain|sequence) "#
            + #"(?:if not exists )?gaia\.(\w+)"#
        for path in try FileManager.default.subpathsOfDirectory(atPath: Self.root) where path.hasSuffix(".sql") {
            // These describe older schemas.
            if path.contains("/migration-") || path.contains("/Prerelease/") { continue }
            let parts = path.split(separator: "/").map(String.init)
            let folder = parts[1] == "FleetStore" ? parts[2] : parts[1]
            let sql = try String(contentsOfFile: "\(Self.root)/\(path)", encoding: .utf8)
                .split(separator: "\n").filter { !$0.drop { $0 == " " }.hasPrefix("--") }.joined(separator: "\n")
            for name in try Self.captures(definition, in: sql) {
                let other = homes.updateValue(folder, forKey: name)
                try #require(other == nil || other == folder, "two folders define gaia.\(name)")
            }
            stepRows.formUnion(
                try Self.captures(
                    #"function gaia\.(\w+)\([^$]*?\)\s+returns (?:setof )?gaia\.(?:job_)?steps?\b"#, in: sql))
            // Functions run with a search_path that lacks the schema, so they must write it before each name.
            for name in try Self.captures(#"\bgaia\.(\w+)"#, in: sql) {
                uses.insert(Use(name: name, folder: folder, path: path))
            }
        }
    }

    /// The first group of each match.
    private static func captures(_ pattern: String, in text: String) throws -> [String] {
        let whole = NSString(string: text)
        return try NSRegularExpression(pattern: pattern, options: .anchorsMatchLines)
            .matches(in: text, range: NSRange(location: 0, length: whole.length))
            .map { whole.substring(with: $0.range(at: 1)) }
    }

    @Test("The drawing has each folder of the engine's schema once, and no other")
    func folders() {
        let parts = ["Engine/", "Capabilities/", "Operations/FleetOperator/"]
        let folders = Set(uses.filter { parts.contains(where: $0.path.hasPrefix) }.map(\.folder))
        #expect(order.sorted() == folders.subtracting([Self.door]).sorted())
    }

    @Test("A folder reaches the folders above it only through the door")
    func upwardUses() {
        // The table gaia.migration is created before all others.
        for use in uses where use.name != "migration" {
            guard let home = homes[use.name].flatMap(order.firstIndex), let user = order.firstIndex(of: use.folder),
                home < user
            else { continue }
            Issue.record("\(use.path) uses gaia.\(use.name) of the higher folder \(order[home]): see Door.swift")
        }
    }

    @Test("Some folder asks each question of the door")
    func unusedQuestions() {
        let questions = Set(homes.filter { $0.value == Self.door }.keys)
        #expect(!questions.isEmpty)
        #expect(questions.subtracting(uses.filter { $0.folder != Self.door }.map(\.name)).sorted() == [])
    }

    @Test("Only the folder Steps reads the rows of steps")
    func steps() {
        #expect(stepRows.contains("steps_of"))
        // The lab's audit watches every table from outside.
        for use in uses where stepRows.contains(use.name) && !["Steps", "FleetChaos"].contains(use.folder) {
            Issue.record("\(use.path) uses gaia.\(use.name); call a function of Steps, such as gaia.step_summary")
        }
    }
}

import Foundation
import TestSupport
import Testing

/// FleetStore.swift draws the order of the ledger's folders, and lists the hooks that go against it.
@Suite("The order of the SQL folders")
struct FolderOrderTests {
    private static let root = "\(packageRoot)/Sources/Engine/FleetStore"

    /// The SQL of `folder` names a function, view, type, sequence or table of the schema gaia.
    private struct Use: Hashable {
        let name: String
        let folder: String
    }

    /// From the top to the bottom.
    private let order: [String]
    private let hooks: Set<Use>
    /// The folder that defines each name.
    private var homes: [String: String] = [:]
    /// Each use, with one of the files that have it.
    private var uses: [Use: String] = [:]

    init() throws {
        let overview = try String(contentsOfFile: "\(Self.root)/FleetStore.swift", encoding: .utf8)
        order = try Self.captures(#"^///.* [┌│└] ([A-Z]\w+)  "#, in: overview).map { $0[0] }
        hooks = Set(
            try Self.captures(#"^/// \| `gaia\.(\w+)` \| `(\w+)` \| \w.* \|$"#, in: overview)
                .map { Use(name: $0[0], folder: $0[1]) })
        let definition =
            #"^create (?:[a-z]+ )*?(?:function|procedure|aggregate|view|table|type|domain|sequence) "#
            + #"(?:if not exists )?gaia\.(\w+)"#
        for path in try FileManager.default.subpathsOfDirectory(atPath: Self.root) where path.hasSuffix(".sql") {
            let folder = String(path.prefix { $0 != "/" })
            let sql = try String(contentsOfFile: "\(Self.root)/\(path)", encoding: .utf8)
                .split(separator: "\n").filter { !$0.drop { $0 == " " }.hasPrefix("--") }.joined(separator: "\n")
            for name in try Self.captures(definition, in: sql).joined() {
                let other = homes.updateValue(folder, forKey: name)
                try #require(other == nil || other == folder, "two folders define gaia.\(name)")
            }
            // Functions run with a search_path that lacks the schema, so they must write it before each name.
            for name in try Self.captures(#"\bgaia\.(\w+)"#, in: sql).joined() {
                uses[Use(name: name, folder: folder)] = path
            }
        }
    }

    /// The groups of each match.
    private static func captures(_ pattern: String, in text: String) throws -> [[String]] {
        let whole = NSString(string: text)
        return try NSRegularExpression(pattern: pattern, options: .anchorsMatchLines)
            .matches(in: text, range: NSRange(location: 0, length: whole.length))
            .map { match in (1..<match.numberOfRanges).map { whole.substring(with: match.range(at: $0)) } }
    }

    private func goesUp(_ use: Use) -> Bool {
        guard let home = homes[use.name].flatMap(order.firstIndex), let user = order.firstIndex(of: use.folder) else {
            return false
        }
        return home < user
    }

    @Test("The drawing has each folder with SQL once, and no other")
    func folders() {
        #expect(order.sorted() == Set(uses.keys.map(\.folder)).sorted())
    }

    @Test("A folder uses nothing of a higher folder, except for its listed hooks")
    func upwardUses() {
        for (use, path) in uses where goesUp(use) && !hooks.contains(use) {
            Issue.record(
                "\(path) uses gaia.\(use.name) of the higher folder \(homes[use.name] ?? ""): see FleetStore.swift")
        }
    }

    @Test("Each listed hook is still used from below")
    func unusedHooks() {
        #expect(!hooks.isEmpty)
        for hook in hooks where uses[hook] == nil || !goesUp(hook) {
            Issue.record("gaia.\(hook.name) is no hook of \(hook.folder) any more; remove it from FleetStore.swift")
        }
    }
}

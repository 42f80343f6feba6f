import AllFeatures
import BrowserSubsystem
import FileSubsystem
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStack
import Foundation
import TestSupport
import Testing

/// Checks the files in `configs/`. The Helm chart has its tests in `docker/test kubernetes` and docs/tools/test_chart.py.
@Suite("Files for systemd and Kubernetes")
struct DeploymentFilesTests {
    private static let configs = URL(filePath: packageRoot).appending(path: "configs")

    private static func files(_ directory: String) throws -> [URL] {
        let place = configs.appending(path: directory)
        let files = try FileManager.default.contentsOfDirectory(at: place, includingPropertiesForKeys: nil)
        try #require(!files.isEmpty)
        return files.sorted { $0.path < $1.path }
    }

    private static let timeout: Duration = .seconds(120)

    /// Runs a validator. Returns its output, and whether it succeeded.
    private static func verdict(
        _ executable: String, _ arguments: [String]
    ) async throws -> (isGood: Bool, words: String) {
        let process = try ChildProcess.start(executable: executable, arguments: arguments, output: .capture)
        let status = await process.exitStatus(within: timeout)
        return (status?.isSuccess == true, process.standardOutput + process.standardError)
    }

    @Test("systemd has no warnings about the units")
    func units() async throws {
        let directory = FileManager.default.temporaryDirectory.appending(path: "units-\(UUID().uuidString)")
        try FileManager.default.createDirectory(at: directory, withIntermediateDirectories: true)
        defer { #expect(throws: Never.self) { try FileManager.default.removeItem(at: directory) } }
        func checked(_ edit: (String) -> String) async throws -> String {
            var units: [String] = []
            for file in try Self.files("systemd") {
                // systemd checks that the program exists.
                let text = try String(contentsOf: file, encoding: .utf8)
                    .replacing("/usr/local/bin/gaia", with: "/bin/true")
                let unit = directory.appending(path: file.lastPathComponent.replacing("@.", with: "@1."))
                try edit(text).write(to: unit, atomically: false, encoding: .utf8)
                units.append(unit.path)
            }
            return try await Self.verdict("/usr/bin/systemd-analyze", ["verify", "--man=no"] + units).words
        }
        #expect(try await checked { $0 } == "")
        #expect(try await checked { $0.replacing("KillMode=", with: "KilMode=") }.contains("KilMode"))
    }

    @Test("The build context has everything that the Dockerfile copies")
    func context() throws {
        let ignored = try String(contentsOfFile: "\(packageRoot)/.dockerignore", encoding: .utf8)
        let dockerfile = try String(contentsOfFile: "\(packageRoot)/docker/Dockerfile", encoding: .utf8)
        let copied = dockerfile.matches(of: /\nCOPY (\w\S*)/).map { String($0.output.1) }
        #expect(copied.contains("Sources"))
        for path in copied { #expect(ignored.contains("\n!\(path)\n"), "add !\(path) to .dockerignore") }
    }

    @Test("Every variable in the units is a setting")
    func variables() throws {
        let known = Set(FleetConfiguration.descriptions(Features.standard.settings).map(\.variable))
        for file in try Self.files("systemd") {
            let text = try String(contentsOf: file, encoding: .utf8)
            for variable in text.matches(of: /GAIA_[A-Z0-9_]+/).map({ String($0.output) }) {
                #expect(known.contains(variable), "\(file.lastPathComponent): \(variable)")
            }
        }
    }

    @Test("The Helm chart has this version")
    func version() throws {
        let chart = try String(contentsOf: Self.configs.appending(path: "helm/Chart.yaml"), encoding: .utf8)
        #expect(chart.contains("\nversion: \(FleetModel.version)\nappVersion: \(FleetModel.version)\n"))
    }

    @Test("Every variable in the docs, the images and the launcher is known")
    func documented() throws {
        let root = Self.configs.deletingLastPathComponent()
        var texts = [root.appending(path: "gaia"), root.appending(path: "README.md")]
        for directory in ["docs", "docker", "configs", "Tests/Runner"] {
            let place = root.appending(path: directory)
            let files = try #require(FileManager.default.enumerator(at: place, includingPropertiesForKeys: nil))
            texts += files.compactMap { $0 as? URL }.filter { !$0.hasDirectoryPath }
        }
        let deleted = try DocumentedFeatures().deleted.map { "GAIA_\($0.uppercased().replacing("-", with: "_"))_" }
        for file in texts {
            // Skip images.
            guard let text = try? String(contentsOf: file, encoding: .utf8) else { continue }
            // Python can fill in the end of a name, as in f"GAIA_SECRET_{name}".
            let names = text.matches(of: /GAIA_[A-Z0-9_]*[A-Z](?:_\{)?/).map { String($0.output) }
            for variable in Set(names.map { $0.replacing("{", with: "NAME") }) {
                if deleted.contains(where: variable.hasPrefix) { continue }
                let settings = try? FleetConfiguration(environment: [variable: "1"], groups: Features.standard.settings)
                #expect(settings?.warnings ?? [] == [], "\(file.lastPathComponent)")
            }
        }
    }

    @Test("No page, message or comment names a setting that does not exist")
    func named() async throws {
        let keys = Set(FleetConfiguration.descriptions(Features.standard.settings).map(\.key))
        let section = "(\(Set(keys.map { $0.prefix { $0 != "." } }).joined(separator: "|")))"
        // Code and error codes have names such as file.path too. So we take those with an underscore, and those in advice.
        let searches = [
            [#"(?<![\w./$-])\#(section)\.[a-z]+(_[a-z]+)+(?![\w(])"#, "--exclude=*.sql", "--exclude=*.py"],
            [#"(?<=setting |setting `|[Rr]aise |[Rr]aise `)\#(section)\.[a-z_]+"#],
            [#"(?<=[a-z}] \(|[a-z] \(`|\) \()\#(section)\.[a-z_]+(?=`\)|\)["; ])"#, "--exclude=*.sql"],
        ]
        let places = ["Sources", "docs", "configs", "docker", "packaging", "README.md", "CHANGELOG.md"]
        // A section, a member of a job's parameters, and names in SQL.
        let others = [
            "worker.slots", "limits.memory_bytes", "usability.alert_threshold", "usability.answer_alert",
            "usability.take_snapshots", "usability.learner_state", "usability.choose_lane", "limits.file_bytes",
            "usability.add_partitions",
        ]
        for search in searches {
            let found = try await Self.verdict(
                "/bin/grep", ["-rIohP", "--exclude-dir=Generated"] + search + places.map { "\(packageRoot)/\($0)" })
            try #require(found.isGood, "\(found.words)")
            let names = Set(found.words.split(separator: "\n").map(String.init))
            #expect(names.subtracting(keys).subtracting(others) == [])
        }
    }

    @Test("The examples in the comments of configs/gaia.yaml are valid settings")
    func example() throws {
        // A file that a setting names must exist.
        let text = Features.standard.settingsFile.replacing("/etc/gaia/cas.pem", with: "\(packageRoot)/README.md")
        let whole = text.replacing(/(?m)^( +)# ([a-z_]+: )/) { "\($0.output.1)\($0.output.2)" }
        let configuration = try FleetConfiguration(
            file: ("gaia.yaml", whole), environment: [:], groups: Features.standard.settings)
        #expect(try configuration.settings(FileSettings.self).roots.map(\.name) == ["data", "templates"])
        #expect(try configuration.settings(BrowserSettings.self).pool.addresses.hosts == ["intranet.example"])
    }
}

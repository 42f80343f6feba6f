import APISubsystem
import AllFeatures
import BrowserSubsystem
import FileSubsystem
import FleetConfiguration
import FleetDispatcher
import FleetDuties
import FleetHost
import FleetModel
import FleetWeb
import FleetWorker
import Foundation
import NetworkSubsystem
import TestSupport
import Testing

extension SettingDescription: CustomTestStringConvertible {
    package var testDescription: String { key }
}

/// All settings of `gaia`.
private let allSettings = FleetConfiguration.descriptions(Features.standard.settings)

private func read(
    _ yaml: String? = nil, _ environment: [String: String] = [:]
) throws(ConfigurationError) -> FleetConfiguration {
    try FleetConfiguration(
        file: yaml.map { ("gaia.yaml", $0) }, environment: environment, groups: Features.standard.settings)
}

/// Reads all settings. Returns the error, or an empty text if there is none.
private func flaw(_ yaml: String? = nil, _ environment: [String: String] = [:]) -> String {
    do throws(ConfigurationError) {
        let configuration = try read(yaml, environment)
        for group in Features.standard.settings + [WorkerSettings.self] { _ = try configuration.settings(group) }
        return ""
    } catch {
        return error.description
    }
}

/// Valid values of a setting, written as in an environment variable: the bounds of a number, or an example of a text.
private func samples(_ setting: SettingDescription) -> [String] {
    switch setting.kind {
    case .text where ["ca_file", "tls_file"].contains(where: setting.key.hasSuffix): ["/etc/passwd"]
    case .text, .entries: [setting.example ?? setting.fallback ?? "x"]
    case .number(let range): [String(range.lowerBound), String(range.upperBound)]
    case .choice(let choices): choices
    case .ratio: ["0", "0.015", "1"]
    case .list: [(setting.example ?? "").filter { !"[]\"".contains($0) }]
    }
}

@Suite("Configuration")
struct ConfigurationTests {
    @Test("Without a file and variables every setting has its default")
    func defaults() throws {
        for yaml in [nil, "", "# nothing\n", "worker:\n", "worker:\n  name:\n  slots:\n    default: null\n"] {
            let configuration = try read(yaml)
            let worker = try configuration.settings(WorkerSettings.self)
            let dispatcher = try configuration.settings(DispatcherSettings.self)
            let api = try configuration.settings(APISettings.self)
            let http = try configuration.settings(HTTPSettings.self)
            #expect(configuration.amqpURL == nil)
            #expect(configuration.databaseURL == nil)
            #expect(configuration.amqpPasswordFile == nil && configuration.databasePasswordFile == nil)
            #expect(configuration.databasePoolSize == 4)
            #expect(configuration.shared.startWait == .seconds(60))
            #expect(configuration.workerName == nil)
            #expect(configuration.workerSubsystems == [])
            #expect(worker.slotsDefault == 200)
            #expect(worker.slots == [:])
            #expect(worker.lease == .seconds(30))
            #expect(worker.drain == .seconds(25))
            #expect(dispatcher.grace == .seconds(1))
            #expect(configuration.shared.payloadBytesMax == 1 << 20)
            #expect(configuration.shared.outputBytesMax == 1 << 20)
            #expect(api.connections == 1_000)
            #expect(api.connectionsPerHost == 256)
            #expect(api.responseBytesMax == 256 << 10)
            #expect(http.listen == nil)
            #expect((http.connectionsMax, http.waitsMax) == (4_000, 2_000))
            #expect(http.waitMax == .seconds(60) && http.bodyBytesMax == 4 << 20)
            #expect(configuration.logLevel == .info)
        }
    }

    @Test("Every setting is read from the file")
    func file() throws {
        let configuration = try read(
            """
            amqp: {url: "amqp://a:b@h:5672/v", password_file: /a}
            management: {url: "http://h:15672"}
            database:
              url: postgres://h/gaia
              password_file: /d
              pool_size: 7
            start: {wait_ms: 1_500}
            worker:
              name: w-1
              subsystems: [api, lesson-2]
              slots: {default: 10, api: 50, lesson-2: 3}
              lease_ms: 2000
              drain_ms: 0
            dispatcher: {grace_ms: 0}
            limits: {payload_bytes: 10, output_bytes: 20}
            api: {connections: 5, connections_per_host: 2, response_bytes: 0}
            http:
              {listen: "[::1]:80", connections: 3, waits: 4, wait_ms: 5, body_bytes: 1024}
            log: {level: debug}
            """)
        let worker = try configuration.settings(WorkerSettings.self)
        let dispatcher = try configuration.settings(DispatcherSettings.self)
        let api = try configuration.settings(APISettings.self)
        let http = try configuration.settings(HTTPSettings.self)
        #expect(configuration.amqpURL == "amqp://a:b@h:5672/v")
        #expect(configuration.managementURL == "http://h:15672")
        #expect(configuration.databaseURL == "postgres://h/gaia")
        #expect((configuration.amqpPasswordFile, configuration.databasePasswordFile) == ("/a", "/d"))
        #expect(configuration.databasePoolSize == 7)
        #expect(configuration.shared.startWait == .milliseconds(1_500))
        #expect(configuration.workerName == "w-1")
        #expect(configuration.workerSubsystems == ["api", "lesson-2"])
        #expect(worker.slotsDefault == 10)
        #expect(worker.slots == ["api": 50, "lesson-2": 3])
        #expect(worker.lease == .seconds(2))
        #expect(worker.drain == .zero)
        #expect(dispatcher.grace == .zero)
        #expect((configuration.shared.payloadBytesMax, configuration.shared.outputBytesMax) == (10, 20))
        #expect((api.connections, api.connectionsPerHost) == (5, 2))
        #expect(api.responseBytesMax == 0)
        #expect(http.listen == "[::1]:80")
        #expect((http.connectionsMax, http.waitsMax) == (3, 4))
        #expect(http.waitMax == .milliseconds(5) && http.bodyBytesMax == 1_024)
        #expect(configuration.logLevel == .debug)
    }

    @Test("A variable overrides the file; empty variables and those of other programs are ignored")
    func environment() throws {
        let configuration = try read(
            "worker: {name: from-file, slots: {default: 1, api: 2, net-work: 3}, drain_ms: 5}",
            [
                "GAIA_WORKER_NAME": "from-environment", "GAIA_WORKER_SLOTS_DEFAULT": "4",
                "GAIA_WORKER_SLOTS_NET_WORK": "5",
                "GAIA_WORKER_DRAIN_MS": "", "GAIA_WORKER_SUBSYSTEMS": "api, net-work,", "GAIA_TEST_AMQP_URL": "x",
                "PATH": "/bin",
                "GAIA_WORKER_SLOTS_API": "",
            ])
        let worker = try configuration.settings(WorkerSettings.self)
        #expect(configuration.workerName == "from-environment")
        #expect(worker.slotsDefault == 4)
        #expect(worker.slots == ["api": 2, "net-work": 5])
        #expect(worker.drain == .milliseconds(5))
        #expect(configuration.workerSubsystems == ["api", "net-work"])
    }

    @Test("Every setting can be set in the file and by its variable, within its bounds", arguments: allSettings)
    func everySetting(_ setting: SettingDescription) {
        let parts = setting.key.split(separator: ".")
        func yaml(_ value: String) -> String {
            parts.enumerated().map { "\n" + String(repeating: "  ", count: $0) + $1 + ":" }.joined() + " \(value)"
        }
        for value in samples(setting) {
            let written =
                switch setting.kind {
                case .list: "[\"\(value.replacing(",", with: "\",\""))\"]"
                case .entries: value
                default: "'\(value)'"
                }
            #expect(flaw(yaml(written)) == "")
            #expect(flaw(nil, [setting.variable: value]) == "")
        }
        #expect(!setting.summary.isEmpty)
        if let fallback = setting.fallback, !fallback.isEmpty { #expect(flaw(nil, [setting.variable: fallback]) == "") }
        if setting.kind == .ratio {
            for value in ["-0.1", "1.1", "10%", "nan"] {
                let expected = "\(setting.key) is '\(value)': it must be a number from 0 to 1, such as 0.01"
                #expect(flaw(nil, [setting.variable: value]) == "environment variable \(setting.variable): \(expected)")
            }
        }
        if case .number(let range) = setting.kind {
            for value in [range.lowerBound - 1, range.upperBound + 1] {
                let expected =
                    "\(setting.key) is '\(value)': it must be a whole number from \(range.lowerBound) to \(range.upperBound)"
                #expect(flaw(yaml("\(value)")) == "gaia.yaml:\(parts.count + 1): \(expected)")
                #expect(
                    flaw(nil, [setting.variable: "\(value)"]) == "environment variable \(setting.variable): \(expected)"
                )
            }
        }
    }

    @Test("There are at most 160 settings, and the twenty that matter most come first")
    func count() {
        #expect(allSettings.count <= 160, "make a value a constant unless real deployments change it")
        #expect(allSettings.prefix(20).map(\.key) == FleetConfiguration.mainKeys)
    }

    @Test("Each key and each variable belongs to only one setting")
    func unique() {
        #expect(Set(allSettings.map(\.key)).count == allSettings.count)
        #expect(Set(allSettings.map(\.variable)).count == allSettings.count)
        #expect(allSettings.first { $0.key == "worker.slots.default" }?.variable == "GAIA_WORKER_SLOTS_DEFAULT")
    }

    @Test(
        "An error names the key and the line, and says what is allowed",
        arguments: [
            ("worker:\n  nmae: x", "gaia.yaml:2: there is no setting worker.nmae; did you mean worker.name?"),
            ("a: 1", "gaia.yaml:1: there is no setting a; 'gaia settings' lists all settings"),
            ("worker:\n\n  slots: 5", "gaia.yaml:3: there is no setting worker.slots"),
            ("worker:\n  slots:\n    API: 5", "gaia.yaml:3: there is no setting worker.slots.API"),
            (
                "worker:\n  slots:\n    api: 0",
                "gaia.yaml:3: worker.slots.api is '0': it must be a whole number from 1 to 10000"
            ),
            (
                "database:\n  pool_size: four",
                "gaia.yaml:2: database.pool_size is 'four': it must be a whole number from 1 to 100"
            ),
            ("database: {pool_size: 1.5}", "gaia.yaml:1: database.pool_size is '1.5'"),
            ("database:\n  pool_size: [1]", "gaia.yaml:2: database.pool_size must be a single value, not a list"),
            ("log:\n  level: loud", "gaia.yaml:2: log.level is 'loud': it must be one of trace, debug"),
            (
                "worker:\n  subsystems: [api, Web]",
                "gaia.yaml:2: worker.subsystems is 'api,Web': 'Web' cannot be the name of a subsystem"
            ),
            (
                "worker:\n  subsystems:\n    - api\n    - [gaia]",
                "gaia.yaml:4: the entries of worker.subsystems must be single values"
            ),
            ("worker:\n  nmae:", "gaia.yaml:2: there is no setting worker.nmae; did you mean worker.name?"),
            ("file: {threads: 4}", "gaia.yaml:1: there is no setting file.threads"),
            ("wroker: {}", "gaia.yaml:1: there is no setting wroker"),
            ("api: {allow: [a, '']}", "gaia.yaml:1: api.allow has the entry ''"),
            ("api: {allow: ['a,b']}", "gaia.yaml:1: api.allow has the entry 'a,b'; an entry must not"),
            (#"worker: {name: "a\0b"}"#, "gaia.yaml:1: worker.name contains a line break or another control character"),
            ("worker: {name: a, name: b}", "gaia.yaml:1: a section has name more than once"),
            ("amqp: {url: secret\n[", "gaia.yaml:2: this is not YAML: "),
            ("just text", "gaia.yaml:1: expected settings such as 'amqp:', found a single value"),
            ("- amqp", "gaia.yaml:1: "), ("[a]: 1", "gaia.yaml:1: a key must be text"),
            (
                "amqp:\n  url:\n    host: x",
                "gaia.yaml:3: there is no setting amqp.url.host; amqp.url takes a value or a list, not a map"
            ),
        ])
    func errors(_ yaml: String, _ expected: String) { #expect(flaw(yaml).hasPrefix(expected), "\(flaw(yaml))") }

    @Test("A list can be a YAML list on one or several lines, or a text with commas")
    func lists() throws {
        for list in ["[a, b]", "\n  - a\n  - b", "a, b"] {
            #expect(try read("worker:\n  subsystems: \(list)").workerSubsystems == ["a", "b"])
        }
        let lists = try read(
            """
            api: {allow: []}
            file: {roots: ["data=/srv/data", "templates=/srv/templates:ro"]}
            browser: {allow: [a, b]}
            network: {allow: ["192.0.2.1", "2001:db8::1"]}
            """)
        let roots = try lists.settings(FileSettings.self).roots
        #expect(roots.map(\.directory) == ["/srv/data", "/srv/templates"] && roots.map(\.isWritable) == [true, false])
        #expect(try lists.settings(BrowserSettings.self).pool.addresses.hosts == ["a", "b"])
        #expect(try lists.settings(NetworkSettings.self).addresses.blocks.count == 2)
    }

    @Test("A service that shares gaia's settings file ignores the sections that only gaia uses")
    func sharedFile() throws {
        let environment = ["GAIA_API_CONNECTIONS": "5", "GAIA_APY_CONNECTIONS": "5"]
        let configuration = try FleetConfiguration(
            file: ("gaia.yaml", "api: {connections: 0}\nhttp: {}\nworker: {name: w}"), environment: environment)
        #expect(configuration.workerName == "w")
        #expect(configuration.warnings.count == 1 && configuration.warnings[0].contains("GAIA_APY_CONNECTIONS"))
        #expect(throws: ConfigurationError.self) {
            try FleetConfiguration(file: ("gaia.yaml", "apy: {connections: 5}"), environment: [:])
        }
    }

    @Test("configs/gaia.yaml has every setting with its default: 'gaia settings --yaml > configs/gaia.yaml' writes it")
    func settingsFile() throws {
        let documented = try DocumentedFeatures()
        let added = Features.standard.all.map(\.name).filter { !documented.names.contains($0) }
        // The section of a feature has its name.
        let headings = documented.deleted.union(added).map { Substring("\($0):") }
        func sections(of file: String) -> [[Substring]] {
            file.split(separator: "\n\n").map { $0.split(separator: "\n") }.filter {
                !$0.contains(where: headings.contains)
            }
        }
        let shipped = try String(contentsOfFile: "\(packageRoot)/configs/gaia.yaml", encoding: .utf8)
        // Swift Testing would compare the texts line by line, which takes minutes.
        let isCurrent = sections(of: shipped) == sections(of: Features.standard.settingsFile)
        #expect(isCurrent)
        #expect(flaw(Features.standard.settingsFile) == "")
    }

    @Test("A YAML text block can end with a line break")
    func block() throws {
        #expect(try read("amqp:\n  url: |\n    amqp://h/v\n").amqpURL == "amqp://h/v")
    }

    @Test("There is a warning for a GAIA_ variable that is not a setting, with the closest name")
    func unknownVariables() throws {
        let configuration = try read(
            nil,
            [
                "GAIA_WORKER_DRAIN": "1", "GAIA_COLOUR": "red", "GAIA_LOG_LEVLE": "", "GAIA_AMQP_PORT": "5672",
                // These are known, although they are not settings.
                "GAIA_CONFIG": "x", "GAIA_FAULT_POINT": "x", "GAIA_TEST_SECRET": "x", "GAIA_SKIP_PACKAGES": "1",
                "GAIA_JOB_KEY": "k", "GAIA_WORKER_SLOTS_API": "5", "GAIA_SECRET_BILLING": "x",
                // Set by Kubernetes for services called gaia and gaia-http.
                "GAIA_SERVICE_HOST": "10.0.0.1", "GAIA_HTTP_SERVICE_PORT_WEB": "80", "GAIA_PORT": "tcp://10.0.0.1:80",
                "GAIA_HTTP_PORT_80_TCP_ADDR": "10.0.0.1", "PATH": "/bin",
            ])
        #expect(
            configuration.warnings == [
                "the environment variable GAIA_AMQP_PORT is not a setting and has no effect; did you mean GAIA_AMQP_URL?",
                "the environment variable GAIA_COLOUR is not a setting and has no effect; 'gaia settings' lists all settings",
                "the environment variable GAIA_WORKER_DRAIN is not a setting and has no effect; did you mean GAIA_WORKER_DRAIN_MS?",
            ])
    }

    @Test("An error in a variable names the variable")
    func variableErrors() {
        #expect(
            flaw(nil, ["GAIA_LOG_LEVEL": "LOUD"]).hasPrefix(
                "environment variable GAIA_LOG_LEVEL: log.level is 'LOUD': it must be"))
        #expect(
            flaw(nil, ["GAIA_WORKER_SLOTS_API": "many"])
                == "environment variable GAIA_WORKER_SLOTS_API: worker.slots.api is 'many': it must be a whole number from 1 to 10000"
        )
        #expect(
            flaw(nil, ["GAIA_WORKER_SLOTS_1": "5"]).hasPrefix(
                "environment variable GAIA_WORKER_SLOTS_1: there is no setting"))
        #expect(flaw(nil, ["GAIA_WORKER_SUBSYSTEMS": "a b,C"]).contains("cannot be the name of a subsystem"))
    }

    @Test("An empty or null value means the default", arguments: ["", "~", "null", "Null", "NULL"])
    func nothing(_ spelling: String) throws {
        #expect(try read("worker: {name: \(spelling)}").workerName == nil)
        #expect(
            try read("worker:\n  subsystems: \(spelling)\n  lease_ms: \(spelling)").settings(WorkerSettings.self).lease
                == .seconds(30))
    }
}

@Suite("Fuzz: settings")
struct ConfigurationFuzzTests {
    @Test("Any file and any variable is accepted, or rejected with a one-line error that names it")
    func fuzz() async throws {
        let words =
            [
                "\t", "\r", "\n", "\n\n  ", "- ", "? ", ": ", "&a ", "*a", "<<: ", "!!binary ", "!x ", "{", "}", "[",
                "]", "|\n ", ">-\n ",
                "---\n", "...\n", "%YAML 9.9\n", "#", "'", "\"", "\"\\0\"", "\"\\uD800\"", "~", "null", "true", ".inf",
                "-0", "0x10", "0o7", "1e9",
                "99999999999999999999", "\u{FEFF}", "\u{85}", "é", "e\u{301}", "\u{1B}[2J", "=", ",",
            ] + allSettings.flatMap { $0.key.split(separator: ".").map(String.init) }
        try await Fuzz.check("YAML", isLongRun ? 3_000 : 300) { random in
            var yaml = "# Settings\n"
            for _ in 0..<3 {
                let setting = random.pick(allSettings)
                for (depth, part) in setting.key.split(separator: ".").enumerated() {
                    yaml += "\n" + String(repeating: "  ", count: depth) + part + ":"
                }
                yaml += " \(random.pick(samples(setting)))"
            }
            let setting = random.pick(allSettings)
            let value = String(decoding: random.mutated(random.pick(samples(setting)), words: words), as: UTF8.self)
            let text = String(decoding: random.mutated(yaml, words: words), as: UTF8.self)
            for (said, place) in [(flaw(text), "gaia.yaml"), (flaw(nil, [setting.variable: value]), setting.variable)] {
                try Fuzz.demand(
                    said.isEmpty || said.contains(place), "'\(said)' does not name the file or the variable")
                try Fuzz.demand(
                    said.unicodeScalars.allSatisfy { $0.properties.generalCategory != .control },
                    "\(said.debugDescription) is not a single line")
            }
        }
    }
}

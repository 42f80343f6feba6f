import FleetModel
import Yams

/// The values that were read from the file and the environment. Each has its source, so that errors can name it.
struct SettingValues: Sendable {
    private struct Value {
        var text: String
        var place: String
    }

    private let known: [String: SettingDescription]
    /// The settings that subsystems can have their own values for.
    private let perSubsystem: [SettingDescription]
    private var values: [String: Value] = [:]
    /// What the file has, before variables replace some of it.
    private var valuesOfFile: [String: Value] = [:]
    var keysFromFile: Set<String> { Set(valuesOfFile.filter { values[$0.key]?.place == $0.value.place }.keys) }
    /// Probable mistakes that have no effect.
    private(set) var warnings: [String] = []

    /// Sections that `gaia` has without any feature. Other services can share its settings file and variables.
    private static let sectionsOfGaia: Set = [
        "api", "browser", "dispatcher", "features", "file", "http", "network", "process", "proxy", "retention",
    ]

    init(knowing groups: [any SettingGroup.Type]) {
        let descriptions = Self.descriptions(groups)
        known = Dictionary(uniqueKeysWithValues: descriptions.map { ($0.key, $0) })
        perSubsystem = descriptions.filter(\.isPerSubsystem)
    }

    static func descriptions(_ groups: [any SettingGroup.Type]) -> [SettingDescription] {
        func descriptions<Group: SettingGroup>(_: Group.Type) -> [SettingDescription] {
            Group.settings.map(\.description)
        }
        return groups.flatMap { descriptions($0) }
    }

    /// Whether there are settings under this key, for example under `worker` and `worker.slots`.
    private func isSection(_ key: String) -> Bool { known.keys.contains { $0.hasPrefix("\(key).") } }

    /// Whether this program ignores the section. `gaia` knows all sections. Another service does not know its features, so it
    /// ignores each section that it has no settings in, unless the name looks like a misspelling.
    private func isForeign(_ section: String) -> Bool {
        guard !isSection("features"), !isSection(section), known[section] == nil else { return false }
        let sections = Self.sectionsOfGaia.union(known.keys.map { String($0.prefix { $0 != "." }) })
        return sections.contains(section) || sections.closest(to: section) == nil
    }

    // MARK: Reading

    mutating func read(yaml: String, name: String) throws(ConfigurationError) {
        let text: String
        // A program that has read the file by itself can have kept its byte order mark.
        do { text = try UserText.decode(yaml.utf8, of: name) } catch { throw ConfigurationError("\(error)") }
        guard let root = try SettingsYAML(text: text, name: name).root() else { return }
        try read(root, path: [], name: name)
        // A file that has every fleet-wide setting is probably a copy of the sample. Its unchanged values must not replace the fleet's.
        let listsDefaults = known.values.allSatisfy { !$0.isFleetWide || $0.fallback == nil || values[$0.key] != nil }
        for setting in known.values where listsDefaults && setting.isFleetWide {
            if values[setting.key]?.text == setting.fallback { values[setting.key] = nil }
        }
        valuesOfFile = values
    }

    private mutating func read(_ node: Node, path: [String], name: String) throws(ConfigurationError) {
        let place = "\(name):\(node.mark?.line ?? 1)"
        let key = path.joined(separator: ".")
        if path.count == 1, !key.contains("."), isForeign(key) { return }
        // YAML does not know that `log.level` is the same key as `level` under `log`.
        if let first = values[key] { throw ConfigurationError("\(place): \(key) is already set at \(first.place)") }
        if known[key]?.kind == .entries { return try setEntries(key, node, place) }
        switch node {
        case .mapping(let mapping):
            if mapping.isEmpty, !path.isEmpty, !isSection(key) { try known(key, place) }
            for (member, value) in mapping {
                guard let member = member.string else { throw ConfigurationError("\(place): a key must be text") }
                try read(value, path: path + [member], name: name)
            }
        case .sequence(let sequence):
            let setting = try known(key, place)
            guard setting.kind == .list else {
                throw ConfigurationError("\(place): \(key) must be a single value, not a list")
            }
            let text = try Self.list(sequence, of: key, name)
            // For the whole fleet, an empty list is not the same as none: it replaces the stored one.
            if !text.isEmpty || setting.isFleetWide { try set(key, text, place) }
        case .scalar(let scalar):
            // An empty section or setting means the default.
            if scalar.string.isEmpty || node.tag == Tag(.null) {
                if !path.isEmpty, !isSection(key) { try known(key, place) }
                return
            }
            if path.isEmpty {
                throw ConfigurationError("\(place): expected settings such as 'amqp:', found a single value")
            }
            if isSection(key), known[key] == nil, scalar.string.contains(where: { $0 == ":" || $0 == "=" }) {
                throw ConfigurationError(
                    "\(place): write the settings of \(key) as 'name: value', with a colon and a space after the name")
            }
            try known(key, place)
            try set(key, scalar.string, place)
        case .alias:
            throw ConfigurationError("\(place): YAML aliases are not supported; write the value instead")
        }
    }

    /// The entries, separated by commas as in an environment variable.
    private static func list(
        _ sequence: Node.Sequence, of key: String, _ name: String
    ) throws(ConfigurationError) -> String {
        var entries: [String] = []
        for element in sequence {
            let place = "\(name):\(element.mark?.line ?? 1)"
            guard case .scalar(let scalar) = element else {
                throw ConfigurationError("\(place): the entries of \(key) must be single values")
            }
            guard !scalar.string.isEmpty, !scalar.string.contains(",") else {
                throw ConfigurationError(
                    "\(place): \(key) has the entry '\(scalar.string)'; an entry must not be empty or contain a comma")
            }
            entries.append(scalar.string)
        }
        return entries.joined(separator: ",")
    }

    /// Stores a map of entries as JSON.
    private mutating func setEntries(_ key: String, _ node: Node?, _ place: String) throws(ConfigurationError) {
        guard let node, node.tag != Tag(.null) else { return }
        values[key] = Value(text: try Self.json(node, "\(place): \(key)").text(), place: place)
    }

    private static func json(_ node: Node, _ place: String) throws(ConfigurationError) -> JSONValue {
        switch node {
        case .scalar(let scalar): return node.tag == Tag(.null) ? .null : .string(scalar.string)
        case .sequence(let sequence):
            var elements: [JSONValue] = []
            for element in sequence { elements.append(try json(element, place)) }
            return .array(elements)
        case .mapping(let mapping):
            var members: [String: JSONValue] = [:]
            for (name, value) in mapping {
                guard let name = name.string else { throw ConfigurationError("\(place): a key must be text") }
                members[name] = try json(value, place)
            }
            return .object(members)
        case .alias: throw ConfigurationError("\(place): YAML aliases are not supported; write the value instead")
        }
    }

    private mutating func set(_ key: String, _ text: String, _ place: String) throws(ConfigurationError) {
        // A YAML block scalar ends with a line break, which is not part of the value.
        let text = String(text.reversed().drop(while: \.isNewline).reversed())
        guard !text.utf8.contains(where: { $0 < 0x20 || $0 == 0x7F }) else {
            throw ConfigurationError("\(place): \(key) contains a line break or another control character")
        }
        values[key] = Value(text: usualSpelling(of: text, for: key) ?? text, place: place)
    }

    /// Such as `true` for `YES`. The text of a fleet-wide setting is stored and compared, so each choice needs one spelling.
    private func usualSpelling(of text: String, for key: String) -> String? {
        guard case .choice(let choices)? = known[key]?.kind, !choices.contains(text) else { return nil }
        let spellings = [text.lowercased(), Bool(setting: text)?.description]
        return choices.first { spellings.contains($0.lowercased()) }
    }

    @discardableResult
    private func known(_ key: String, _ place: String) throws(ConfigurationError) -> SettingDescription {
        if let setting = known[key] { return setting }
        if let setting = perSubsystem.first(where: { key.hasPrefix($0.prefix) }),
            JobType.isSubsystem(String(key.dropFirst(setting.prefix.count)))
        {
            return setting
        }
        if let outer = known.keys.filter({ key.hasPrefix("\($0).") }).min() {
            throw ConfigurationError(
                "\(place): there is no setting \(key); \(outer) takes a value or a list, not a map")
        }
        let hint = known.keys.closest(to: key).map { "did you mean \($0)?" } ?? "'gaia settings' lists all settings"
        throw ConfigurationError("\(place): there is no setting \(key); \(hint)")
    }

    mutating func read(environment: [String: String]) throws(ConfigurationError) {
        for setting in known.values {
            guard let text = environment[setting.variable], !text.isEmpty else { continue }
            let place = "environment variable \(setting.variable)"
            if setting.kind == .entries {
                try setEntries(setting.key, try SettingsYAML(text: text, name: place).root(), place)
            } else {
                try set(setting.key, text, place)
            }
        }
        for setting in perSubsystem {
            let prefix = SettingDescription.variable(of: setting.prefix)
            for (variable, text) in environment
            where variable.hasPrefix(prefix) && variable != setting.variable && !text.isEmpty {
                let name = variable.dropFirst(prefix.count).lowercased().map { $0 == "_" ? "-" : String($0) }.joined()
                let place = "environment variable \(variable)"
                try known(setting.prefix + name, place)
                try set(setting.prefix + name, text, place)
            }
        }
        for (variable, text) in environment.sorted(by: { $0.key < $1.key })
        where variable.hasPrefix("GAIA_") && !text.isEmpty {
            if let warning = warning(aboutVariable: variable, value: text) { warnings.append(warning) }
        }
    }

    // MARK: Applying

    func text(of key: String) -> String? { values[key]?.text }

    /// All settings that are set, sorted by key.
    var texts: [(key: String, text: String)] { values.map { ($0.key, $0.value.text) }.sorted { $0.0 < $1.0 } }

    func apply<Group: SettingGroup>(to group: inout Group) throws(ConfigurationError) {
        for setting in Group.settings {
            let key = setting.description.key
            if let value = values[key] { try apply(setting, value, key, nil, &group) }
            guard setting.description.isPerSubsystem else { continue }
            let prefix = setting.description.prefix
            for (other, value) in values where other != key && other.hasPrefix(prefix) && known[other] == nil {
                try apply(setting, value, other, String(other.dropFirst(prefix.count)), &group)
            }
        }
    }

    private func apply<Group>(
        _ setting: Setting<Group>, _ value: Value, _ key: String, _ subsystem: String?, _ group: inout Group
    ) throws(ConfigurationError) {
        do throws(InvalidSetting) { try setting.apply(&group, value.text, subsystem) } catch {
            // The error names the entry. The whole map would be long, and somebody may have written a secret into it.
            let quoted = setting.description.kind == .entries ? "" : " is '\(value.text)'"
            throw ConfigurationError("\(value.place): \(key)\(quoted): \(error)")
        }
    }

    // MARK: Variables that are not settings

    /// The variable with the path of the settings file.
    static let fileVariable = "GAIA_CONFIG"
    /// Used by `./gaia`, the files in docker/, and processes that `gaia chaos` starts.
    private static let otherVariables: Set<String> = [
        fileVariable, "GAIA_BROWSER_IMAGE", "GAIA_CHAOS_NAMESPACE", "GAIA_CHAOS_TARGET", "GAIA_CLOCK_SHIFT_SECONDS",
        "GAIA_FAULT_POINT", "GAIA_IMAGE", "GAIA_OPTIMIZE_SIMULATION", "GAIA_SECRETS", "GAIA_SKIP_PACKAGES",
        "GAIA_TOKEN", "GAIA_URL",
    ]
    /// Used by tests and for the values of `worker.credentials`, and set for programs that jobs run.
    private static let otherPrefixes = [
        "GAIA_TEST_", "GAIA_SIMULATION_", "GAIA_FUZZ_", "GAIA_JOB_", "GAIA_LOCK_", "GAIA_SECRET_",
    ]

    /// A warning about a variable that begins with `GAIA_` but is not a setting. Nil if the variable is known.
    private func warning(aboutVariable name: String, value: String) -> String? {
        let names = known.values.map(\.variable) + [Self.fileVariable]
        let words = name.lowercased().split(separator: "_")
        let hasSection = known.values.contains {
            $0.variable.hasPrefix("GAIA_\(words.dropFirst().first?.uppercased() ?? "")")
        }
        if words.count > 2, !hasSection, isForeign(String(words[1])) { return nil }
        if names.contains(name)
            || perSubsystem.contains(where: { name.hasPrefix(SettingDescription.variable(of: $0.prefix)) })
            || Self.otherVariables.contains(name)
            || Self.otherPrefixes.contains(where: name.hasPrefix) || Self.isFromKubernetes(name, value)
        {
            return nil
        }
        let hint = names.closest(to: name).map { "did you mean \($0)?" } ?? "'gaia settings' lists all settings"
        return "the environment variable \(name) is not a setting and has no effect; \(hint)"
    }

    /// Kubernetes sets variables for each service in the namespace. For a service named gaia-http, they are
    /// `GAIA_HTTP_SERVICE_HOST` and `GAIA_HTTP_PORT=tcp://10.0.0.1:8080`.
    private static func isFromKubernetes(_ name: String, _ value: String) -> Bool {
        name.contains("_SERVICE_HOST") || name.contains("_SERVICE_PORT") || name.contains("_PORT_")
            || (name.hasSuffix("_PORT") && value.contains("://"))
    }
}

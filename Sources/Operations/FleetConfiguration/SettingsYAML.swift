import FleetModel
import Yams

/// Parses the YAML of settings, and names the mistakes that editors and web pages bring into it.
///
/// No error quotes the text, because it can contain passwords.
struct SettingsYAML {
    let text: String
    /// The file or the variable, for errors.
    let name: String

    /// Nil if there are only comments.
    func root() throws(ConfigurationError) -> Node? {
        let root: Node?
        do { root = try Yams.compose(yaml: text) } catch { throw notYAML(error) }
        if let root { try check(root) }
        return root
    }

    /// YAML takes a no-break space or a curly quote for a part of the value, so the setting would be wrong without an error.
    private func check(_ node: Node) throws(ConfigurationError) {
        switch node {
        case .scalar(let scalar):
            guard scalar.style == .plain, let mistake = Self.mistake(inUnquoted: scalar.string[...]) else { return }
            throw ConfigurationError("\(name):\(node.mark?.line ?? 1): \(mistake)")
        case .sequence(let sequence):
            for element in sequence { try check(element) }
        case .mapping(let mapping):
            for (key, value) in mapping {
                try check(key)
                try check(value)
            }
        case .alias: break
        }
    }

    private static func mistake(inUnquoted text: Substring) -> String? {
        let scalars = text.unicodeScalars
        if let first = scalars.first, "“”„‘’".unicodeScalars.contains(first) {
            return "this line has curly quotes; replace them with straight ones, or put the text in straight quotes"
        }
        let afterMarks = zip(scalars, scalars.dropFirst()).filter { $0.0 == ":" || $0.0 == "-" }.map { $0.1 }
        let suspects = Array(scalars.prefix(1)) + afterMarks + Array(scalars.suffix(1))
        return suspects.compactMap(UserText.name(ofInvisible:)).first.map {
            "this line has \($0); replace it with a plain space, or put the text in quotes"
        }
    }

    private func notYAML(_ error: any Error) -> ConfigurationError {
        switch error as? YamlError {
        case .composer(let context?, _, let mark, _) where context.text.contains("single document"):
            return ConfigurationError(
                "\(name):\(mark.line): a second YAML document begins here; remove the '---', and merge the settings")
        case .scanner(let context, let problem, let mark, _), .parser(let context, let problem, let mark, _),
            .composer(let context, let problem, let mark, _):
            let cause = cause(near: mark.line, or: context?.mark.line)
            return ConfigurationError("\(name):\(cause ?? "\(mark.line): this is not YAML: \(problem)")")
        case .duplicatedKeysInMapping(let keys, let context):
            return ConfigurationError(
                "\(name):\(context.mark.line): a section has \(keys.sorted().joined(separator: ", ")) more than once")
        case .reader(let problem, let offset, _, _):
            let line = text.prefix(offset ?? 0).count(where: \.isNewline) + 1
            return ConfigurationError("\(name):\(line): this is not YAML: \(problem)")
        default: return ConfigurationError("\(name) is not YAML")
        }
    }

    /// A line's number and its mistake. The parser can notice a mistake only in the next line, or at the end of its section.
    private func cause(near number: Int, or start: Int?) -> String? {
        let lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        let previous = lines.prefix(number - 1).lastIndex { line in
            line.first(where: { !$0.isWhitespace }).map { $0 != "#" } ?? false
        }
        for number in [number, previous.map { $0 + 1 } ?? 0, start ?? 0] where lines.indices.contains(number - 1) {
            let line = lines[number - 1]
            let content = line.drop { $0 == " " }
            if content.hasPrefix("\t") { return "\(number): this line is indented with a tab; YAML needs spaces" }
            if content.hasPrefix("```") { return "\(number): this line is a code fence (```); remove it" }
            for word in content.split(separator: " ").prefix(while: { !$0.hasPrefix("#") }) {
                if let mistake = Self.mistake(inUnquoted: word) { return "\(number): \(mistake)" }
            }
        }
        return nil
    }
}

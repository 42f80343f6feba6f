import FleetModel

extension FleetConfiguration {
    /// The text of a settings file with all settings of a program. Settings without a default are commented out.
    ///
    /// - Parameter introduction: the comment at the top.
    package static func file(_ groups: [any SettingGroup.Type] = [], introduction: String) -> String {
        var comments: [String: String] = [:]
        for group in ownGroups + groups { comments.merge(group.sections) { first, _ in first } }
        let settings = descriptions(groups)
        var sections: [String] = []
        for setting in settings where !sections.contains(setting.section) { sections.append(setting.section) }
        var lines = comment(introduction, "")
        for section in sections {
            lines.append("")
            if let text = comments[section] { lines += comment(text, "") }
            lines.append("\(section):")
            for setting in settings where setting.section == section {
                var indentation = "  "
                let path = setting.key.split(separator: ".").dropFirst()
                lines += comment(setting.summary, indentation)
                for part in path.dropLast() {
                    lines.append("\(indentation)\(part):")
                    indentation += "  "
                }
                let name = path.last ?? ""
                // A fleet-wide setting in a copy of this file would replace the fleet's value.
                if let fallback = setting.fallback, !setting.isFleetWide {
                    lines.append("\(indentation)\(name): \(fallback)")
                } else {
                    lines.append("\(indentation)# \(name): \(setting.fallback ?? setting.example ?? "")")
                }
            }
        }
        return lines.joined(separator: "\n") + "\n"
    }

    private static let lineLengthMax = 130

    private static func comment(_ text: String, _ indentation: String) -> [String] {
        var lines: [String] = []
        var line = ""
        for word in text.split(separator: " ") {
            if !line.isEmpty, indentation.count + 2 + line.count + 1 + word.count > lineLengthMax {
                lines.append(line)
                line = ""
            }
            line += (line.isEmpty ? "" : " ") + word
        }
        return (lines + [line]).map { "\(indentation)# \($0)" }
    }
}

extension SettingDescription {
    fileprivate var section: String { String(key.prefix { $0 != "." }) }
}

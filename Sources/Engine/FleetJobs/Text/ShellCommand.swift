/// A command that we suggest, and that a person can paste into a shell.
///
/// Users choose keys and the names of runs and steps, and a key can be `7$(reboot)`. So this type trusts only literals, and quotes
/// each interpolated value. Write `"see: \(shell: "gaia job show \(job)")"`, and put no period after it. Pass whole values: a
/// shortened key can name another job. `gaia.shell_command` does the same for messages that SQL writes.
package struct ShellCommand: Sendable, ExpressibleByStringInterpolation, CustomStringConvertible {
    package let description: String

    package init(stringLiteral text: String) { description = text }

    package init(stringInterpolation command: StringInterpolation) {
        var words = command.words.filter { !$0.isEmpty }
        if let start = command.firstDashedArgument {
            // A program reads no options after `--`, so the later options move before it.
            let end = words[start...].firstIndex { $0.hasPrefix("--") } ?? words.endIndex
            let arguments = ["--"] + Array(words[start..<end])
            words.removeSubrange(start..<end)
            words += arguments
        }
        description = words.joined(separator: " ")
    }

    package struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var words = [""]
        /// The index of the first value that begins with `-` and belongs to no option.
        fileprivate var firstDashedArgument: Int?

        package init(literalCapacity: Int, interpolationCount: Int) {}

        package mutating func appendLiteral(_ literal: String) {
            let parts = literal.split(separator: " ", omittingEmptySubsequences: false).map { String($0) }
            words[words.count - 1] += parts[0]
            words += parts.dropFirst()
        }

        package mutating func appendInterpolation(_ value: some Any) {
            let text = "\(value)"
            if text.utf8.first == UInt8(ascii: "-"), words.count > 1, words.last == "" {
                if words[words.count - 2].hasPrefix("--") {
                    words.removeLast()
                    appendLiteral("=")
                } else if firstDashedArgument == nil {
                    firstDashedArgument = words.count - 1
                }
            }
            let isAssigned = words[words.count - 1].hasSuffix("=")
            words[words.count - 1] += !isAssigned && ShellCommand.isPlain(text) ? text : ShellCommand.quoted(text)
        }
    }

    private static func isPlain(_ text: String) -> Bool {
        // A period at the end would look like the end of a sentence.
        !text.isEmpty && !text.hasPrefix("-") && !text.hasSuffix(".")
            && text.unicodeScalars.allSatisfy {
                $0.isASCII && ($0.properties.isAlphabetic || "0123456789/._:@-".unicodeScalars.contains($0))
            }
    }

    private static func quoted(_ text: String) -> String {
        guard PrintableText.escaped(text) == text else {
            // We print no control characters, so `printf` creates them. The shell drops line breaks at the end.
            return "\"$(printf '" + text.utf8.map { "\\" + String($0, radix: 8) }.joined() + "')\""
        }
        // A quote and a combining accent after it are one `Character`, so this looks at scalars.
        return "'" + text.unicodeScalars.map { $0 == "'" ? #"'\''"# : String($0) }.joined() + "'"
    }
}

extension DefaultStringInterpolation {
    package mutating func appendInterpolation(shell command: ShellCommand) { appendLiteral(command.description) }
}

extension PrintableText.StringInterpolation {
    package mutating func appendInterpolation(shell command: ShellCommand) { appendInterpolation(command) }
}

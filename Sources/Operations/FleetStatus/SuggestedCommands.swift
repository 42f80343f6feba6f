import FleetModel

/// Finds the commands that a message suggests, so that a terminal can show each alone on its line.
///
/// People paste a line to its end, and the rest of a sentence can have a name such as `$(reboot)`. Messages reach a terminal as plain
/// text, also from SQL and from another process. So we find commands by their form. We accept only words as ``ShellCommand`` writes
/// them, in which a shell expands nothing.
package enum SuggestedCommands {
    package enum Part: Equatable {
        case prose(String)
        case command(String)
    }

    private typealias Bytes = ArraySlice<UInt8>

    private static let programs = ["gaia ", "gaia-lab ", "rabbitmqctl ", "rabbitmq-queues ", "rabbitmq-diagnostics "]
    /// After these, a command reaches up to the next punctuation.
    private static let leads = [": ", "→ ", "see ", "See "]
    /// These begin the lines of errors, of the usage and of the banner, which has no names of users.
    private static let labels = ["gaia: ", "Usage: ", "Error: ", "Try: "]
    /// Commands without arguments, which can stand in the middle of a sentence after a verb.
    private static let phrases = [
        (verb: "start ", command: "gaia dispatcher"), (verb: "start ", command: "gaia web"),
        (verb: "run ", command: "gaia topology apply"), (verb: "run ", command: "gaia migrate"),
        (verb: "check ", command: "gaia status"),
    ]

    /// Splits a line. The punctuation after a command is dropped.
    package static func parts(of line: String) -> [Part] {
        let bytes = Array(line.utf8)
        var (parts, start, index) = ([Part](), 0, 0)
        func text(_ range: Range<Int>) -> String { String(decoding: bytes[range], as: UTF8.self) }
        while index < bytes.count {
            guard let end = endOfCommand(bytes[index...], after: bytes[..<index]) else {
                index += 1
                continue
            }
            if start < index - 1 { parts.append(.prose(text(start..<index - 1))) }
            parts.append(.command(text(index..<end)))
            start = bytes[end...].drop { ";,.:) ".utf8.contains($0) }.startIndex
            index = start
        }
        return start < bytes.count ? parts + [.prose(text(start..<bytes.count))] : parts
    }

    /// Whether a text begins with the name of a program.
    static func looksLikeCommand(_ text: String) -> Bool { programs.contains { text.utf8.starts(with: $0.utf8) } }

    private static func endOfCommand(_ text: Bytes, after before: Bytes) -> Int? {
        guard before.last == UInt8(ascii: " "), programs.contains(where: { text.starts(with: $0.utf8) }) else {
            return nil
        }
        func follows(_ word: String) -> Bool { before.reversed().starts(with: word.utf8.reversed()) }
        for (verb, command) in phrases where text.starts(with: command.utf8) {
            let rest = text.dropFirst(command.utf8.count)
            let hasVerb = follows(verb) || follows(verb.prefix(1).uppercased() + verb.dropFirst())
            if hasVerb, !rest.starts(with: " -".utf8), rest.first.map({ ";,.:) ".utf8.contains($0) }) ?? true {
                return rest.startIndex
            }
        }
        // A sentence can also be about the process gaia web.
        guard leads.contains(where: follows), !labels.contains(where: { before.elementsEqual($0.utf8) }),
            !text.starts(with: "gaia web ".utf8)
        else { return nil }
        var rest = text
        while let next = skippingPiece(rest) { rest = next }
        guard rest.first.map({ ";,.)".utf8.contains($0) }) ?? true else { return nil }
        return rest.startIndex
    }

    /// Skips a space, a plain character or a quoted text. Nil at the end of a command.
    private static func skippingPiece(_ text: Bytes) -> Bytes? {
        guard let first = text.first else { return nil }
        let (quote, printf, rest) = (UInt8(ascii: "'"), #""$(printf '"#.utf8, text.dropFirst())
        if first == quote { return rest.firstIndex(of: quote).map { rest[($0 + 1)...] } }
        if text.starts(with: #"\'"#.utf8) { return rest.dropFirst() }
        if text.starts(with: printf) {
            let end = text.dropFirst(printf.count).drop { #"\01234567"#.utf8.contains($0) }
            return end.starts(with: #"')""#.utf8) ? end.dropFirst(3) : nil
        }
        if first == UInt8(ascii: "."), rest.first.map({ $0 == UInt8(ascii: " ") }) ?? true { return nil }
        let isLetter = first < 0x80 && Unicode.Scalar(first).properties.isAlphabetic
        return isLetter || "0123456789/._:@-= ".utf8.contains(first) ? rest : nil
    }
}

extension PrintableText {
    /// The same text, with each command that it suggests alone on a line.
    ///
    /// - Parameter isQuoted: whether a command is part of a job's own text, and so no advice of ours. It only ends its line.
    package func withCommandsApart(isQuoted: (String) -> Bool = { _ in false }) -> PrintableText {
        let lines = description.split(separator: "\n", omittingEmptySubsequences: false).map { line in
            let indent = "\n" + line.prefix { $0 == " " } + "  "
            var (text, followsQuote) = ("", false)
            for (index, part) in SuggestedCommands.parts(of: String(line)).enumerated() {
                switch part {
                case .prose(let prose) where index == 0: text += prose
                case .prose(let prose):
                    // What comes from a job must not look like a line of ours.
                    text += indent + (followsQuote || SuggestedCommands.looksLikeCommand(prose) ? "… " : "") + prose
                case .command(let command):
                    followsQuote = isQuoted(command)
                    text += (followsQuote ? " " : indent + "  ") + command
                }
            }
            return text
        }
        // The parts are already escaped.
        return PrintableText(stringLiteral: lines.joined(separator: "\n"))
    }
}

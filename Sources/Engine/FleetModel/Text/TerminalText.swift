/// Text that a program has written for a terminal, without its escape sequences (ECMA-48).
///
/// We keep colours and emphasis. We drop all other sequences, such as those that move the cursor, hide text or set a title. An incomplete
/// sequence stays in the text, where ``PrintableText`` makes it visible.
package struct TerminalText: Sendable, Equatable {
    /// In the order of their codes, 30 to 37.
    package enum Colour: Int, Sendable, CaseIterable { case black, red, green, yellow, blue, magenta, cyan, white }

    package struct Style: Sendable, Equatable {
        package var colour, background: Colour?
        package var isBold = false, isFaint = false, isItalic = false, isUnderlined = false

        package init() {}
    }

    package struct Run: Sendable, Equatable {
        package var text: String
        package let style: Style
    }

    package private(set) var runs: [Run] = []
    package var plain: String { runs.map(\.text).joined() }

    private static let escape: UInt8 = 0x1B, bell: UInt8 = 7

    package init(_ text: String) {
        let bytes = Array(text.utf8)
        var (style, start, index) = (Style(), 0, 0)
        while let found = bytes[index...].firstIndex(of: Self.escape) {
            guard let end = Self.end(ofSequenceAt: found, in: bytes) else {
                index = found + 1
                continue
            }
            append(bytes[start..<found], style)
            if bytes[found + 1] == UInt8(ascii: "["), bytes[end - 1] == UInt8(ascii: "m") {
                style.apply(String(decoding: bytes[(found + 2)..<(end - 1)], as: UTF8.self))
            }
            (start, index) = (end, end)
        }
        append(bytes[start...], style)
    }

    private init(runs: [Run]) { self.runs = runs }

    private mutating func append(_ bytes: ArraySlice<UInt8>, _ style: Style) {
        if bytes.isEmpty { return }
        let text = String(decoding: bytes, as: UTF8.self)
        if runs.last?.style == style {
            runs[runs.count - 1].text += text
        } else {
            runs.append(Run(text: text, style: style))
        }
    }

    /// The index after the sequence; nil if it is incomplete.
    private static func end(ofSequenceAt start: Int, in bytes: [UInt8]) -> Int? {
        let rest = bytes[(start + 1)...]
        switch rest.first {
        case UInt8(ascii: "["):
            guard let last = rest.dropFirst().firstIndex(where: { !(0x20...0x3F).contains($0) }) else { return nil }
            return (0x40...0x7E).contains(bytes[last]) ? last + 1 : nil
        case UInt8(ascii: "]"):
            // A title or the target of a link. It ends with BEL, or with ESC and a backslash.
            guard let last = rest.firstIndex(where: { $0 < 0x20 }) else { return nil }
            if bytes[last] == bell { return last + 1 }
            return bytes[last...].starts(with: [escape, UInt8(ascii: "\\")]) ? last + 2 : nil
        default:
            guard let last = rest.firstIndex(where: { !(0x20...0x2F).contains($0) }) else { return nil }
            return (0x30...0x7E).contains(bytes[last]) ? last + 1 : nil
        }
    }

    /// Its lines, with spaces for tabs. The last one has the rest.
    package func lines(atMost count: Int = .max) -> [TerminalText] {
        var lines: [[Run]] = [[]]
        for run in runs {
            // A progress bar returns to the start of its line. Each of its states gets a line, so that nothing is hidden.
            let pieces = run.text.replacing("\r\n", with: "\n").replacing("\r", with: "\n").utf8.split(
                separator: UInt8(ascii: "\n"), maxSplits: count - lines.count, omittingEmptySubsequences: false)
            for (index, piece) in pieces.enumerated() {
                if index > 0 { lines.append([]) }
                let spaced = piece.flatMap { $0 == UInt8(ascii: "\t") ? Array("    ".utf8) : [$0] }
                lines[lines.count - 1].append(Run(text: String(decoding: spaced, as: UTF8.self), style: run.style))
            }
        }
        return lines.map(TerminalText.init(runs:))
    }

    /// - Parameter hasColours: whether to write our own sequences for its styles.
    package func printable(hasColours: Bool) -> PrintableText {
        runs.map { run -> PrintableText in
            guard hasColours, run.style != Style() else { return PrintableText(run.text) }
            return "\u{1B}[\(run.style.codes)m\(run.text)\u{1B}[0m"
        }.joined()
    }
}

extension TerminalText.Style {
    /// Backgrounds, black and white are left out, because they could make text invisible.
    fileprivate var codes: String {
        let emphasis: [Int?] = [isBold ? 1 : nil, isFaint ? 2 : nil, isItalic ? 3 : nil, isUnderlined ? 4 : nil]
        let hue = colour.flatMap { $0 == .black || $0 == .white ? nil : 30 + $0.rawValue }
        return (emphasis + [hue]).compactMap { $0.map(String.init) }.joined(separator: ";")
    }

    /// - Parameter parameters: those of the sequence SGR, such as `1;31`.
    fileprivate mutating func apply(_ parameters: String) {
        var groups = parameters.split(separator: ";", omittingEmptySubsequences: false)[...]
        while let group = groups.popFirst() {
            let numbers = group.split(separator: ":").map { Int($0) ?? -1 }
            let code = numbers.first ?? 0
            switch code {
            case 0: self = Self()
            case 1: isBold = true
            case 2: isFaint = true
            case 3, 23: isItalic = code == 3
            case 4, 24: isUnderlined = code == 4
            case 22: (isBold, isFaint) = (false, false)
            case 30...37, 39, 90...97: colour = TerminalText.Colour(rawValue: code % 10)
            case 40...47, 49, 100...107: background = TerminalText.Colour(rawValue: code % 10)
            case 38, 48, 58:
                // The arguments follow after colons, or as further parameters.
                var arguments = Array(numbers.dropFirst())
                if arguments.isEmpty {
                    arguments = groups.prefix(groups.first == "5" ? 2 : 4).map { Int($0) ?? 0 }
                    groups = groups.dropFirst(arguments.count)
                }
                if code == 38 { colour = .init(arguments) } else if code == 48 { background = .init(arguments) }
            default: break
            }
        }
    }
}

extension TerminalText.Colour {
    /// The nearest of the eight colours to `5;INDEX` in xterm's palette, or to `2;RED;GREEN;BLUE`.
    fileprivate init?(_ arguments: [Int]) {
        guard let last = arguments.last, arguments.dropFirst().allSatisfy((0...255).contains) else { return nil }
        var levels = Array(arguments.suffix(3))
        if arguments.count == 2, arguments[0] == 5 {
            guard (16..<232).contains(last) else {
                self.init(rawValue: last < 16 ? last % 8 : last < 248 ? 0 : 7)
                return
            }
            levels = [(last - 16) / 36, (last - 16) / 6 % 6, (last - 16) % 6]
        } else if arguments.count < 4 || arguments[0] != 2 {
            return nil
        }
        let (low, high) = (levels.min() ?? 0, levels.max() ?? 0)
        // Red, green and blue are the three bits of a code.
        self.init(rawValue: levels.enumerated().reduce(0) { $0 | (2 * $1.element > low + high ? 1 << $1.offset : 0) })
    }
}

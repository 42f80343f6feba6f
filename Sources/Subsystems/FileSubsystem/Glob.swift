/// A pattern for file names. `*` matches any characters except `/`, `**` any characters, `?` one character except `/`, and
/// `[a-z]` and `[!a-z]` one character of a set. `{a,b}` matches one of several patterns. A pattern without `/` is compared with names,
/// a pattern with `/` with whole paths relative to the listed directory.
///
/// All possible matches are followed at the same time, so the cost is at most the length of all alternatives times the name's.
struct Glob: Sendable {
    private enum Part: Sendable, Equatable {
        case character(Unicode.Scalar)
        case any
        case set([ClosedRange<Unicode.Scalar>], isInverted: Bool)
        /// Any number of characters; `/` only if `crosses`.
        case run(crosses: Bool)
        /// `**/`: any number of whole names, each followed by `/`.
        case directories
    }

    static let lengthMax = 256

    static let alternativesMax = 32

    /// One for each way to choose from the braces.
    private let alternatives: [[Part]]
    let isForPaths: Bool

    /// - Returns: nil if the pattern is not valid: empty, too long, with an invalid set, or with invalid braces.
    init?(_ text: String) {
        guard !text.isEmpty, text.unicodeScalars.count <= Self.lengthMax else { return nil }
        var rest = text.unicodeScalars[...]
        var alternatives: [[Part]] = [[]]
        while !rest.isEmpty {
            guard let choices = Self.choices(&rest, isFirst: alternatives == [[]]),
                alternatives.count * choices.count <= Self.alternativesMax
            else { return nil }
            alternatives = alternatives.flatMap { start in choices.map { start + $0 } }
        }
        self.alternatives = alternatives
        isForPaths = text.utf8.contains(UInt8(ascii: "/"))
    }

    /// Reads one pair of braces, or the text before the next.
    private static func choices(_ rest: inout String.UnicodeScalarView.SubSequence, isFirst: Bool) -> [[Part]]? {
        guard rest.first == "{" else { return parts(&rest, until: ["{"], isFirst: isFirst).map { [$0] } }
        var choices: [[Part]] = []
        repeat {
            rest.removeFirst()
            // A slash would give the alternatives different depths.
            guard let choice = parts(&rest, until: ["{", ",", "}", "/"]) else { return nil }
            choices.append(choice)
        } while rest.first == ","
        guard rest.popFirst() == "}" else { return nil }
        // As in a shell, braces without a comma are plain text.
        return choices.count > 1 ? choices : [[.character("{")] + choices[0] + [.character("}")]]
    }

    private static func parts(
        _ rest: inout String.UnicodeScalarView.SubSequence, until ends: [Unicode.Scalar], isFirst: Bool = false
    ) -> [Part]? {
        var parts: [Part] = []
        while let scalar = rest.first, !ends.contains(scalar) {
            rest.removeFirst()
            switch scalar {
            case "*":
                let crosses = rest.first == "*"
                while rest.first == "*" { rest.removeFirst() }
                let isAtStart = parts.isEmpty && isFirst || parts.last == .character("/") || parts.last == .directories
                if crosses, isAtStart, rest.first == "/" {
                    rest.removeFirst()
                    parts.append(.directories)
                } else {
                    parts.append(.run(crosses: crosses))
                }
            case "?": parts.append(.any)
            case "[":
                guard let set = Self.set(&rest) else { return nil }
                parts.append(set)
            default: parts.append(.character(scalar))
            }
        }
        return parts
    }

    private static func set(_ rest: inout String.UnicodeScalarView.SubSequence) -> Part? {
        let isInverted = rest.first == "!" || rest.first == "^"
        if isInverted { rest.removeFirst() }
        var ranges: [ClosedRange<Unicode.Scalar>] = []
        while let first = rest.popFirst() {
            // A ']' right after '[' is a member of the set.
            if first == "]", !ranges.isEmpty { return .set(ranges, isInverted: isInverted) }
            var last = first
            if rest.first == "-", let end = rest.dropFirst().first, end != "]" {
                rest.removeFirst(2)
                last = end
            }
            guard first <= last else { return nil }
            ranges.append(first...last)
        }
        return nil
    }

    func matches(_ text: String) -> Bool { alternatives.contains { matches(text, $0) } }

    private func matches(_ text: String, _ parts: [Part]) -> Bool {
        // reached[i] is whether parts 0..<i match the text so far.
        var reached = [Bool](repeating: false, count: parts.count + 1)
        reached[0] = true
        passOver(&reached, parts, isAtStart: true)
        for scalar in text.unicodeScalars {
            var next = [Bool](repeating: false, count: parts.count + 1)
            for (index, part) in parts.enumerated() where reached[index] {
                switch part {
                case .character(let wanted): if scalar == wanted { next[index + 1] = true }
                case .any: if scalar != "/" { next[index + 1] = true }
                case .set(let ranges, let isInverted):
                    if scalar != "/", ranges.contains(where: { $0.contains(scalar) }) != isInverted {
                        next[index + 1] = true
                    }
                case .directories: next[index] = true
                case .run(let crosses): if crosses || scalar != "/" { next[index] = true }
                }
            }
            reached = next
            passOver(&reached, parts, isAtStart: scalar == "/")
        }
        return reached[parts.count]
    }

    /// Skips parts that can match nothing: a run, and `**/` at the start of a name.
    private func passOver(_ reached: inout [Bool], _ parts: [Part], isAtStart: Bool) {
        for (index, part) in parts.enumerated() where reached[index] {
            switch part {
            case .run: reached[index + 1] = true
            case .directories: if isAtStart { reached[index + 1] = true }
            default: break
            }
        }
    }
}

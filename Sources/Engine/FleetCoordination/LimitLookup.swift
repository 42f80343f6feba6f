import FleetModel
import FleetStore

/// The limits and closed names, as a worker keeps them in memory.
package struct LimitLookup {
    /// The suffix of a pattern.
    static let patternEnd = ".*"

    private var rules: [ExactText: LimitRule] = [:]
    /// The patterns by prefix, longest first.
    private var patterns: [(start: String, rule: LimitRule)] = []
    private var closed: [ExactText: ContinuousClock.Instant] = [:]
    private var closedPatterns: [(start: String, until: ContinuousClock.Instant)] = []

    package init() {}

    /// - Parameter now: when the rules were read.
    package init(_ found: LimitRules, now: ContinuousClock.Instant) {
        for rule in found.rules {
            if let start = Self.start(rule.name) {
                patterns.append((start, rule))
            } else {
                rules[rule.name] = rule
            }
        }
        patterns.sort { $0.start.utf8.count > $1.start.utf8.count }
        for (name, pause) in found.closed { close(name, until: now + pause) }
    }

    private static func start(_ name: String) -> String? {
        name.hasSuffix(patternEnd) ? String(name.dropLast()) : nil
    }

    /// Whether there are no limits and no closed names.
    package var isEmpty: Bool { rules.isEmpty && patterns.isEmpty && closed.isEmpty && closedPatterns.isEmpty }

    /// The limit for a name: an exact one before a pattern, a longer pattern before a shorter one.
    package func rule(of name: String) -> LimitRule? {
        if let rule = rules[name] { return rule }
        return patterns.first { name.utf8.starts(with: $0.start.utf8) }?.rule
    }

    /// A name that is already closed for longer stays so.
    package mutating func close(_ name: String, until: ContinuousClock.Instant) {
        if let start = Self.start(name) {
            closedPatterns.append((start, until))
        } else {
            closed[name] = max(closed[name] ?? until, until)
        }
    }

    /// Until when a name is closed, or nil if it is open.
    package func closing(of name: String, now: ContinuousClock.Instant) -> ContinuousClock.Instant? {
        var until = closed[name]
        for pattern in closedPatterns where name.utf8.starts(with: pattern.start.utf8) {
            until = max(until ?? pattern.until, pattern.until)
        }
        return until.flatMap { $0 > now ? $0 : nil }
    }
}

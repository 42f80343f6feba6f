import FleetModel
import FleetStore

/// A worker's copy of the limits and closed names. It only saves requests: a name without a limit needs none, and a closed name fails
/// at once. For all other names the ledger decides.
package struct LimitLookup: Sendable {
    private var rules: [ExactText: LimitRule] = [:]
    private var closed: [ExactText: ContinuousClock.Instant] = [:]

    init() {}

    /// - Parameter now: when the rules were read.
    package init(_ found: LimitRules, now: ContinuousClock.Instant) {
        for rule in found.rules { rules[rule.name] = rule }
        for (name, pause) in found.closed { close(name, until: now + pause) }
    }

    /// A name and the patterns that match it, in their order of precedence, as in `gaia.limit_patterns`.
    private static func patterns(of name: String) -> [String] {
        let bytes = name.utf8.prefix(LimitBound.nameBytesMax)
        let dots = bytes.indices.filter { bytes[$0] == UInt8(ascii: ".") }
        return [name] + dots.reversed().map { String(decoding: bytes[..<$0], as: UTF8.self) + ".*" }
    }

    package func rule(of name: String) -> LimitRule? {
        rules.isEmpty ? nil : Self.patterns(of: name).compactMap { rules[ExactText($0)] }.first
    }

    /// A name that is already closed for longer stays so.
    mutating func close(_ name: String, until: ContinuousClock.Instant) {
        closed[name] = max(closed[name] ?? until, until)
    }

    /// The error for a name that is closed, or nil if it is open.
    package func closing(of name: String, now: ContinuousClock.Instant) -> LimitError? {
        guard !closed.isEmpty, let until = Self.patterns(of: name).compactMap({ closed[ExactText($0)] }).max(),
            until > now
        else { return nil }
        return .closed(name: name, reopens: until - now)
    }
}

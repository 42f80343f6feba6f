import BacklogCapability
import FleetModel
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes

/// A limit, or a name that is closed or in use.
package struct LimitView: Codable, Sendable {
    package let name: String
    /// The pattern whose rate, burst and concurrency apply, if the name has none of its own.
    package let pattern: String?
    package let rate, burst: Double?
    package let concurrency: Int?
    package let held, short, waiting: Int
    package let usedPerSecond: Double
    package let closedUntil, reason, warning: String?

    fileprivate init(_ record: LimitRecord, patterns: [LimitRecord]) {
        let matches = record.isRule ? [] : patterns.filter { $0.name.covers(limit: record.name) }
        let inherited = matches.max { $0.name.utf8.count < $1.name.utf8.count }
        let rule = inherited ?? record
        (name, pattern) = (record.name, inherited?.name)
        (rate, burst, concurrency) = (rule.rate, rule.burst, rule.concurrency)
        (held, short, usedPerSecond) = (record.held, record.short, record.used)
        (closedUntil, reason) = (record.closedUntil, record.reason)
        (waiting, warning) = (record.waiting, record.warning)
    }
}

extension LimitRecord {
    fileprivate var isRule: Bool { rate != nil || concurrency != nil }
}

package struct ListLimits: FleetOperation {
    package struct Answer: Codable, Sendable {
        package let limits: [LimitView]
        /// Whether there are more than these.
        package let truncated: Bool
    }

    package static let endpoint = Endpoint(
        .get, "/v1/limits", needs: .grant(.view), .control, "List the limits, and the names that are closed or in use.",
        notes: ["limits": .array(of: .limit), "truncated": "Whether there are more than these."])

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        let limits = try await context.store.limits()
        let patterns = limits.filter { $0.isRule && $0.name.hasSuffix(".*") }
        return Answer(
            limits: limits.map { LimitView($0, patterns: patterns) },
            truncated: limits.count == FleetStore.limitsListedMax)
    }
}

/// Adds or changes a limit. A nil keeps that part, and 0 removes it. The answer is the limit as it is then.
package struct SetLimit: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let name: String
        package let rate, burst: Double?
        package let concurrency: Int?
        /// Why the limit may have no effect.
        package let warning: String?
    }

    package static let endpoint = Endpoint(
        .patch, "/v1/limits/{name}", needs: .grant(.operate), .control,
        "Add or change a limit. Give at least one member. Those that you leave out keep their values, and 0 removes the rate or the concurrency.",
        members: [
            "name": .limitName, "rate": .number("Units per second.", in: 0...1_000_000_000_000),
            "burst": .number(in: 1e-06...1_000_000_000_000_000), "concurrency": .integer(in: 0...1_000_000),
        ], notes: ["warning": "Why the limit may have no effect."], errors: [409])
    package let name: String
    package let rate, burst: Double?
    package let concurrency: Int?

    package init(_ name: String, rate: Double?, burst: Double? = nil, concurrency: Int?) {
        (self.name, self.rate, self.burst, self.concurrency) = (name, rate, burst, concurrency)
    }

    package var change: Change { Change("set limit", on: name) }

    package func check(in _: OperationContext) throws {
        try checkLimit(name)
        if rate == nil, burst == nil, concurrency == nil {
            throw Problem(.unprocessableContent, "give a rate, a burst or a concurrency")
        }
        let isRate = rate == 0 || (1e-6...1e12).contains(rate ?? 1)
        guard isRate, (1e-6...1e15).contains(burst ?? 1), (0...1_000_000).contains(concurrency ?? 0) else {
            throw Problem(
                .unprocessableContent,
                "the rate must be 0.000001 to 10^12, the burst 0.000001 to 10^15, and the concurrency at most 1,000,000"
            )
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        try await context.store.setLimit(name, rate: rate, burst: burst, concurrency: concurrency)
        let rule = try await context.store.limitRules().rules.first { ExactText($0.name) == ExactText(name) }
        return Answer(
            name: name, rate: rule?.rate, burst: rule?.burst, concurrency: rule?.concurrency,
            warning: try await context.store.limitWarning(name))
    }

    package func outcome(of answer: Answer) -> String? {
        let parts = [("rate", rate), ("burst", burst), ("concurrency", concurrency.map { Double($0) })].compactMap {
            part, value in value.map { "the \(part) to \(Int(exactly: $0).map { String($0) } ?? String($0))" }
        }
        return "Set \(parts.joined(separator: " and "))." + (answer.warning.map { " It has \($0)." } ?? "")
    }
}

package struct RemoveLimit: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/limits/{name}", needs: .grant(.operate), .control, "Remove a limit.",
        members: ["name": .limitName], returns: .changed, errors: [404])
    let name: String

    package init(_ name: String) { self.name = name }

    package var change: Change { Change("remove limit", on: name) }
    package func check(in _: OperationContext) throws { try checkLimit(name) }

    package func run(in context: OperationContext) async throws -> Changed {
        if try await context.store.removeLimit(name) { return Changed(name: name, outcome: "removed") }
        throw Problem(.notFound, "there is no limit '\(name)'; to see all: gaia limit list")
    }

    package func outcome(of _: Changed) -> String? { "The limit was removed." }
}

/// Stops all use of a name for a while.
package struct CloseLimit: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let name: String
        /// Nil if the time is already over.
        package let until: String?
    }

    package static let endpoint = Endpoint(
        .post, "/v1/limits/{name}/close", needs: .grant(.operate), .control, "Stop all use of a name for a while.",
        members: ["name": .limitName, "for_ms": .integer(in: 1...86_400_000), "reason": .reason],
        notes: ["until": "ISO 8601 in UTC. Missing if the time is already over."])
    let name: String
    let forMs: Int64
    let reason: String?

    package init(_ name: String, for length: Duration, reason: String?) {
        (self.name, forMs, self.reason) = (name, length.milliseconds, reason)
    }

    package var change: Change { Change("close limit", on: name) }

    package func check(in _: OperationContext) throws {
        try checkLimit(name)
        try checkReason(reason)
        guard (1...LimitBound.closeMax.milliseconds).contains(forMs) else {
            throw Problem(
                .unprocessableContent, "'for_ms' must be from 1 to \(LimitBound.closeMax.milliseconds), a day")
        }
    }

    package func run(in context: OperationContext) async throws -> Answer {
        try await context.store.closeLimits([(name, .milliseconds(forMs))], reason: reason ?? "by an operator")
        let limit = try await context.store.limits().first { ExactText($0.name) == ExactText(name) }
        return Answer(name: name, until: limit?.closedUntil)
    }

    package func outcome(of _: Answer) -> String? { "Closed it for \(Duration.milliseconds(forMs).text)." }
}

package struct OpenLimit: ChangingOperation {
    package static let endpoint = Endpoint(
        .post, "/v1/limits/{name}/open", needs: .grant(.operate), .control, "Open a closed name again.",
        members: ["name": .limitName], returns: .changed, errors: [404])
    let name: String

    package init(_ name: String) { self.name = name }

    package var change: Change { Change("open limit", on: name) }
    package func check(in _: OperationContext) throws { try checkLimit(name) }

    package func run(in context: OperationContext) async throws -> Changed {
        if try await context.store.openLimit(name) { return Changed(name: name, outcome: "opened") }
        throw Problem(.notFound, "'\(name)' is not closed; to see closed names: gaia limit list")
    }

    package func outcome(of _: Changed) -> String? { "The limit was opened." }
}

/// What has happened to a limit or a schedule, in one word.
package struct Changed: Codable, Sendable {
    package let name, outcome: String
}

private func checkLimit(_ name: String) throws {
    if LimitBound.isName(name) { return }
    throw Problem.badRequest(
        "'\(name.prefix(200))' is not a valid name: use 1 to \(LimitBound.nameBytesMax) bytes without spaces, as in "
            + "api.host.example.org or api.host.*")
}

extension JSONSchema {
    static let limitName = JSONSchema.string(
        "At most 200 bytes in UTF-8. A name that ends in `.*` is a pattern.", length: 1...200,
        pattern: #"^([^\u0000-\u0020\u007f*]+|[^\u0000-\u0020\u007f*]*\.\*)$"#
    ).named("LimitName")
    static let limit = JSONSchema.of(
        LimitView.self,
        [
            "pattern": "The pattern whose values apply, if the name has no limit of its own.",
            "held": "The permits that workers hold.", "short": "How many more they need.",
            "waiting": "The jobs that wait in the backlog, counted up to 100,000.",
            "warning": "Why the limit may have no effect.",
        ]
    ).named("Limit")
    static let changed = JSONSchema.of(Changed.self, ["outcome": .choice(["paused", "resumed", "opened", "removed"])])
        .named("Changed")
}

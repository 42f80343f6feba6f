import FleetModel
import FleetStore
import FleetWeb
import HTTPTypes

/// Pauses a type, a subsystem or the fleet.
package struct Pause: ChangingOperation {
    package struct Answer: Codable, Sendable {
        package let scope: String
        /// False if it was already paused.
        package let changed: Bool
        /// Says that the fleet does not know the scope. That is no error: it can belong to a release that is not deployed yet.
        package let warning: String?
    }

    package static let endpoint = Endpoint(
        .put, "/v1/pauses/{scope}", needs: .grant(.operate), .control,
        "Pause a type, a subsystem or the fleet. Running jobs finish. No new ones start until you resume.",
        members: ["scope": .pauseScope, "reason": .reason],
        notes: ["changed": "False if it was already paused.", "warning": "The fleet does not know the scope."])
    let scope: String
    let reason: String?

    /// - Parameter scope: a type, a subsystem, or `all` or `*` for the fleet.
    package init(_ scope: String, reason: String?) { (self.scope, self.reason) = (scope, reason) }

    package var change: Change { Change("pause", on: Pauses.text(Pauses.stored(scope))) }

    package func check(in _: OperationContext) throws {
        try Pauses.check(scope)
        try checkReason(reason)
    }

    package func run(in context: OperationContext) async throws -> Answer {
        let (scope, known) = (Pauses.stored(scope), try await context.store.knownTypes())
        let isNew = try await context.store.pause(scope, reason: reason ?? "")
        let isKnown = scope == Pauses.fleet || known.subsystems.contains(scope) || known.types.contains(scope)
        if isKnown { return Answer(scope: scope, changed: isNew, warning: nil) }
        let hint = (known.closest(to: scope) ?? known.subsystems.closest(to: scope)).map { "; did you mean \($0)?" }
        return Answer(
            scope: scope, changed: isNew, warning: "the fleet has no type or subsystem '\(scope)'\(hint ?? "")")
    }

    package func outcome(of answer: Answer) -> String? {
        answer.changed ? "Paused \(Pauses.text(answer.scope)). Running jobs finish." : nil
    }
}

/// Ends a pause. The answer has those that remain.
package struct Resume: ChangingOperation {
    package static let endpoint = Endpoint(
        .delete, "/v1/pauses/{scope}", needs: .grant(.operate), .control, "Resume a type, a subsystem or the fleet.",
        members: ["scope": .pauseScope], returns: .pauses, errors: [404])
    let scope: String

    package init(_ scope: String) { self.scope = scope }

    /// The scope as people read it.
    package var name: String { Pauses.text(Pauses.stored(scope)) }
    package var change: Change { Change("resume", on: name) }

    package func check(in _: OperationContext) throws { try Pauses.check(scope) }

    package func run(in context: OperationContext) async throws -> ListPauses.Answer {
        guard try await context.store.resume(Pauses.stored(scope)) else {
            let paused = try await context.store.pauses().map(\.scope)
            guard let wider = paused.first(where: { $0 == Pauses.fleet || scope.hasPrefix("\($0).") }) else {
                throw Problem(.notFound, "\(name) is not paused; to see what is: gaia pause")
            }
            throw Problem(
                .notFound,
                "\(name) is not paused by itself, but with \(Pauses.text(wider)); to end that: \(shell: "gaia resume \(wider == Pauses.fleet ? "all" : wider)")"
            )
        }
        return try await ListPauses().run(in: context)
    }

    package func outcome(of _: ListPauses.Answer) -> String? { "Resumed \(name)." }
}

package struct ListPauses: FleetOperation {
    package struct Answer: Codable, Sendable { package let pauses: [PauseRecord] }

    package static let endpoint = Endpoint(
        .get, "/v1/pauses", needs: .grant(.view), .control, "List what is paused.", returns: .pauses)

    package init() {}

    package func run(in context: OperationContext) async throws -> Answer {
        Answer(pauses: try await context.store.pauses())
    }
}

extension Pauses {
    fileprivate static func stored(_ scope: String) -> String { scope == "all" ? fleet : scope }

    fileprivate static func check(_ scope: String) throws {
        // `try?`: the message below covers each way in which a type can be invalid.
        if scope == fleet || JobType.isSubsystem(scope) || (try? JobType(validating: scope)) != nil { return }
        throw Problem.badRequest("'\(scope.prefix(200))' is not a type or a subsystem; for the whole fleet, use 'all'")
    }
}

/// Checks why an operator pauses or closes something.
func checkReason(_ reason: String?) throws {
    guard let reason, reason.unicodeScalars.count > 200 || reason.utf8.contains(0) else { return }
    throw Problem(.unprocessableContent, "the reason can have at most 200 characters, and no NUL")
}

extension JSONSchema {
    static let pauseScope = JSONSchema.string(
        "A type, a subsystem, or `all` or `*` for the whole fleet.", length: 1...120,
        pattern: #"^(\*|[a-z][a-z0-9_-]*|([a-z][a-z0-9_-]*\.)+v[0-9]+)$"#
    ).named("PauseScope")
    static let pauses = JSONSchema.of(ListPauses.Answer.self, ["pauses.scope": "`*` is the whole fleet."]).named(
        "Pauses")
}

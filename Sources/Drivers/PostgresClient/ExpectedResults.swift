import DequeModule

/// Tracks the results that a connection still expects, in order. libpq leaves this part of pipelining to its user.
///
/// It does not depend on libpq, so every order of results can be tested without a server. A connection pushes the steps of each
/// unit that it passes to libpq. It then passes each result to ``accept(_:)`` and performs the returned action.
///
///     idle ──push──▶ waiting(step) ──result──▶ ending(step) ──end──▶ waiting(next) … sync ──▶ idle or next unit
///
/// After the first failure in a unit, the server skips everything up to the unit's sync. The skipped steps arrive as `aborted`.
/// If committing the implicit transaction fails, the sync itself fails first.
package struct ExpectedResults: Sendable {
    package init() {}

    package enum Step: Equatable, Sendable {
        /// Prepares a statement with the caller's name.
        case prepare(statement: String)
        case execute(statement: String?)
        /// Ends a unit.
        case sync
    }

    package enum State: Equatable, Sendable {
        /// Nothing is expected. To: waiting, by a push.
        case idle
        /// To: ending after a result, or, for a sync, on to the next unit or idle.
        case waiting(Step)
        /// A step has answered. libpq reports "no more results" once before the next step. To: waiting.
        case ending(Step)
        /// The results came in an unexpected order, so they can no longer be matched. Final.
        case broken
    }

    package enum Arrival: Equatable, Sendable {
        case success
        case failure
        /// Skipped by the server because an earlier step of the unit failed.
        case aborted
        case sync
        /// `PQgetResult` returned null: the results of a step are complete.
        case end
        /// The statement started a COPY, which does not work in a pipeline.
        case copy
    }

    package enum Action: Equatable, Sendable {
        case proceed
        /// The result of a statement of the unit.
        case keep(statement: String?)
        case prepared(statement: String)
        /// The first failure of the unit. The step is a sync if the commit failed.
        case failed(Step)
        case skipped(Step)
        case unitEnded
        /// COPY is not supported: close the connection. The statement was not applied.
        case copyStarted
        /// Results can no longer be matched to statements: close the connection.
        case violation(String)
    }

    package private(set) var state = State.idle
    private var steps = Deque<Step>()

    package var isWaiting: Bool {
        switch state {
        case .idle, .broken: false
        case .waiting, .ending: true
        }
    }

    /// Whether the next expected step is the sync, so that all statements before it have been answered.
    package var isAtSync: Bool { state == .waiting(.sync) || state == .ending(.sync) }

    package var isBroken: Bool { state == .broken }

    /// Adds a unit's steps and its sync.
    package mutating func push(_ unit: [Step]) {
        for step in unit { steps.append(step) }
        steps.append(.sync)
        if state == .idle { advance() }
    }

    package mutating func accept(_ arrival: Arrival) -> Action {
        switch (state, arrival) {
        case (.broken, _): return .proceed
        case (_, .copy):
            state = .broken
            return .copyStarted

        case (.waiting(.sync), .sync), (.ending(.sync), .sync):
            advance()
            return .unitEnded
        case (.ending(.sync), .end):
            state = .waiting(.sync)
            return .proceed

        case (.waiting(let step), .success):
            state = .ending(step)
            switch step {
            case .prepare(let statement): return .prepared(statement: statement)
            case .execute(let statement): return .keep(statement: statement)
            case .sync: return violation("a result arrived instead of a sync")
            }
        case (.waiting(let step), .failure):
            state = .ending(step)
            return .failed(step)
        case (.waiting(let step), .aborted):
            state = .ending(step)
            return .skipped(step)

        case (.ending, .end):
            advance()
            return .proceed

        case (.idle, _), (.waiting, _), (.ending, _):
            return violation("\(arrival) arrived in state \(state)")
        }
    }

    private mutating func advance() {
        if let next = steps.popFirst() { state = .waiting(next) } else { state = .idle }
    }

    private mutating func violation(_ what: String) -> Action {
        state = .broken
        return .violation(what)
    }
}

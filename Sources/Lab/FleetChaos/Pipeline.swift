import FleetModel

/// A workflow in a run, whose jobs have steps. A ``PipelineOperator`` enqueues it.
///
/// ```
///  order ─┬─▶ report ──always──▶ tidy        order: steps, one of them at most once; a sleep; two signals; a call of `ship`
///  side ──┘
/// ```
struct Pipeline: Sendable {
    enum Role: String, Sendable, CaseIterable, Codable { case order, ship, side, report, tidy }

    enum Ending: Sendable, CaseIterable {
        case succeeds
        /// `side` fails, so `report` is blocked.
        case fails
        /// The run is cancelled, and the second signal never comes.
        case isCancelled
    }

    /// When the signals are sent.
    enum Timing: Sendable, CaseIterable { case beforeJob, beforeWait, duringWait }

    /// When the step that must not be repeated loses contact with the target on purpose.
    enum Doubt: String, Sendable, Codable { case never, beforeEffect, afterEffect }

    let number: Int
    let isPulled: Bool
    let ending: Ending
    let timing: Timing
    let doubt: Doubt

    /// The keys and payloads of the signals, in the order in which they are sent. All have the same name.
    static let signals = ["first", "second"]
    static let go = JobSignal<String>("go")
    /// The step that must not be repeated.
    static let charge = "charge"
    /// The step with an undo.
    static let reserve = "reserve"
    private static let prefix = "run-"

    static func has(_ key: String) -> Bool { key.hasPrefix(prefix) }

    /// The step that waits for the signal with this index.
    static func wait(_ index: Int) -> String { "signal-\(index + 1)" }

    /// The step whose effect shows what that wait has returned.
    static func receipt(_ index: Int, _ payload: String) -> String { "read-\(index + 1)-\(payload)" }

    static func isReceipt(_ step: String) -> Bool { step.hasPrefix("read-") }

    /// Any 18 pipelines in a row have all combinations of worker, ending and timing.
    init(number: Int) {
        self.number = number
        isPulled = number.isMultiple(of: 2)
        ending = Ending.allCases[number / 2 % 3]
        timing = Timing.allCases[number / 6 % 3]
        doubt = [.never, .beforeEffect, .never, .afterEffect, .never][number % 5]
    }

    /// Whether the operator resolves an indeterminate step only after the clean-up has ended.
    var hasLateOperator: Bool { doubt == .beforeEffect }

    /// Whether `order` has a step with an undo. Only runs that are cancelled in their last wait do, so that its effect is known then.
    var hasUndo: Bool { !isPulled && ending == .isCancelled && timing != .beforeWait }

    var run: String { "\(Self.prefix)\(number)" }
    var type: JobType { isPulled ? StepsWork.pulledType : StepsWork.type }
    var keys: [String] { Role.allCases.map(key) }

    func key(_ role: Role) -> String { "\(run)-\(role.rawValue)" }
    func identity(_ role: Role) -> JobIdentity { JobIdentity(subsystem: type.subsystem, key: key(role)) }

    func work(_ role: Role) -> StepsWork {
        StepsWork(
            role: role, child: key(.ship), fails: role == .side && ending == .fails, doubt: doubt, hasUndo: hasUndo)
    }

    func after(_ role: Role) -> [Upstream] {
        switch role {
        case .order, .ship, .side: []
        case .report: [Upstream(identity(.order)), Upstream(identity(.side))]
        case .tidy: [Upstream(identity(.report), always: true)]
        }
    }

    /// The correct states of a job at the end. Nil means that it does not exist.
    func expectedStates(_ role: Role) -> Set<String?> {
        switch (ending, role) {
        case (.fails, .side): ["discarded"]
        case (.fails, .report): ["scheduled"]
        // If its indeterminate step had no effect, the operator discards it: a job of a cancelled run cannot be retried.
        case (.isCancelled, .order): ["cancelled", "discarded"]
        case (.isCancelled, .report): ["cancelled"]
        case (.isCancelled, .side): ["succeeded", "cancelled"]
        case (.isCancelled, .ship): ["succeeded", "cancelled", nil]
        default: ["succeeded"]
        }
    }

    /// The keys of the jobs that must still move. An indeterminate job is one of them, because the operator resolves it.
    ///
    /// - Parameter state: the state of the job with a key; nil if the ledger does not have it.
    func openJobs(state: (String) -> String?) -> [String] {
        let isBlocked = [Role.order, .side].contains { state(key($0)) == "discarded" }
        return Role.allCases.filter { role in
            switch state(key(role)) {
            case "succeeded", "discarded", "cancelled": false
            case "scheduled": !(role == .report && isBlocked)
            case nil: role != .ship
            default: true
            }
        }.map(key)
    }
}

/// What the jobs of a ``Pipeline`` need from their worker.
protocol StepWorker {
    /// Runs a step that reports an effect to the target. With a doubt, it fails as `unsafe` before or after that.
    func effect(_ name: String, isRepeatable: Bool, doubt: Pipeline.Doubt) async throws
    /// Runs a step that reports an effect, and whose undo reports another.
    func undoableEffect(_ name: String) async throws
    func sleep(_ name: String, for time: Duration) async throws
    /// Waits for a signal, and returns its payload.
    func signal(_ name: String) async throws -> String
    /// Runs a child job, and returns its output.
    func call(_ name: String, _ work: StepsWork, key: String) async throws -> String
}

struct StepsWork: JobParameters {
    typealias Output = String
    static let type: JobType = "chaos.steps.v1"
    static let pulledType: JobType = "pulled.steps.v1"
    var role: Pipeline.Role
    /// The key of the job that `order` calls.
    let child: String
    let fails: Bool
    let doubt: Pipeline.Doubt
    let hasUndo: Bool

    /// The handler, for both kinds of worker.
    func perform(on worker: some StepWorker, token: Int64) async throws -> String {
        func effect(_ name: String) async throws { try await worker.effect(name, isRepeatable: true, doubt: .never) }
        func read(_ index: Int) async throws {
            try await effect(Pipeline.receipt(index, try await worker.signal(Pipeline.wait(index))))
        }
        try await effect("begin")
        if fails { throw JobFailure(.permanent, code: "failing", message: "fails permanently on purpose") }
        if role == .order {
            try await worker.effect(Pipeline.charge, isRepeatable: false, doubt: token == 1 ? doubt : .never)
            if hasUndo { try await worker.undoableEffect(Pipeline.reserve) }
            try await worker.sleep("pause", for: .milliseconds(500))
            try await read(0)
            var ship = self
            ship.role = .ship
            guard try await worker.call("call", ship, key: child) == ship.role.rawValue else {
                throw JobFailure(.permanent, code: "chaos", message: "the call has returned a wrong output")
            }
            try await read(1)
        }
        try await effect("end")
        return role.rawValue
    }
}

extension Pipeline.Doubt {
    /// Has an effect, and takes a while before it returns, so that faults hit steps between their effect and their record.
    func around(isRepeatable: Bool, _ effect: () async throws -> Void) async throws {
        let unsafe = JobFailure(.unsafe, code: "chaos", message: "nobody knows whether the effect has happened")
        if self == .beforeEffect { throw unsafe }
        do { try await effect() } catch is JobFailure where !isRepeatable { throw unsafe }
        if self == .afterEffect { throw unsafe }
        try await Task.sleep(for: .milliseconds(150))
    }
}

import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing

@Suite("The same rules for all kinds of worker", .features("pull-workers", "sessions"), .timeLimit(.minutes(30)))
struct SameRulesTests {
    @Test("Each history of a job has the same end", arguments: WorkerKind.allCases, [true, false])
    func histories(kind: WorkerKind, isRepeatable: Bool) async throws {
        try await PullLedger.with { pull in
            var player = try await HistoryPlayer(kind, isRepeatable: isRepeatable, pull)
            // The short run plays every seventh history.
            for (number, history) in JobHistory.all(isRepeatable: isRepeatable).enumerated()
            where isLongRun || number.isMultiple(of: 7) {
                let end = try await player.play(history.events, key: "k\(number)")
                // A job that is left over would spoil all later histories.
                try #require(end == history.finished().summary, "after \(history.events)")
            }
        }
    }

    @Test("The histories reach every end")
    func ends() {
        let histories = [true, false].flatMap { JobHistory.all(isRepeatable: $0) }.map { $0.finished() }
        #expect(
            Set(histories.map { "\($0.state) \($0.state == .succeeded ? "" : $0.errors.last ?? "")" }) == [
                "succeeded ", "cancelled cancelled", "indeterminate worker-lost", "discarded busy",
                "discarded deadline",
                "discarded poison", "indeterminate step.indeterminate",
            ])
    }
}

/// What happens to a job, and what must follow from it.
struct JobHistory: Sendable {
    enum Event: CaseIterable, Sendable {
        /// A worker asks for the job, when it is due.
        case claim
        case cancel
        /// The handler ends like this.
        case snooze, fail
        /// The leader ends the worker's epoch.
        case die
        /// The worker starts again under its name, before the leader has missed it.
        case restart
        /// The job's deadline passes.
        case deadline
        /// The subsystem is paused, or resumed.
        case pause
        /// The handler records a step, or starts one that must not be repeated.
        case record, start
        /// The handler waits for a signal, and somebody sends that signal.
        case wait, signal
    }

    static let attemptsMax = 2

    let isRepeatable: Bool
    private(set) var events: [Event] = []
    private(set) var state = JobState.queued
    private(set) var errors: [String] = []
    private var attempt = 0
    private var crashes = 0
    /// Whether its last attempt has ended to wait.
    private var isSuspended = false
    /// The number of each attempt that has started.
    private var runs: [Int] = []

    private init(isRepeatable: Bool) { self.isRepeatable = isRepeatable }

    /// All histories of up to four events, and histories with up to three unsuccessful attempts.
    static func all(isRepeatable: Bool) -> [JobHistory] {
        func extend(_ histories: [JobHistory], by events: [Event]) -> [JobHistory] {
            histories.flatMap { history in events.filter(history.allows).map(history.adding) }
        }
        var (short, long) = ([JobHistory(isRepeatable: isRepeatable)], [JobHistory(isRepeatable: isRepeatable)])
        var all = short
        for _ in 1...4 {
            short = extend(short, by: Event.allCases)
            all += short
        }
        for _ in 1...3 { long = extend(extend(long, by: [.claim]), by: [.snooze, .fail, .die, .restart]) }
        // A wait between two unsuccessful attempts.
        var waiting = [JobHistory(isRepeatable: isRepeatable)]
        let ends: [Event] = [.fail, .die]
        for events in [[.claim], ends, [.claim], [.wait], [.signal], [.claim], ends] {
            waiting = extend(waiting, by: events)
        }
        return all + long + extend(long, by: [.cancel, .deadline]) + waiting
    }

    var summary: String {
        let steps = events.count { [.record, .start, .wait].contains($0) }
        return
            "\(state.rawValue) in attempt \(attempt), crashes \(crashes), errors [\(errors.joined(separator: " "))], "
            + "steps \(steps), rows 0, runs \(runs)"
    }

    /// The history after the pause and the wait have ended, and a worker has let the job succeed if it could start.
    func finished() -> JobHistory {
        var history = isPaused ? adding(.pause) : self
        if history.state == .scheduled { history = history.adding(.signal) }
        if history.state == .queued { history = history.adding(.claim) }
        if history.state == .running { history.state = .succeeded }
        return history
    }

    // MARK: The rules

    private var isPaused: Bool { !events.count { $0 == .pause }.isMultiple(of: 2) }

    private var hasStarted: Bool { events.contains(.start) }

    private func allows(_ event: Event) -> Bool {
        switch event {
        case .claim: state == .queued
        case .snooze, .fail, .die, .restart: state == .running
        // Also after the end, because the ledger may not know yet that the job has ended.
        // A suspended job would run once more to undo its steps. The histories in Tests/Model check that.
        case .cancel: !events.contains(.cancel) && !isSuspended
        case .deadline: !runs.isEmpty && !events.contains(.deadline)
        case .pause: true
        case .record, .start: state == .running && !events.contains(event)
        case .wait: state == .running && isRepeatable && !events.contains(.wait)
        case .signal: [.queued, .running, .scheduled].contains(state) && isRepeatable && !events.contains(.signal)
        }
    }

    private func adding(_ event: Event) -> JobHistory {
        var next = self
        next.events.append(event)
        next.apply(event)
        if [.queued, .scheduled].contains(next.state), next.events.contains(.cancel) {
            next.end(.cancelled, "cancelled")
        }
        return next
    }

    private mutating func apply(_ event: Event) {
        switch event {
        case .claim where isPaused, .cancel, .deadline, .pause, .start: break
        case .signal: if state == .scheduled { state = .queued }
        // Attempts count from the last step that has ended.
        case .record: attempt = 1
        case .wait where events.contains(.signal): attempt = 1
        case .snooze where hasStarted, .fail where hasStarted, .wait where hasStarted:
            end(.indeterminate, "step.indeterminate")
        case .wait where events.contains(.cancel): end(.cancelled, "cancelled")
        case .wait: (state, attempt, crashes, isSuspended) = (.scheduled, 0, 0, true)
        case .claim where events.contains(.deadline): end(.discarded, "deadline")
        case .claim:
            (state, attempt, isSuspended) = (.running, attempt + 1, false)
            runs.append(attempt)
        case .snooze where events.contains(.cancel), .fail where events.contains(.cancel): end(.cancelled, "cancelled")
        case .snooze: (state, attempt) = (.queued, attempt - 1)
        case .fail: end(attempt < Self.attemptsMax ? .queued : .discarded, "busy")
        case .die, .restart:
            crashes += 1
            if hasStarted { return end(.indeterminate, "step.indeterminate") }
            if !isRepeatable { return end(.indeterminate, "worker-lost") }
            if crashes == 3 { return end(.discarded, "poison") }
            attempt -= 1
            end(.queued, "worker-lost")
        }
    }

    private mutating func end(_ state: JobState, _ error: String) {
        self.state = state
        errors.append(error)
    }
}

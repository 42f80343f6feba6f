/// Delays the interruption of an attempt while steps with an undo are in progress, because an undo needs the result of its step.
///
/// Meanwhile only the bodies of steps go on. A branch that comes to a step, or has ended one, waits for the interruption. So its error
/// disturbs no body.
struct StepGrace {
    var limit = Interruption.stepGrace
    /// The steps with an undo that are in progress.
    var steps = 0
    /// Whether an interruption was asked for.
    var hasBegun = false
    /// Nil unless the interruption is still delayed.
    var delayed: (interrupt: @Sendable () -> Void, timer: Task<Void, Never>)?
    var isOver = false
    var waiters: [CheckedContinuation<Void, Never>] = []
}

extension JobContext {
    /// For tests, which must not depend on speed.
    package func setStepGrace(_ limit: Duration) { steps?.update { $0.grace.limit = limit } }
}

extension AttemptSteps {
    /// Calls `interrupt` when no step with an undo is in progress, or when their grace is over.
    ///
    /// - Parameter limit: shortens the grace. A second call can only end it, with zero.
    package func afterGrace(atMost limit: Duration, _ interrupt: @escaping @Sendable () -> Void) {
        let isDelayed = update { state in
            let time = min(limit, state.grace.limit)
            guard state.grace.steps > 0, time > .zero else { return false }
            if exchange(&state.grace.hasBegun, with: true) { return true }
            let timer = Task {
                // It is cancelled if the grace ends earlier.
                try? await Task.sleep(for: time)
                self.endGrace()
            }
            state.grace.delayed = (interrupt, timer)
            return true
        }
        if isDelayed { return }
        interrupt()
        endGrace()
    }

    private func endGrace() {
        guard let delayed = update({ exchange(&$0.grace.delayed, with: nil) }) else { return }
        delayed.timer.cancel()
        delayed.interrupt()
        let waiters = update { state in
            state.grace.isOver = true
            return exchange(&state.grace.waiters, with: [])
        }
        for waiter in waiters { waiter.resume() }
    }

    /// A step with an undo is no longer in progress.
    func endProtectedStep() {
        let isLast = update { state in
            state.grace.steps -= 1
            return state.grace.steps == 0
        }
        if isLast { endGrace() }
    }

    /// Whether the code of this task must not go on, because a grace has begun.
    var mustStopAfterGrace: Bool { read(\.grace.hasBegun) && place.body == nil }

    /// If so, waits for the interruption and throws.
    func stopAfterGrace() async throws {
        guard mustStopAfterGrace else { return }
        await withCheckedContinuation { (continuation: CheckedContinuation<Void, Never>) in
            let isOver = update { state in
                if !state.grace.isOver { state.grace.waiters.append(continuation) }
                return state.grace.isOver
            }
            if isOver { continuation.resume() }
        }
        throw CancellationError()
    }
}

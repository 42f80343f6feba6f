import PortableC

/// A step at which a worker process kills itself with SIGKILL, so that a test can show how the fleet recovers.
///
/// `GAIA_FAULT_POINT=STEP:KEY` in the environment sets one: the worker dies when the job with that key reaches the step.
/// Without it, each step costs one comparison with nil.
package struct FaultPoint: Sendable {
    /// The steps of a job, in order.
    package enum Step: String, Sendable, CaseIterable {
        /// Delivered, but its claim is not sent yet.
        case claiming
        /// Claimed, and its handler is about to start.
        case running
        /// Its completion is committed, but its result is not published yet.
        case completed
        /// Its result is published and confirmed, but its delivery is not acknowledged yet. Here the key is the result's id.
        case published
    }

    package let step: Step
    package let key: String

    /// Parses `STEP:KEY`; nil if the text has another form.
    package init?(parsing text: String) {
        let parts = text.split(separator: ":", maxSplits: 1).map(String.init)
        guard parts.count == 2, let step = Step(rawValue: parts[0]) else { return nil }
        self.step = step
        key = parts[1]
    }

    func reach(_ step: Step, _ keys: some Sequence<String>) {
        guard step == self.step, keys.contains(key) else { return }
        kill(getpid(), SIGKILL)
    }
}

import Synchronization

/// State that the steps of one work item share. Different threads use it, but one after the other, so nothing ever waits for the
/// lock. It only transfers the state between threads.
package final class StepState<Value: ~Copyable & Sendable>: Sendable {
    private let state: Mutex<Value>

    package init(_ value: consuming Value) { state = Mutex(value) }

    package func use<Result: Sendable>(_ body: (inout Value) throws -> Result) rethrows -> Result {
        try state.withLock { try body(&$0) }
    }
}

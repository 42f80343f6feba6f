import Synchronization

/// Locks for tests of handlers. They work without a fleet. Taking a lock never waits, each lock has a higher token than the one
/// before, and taking a lock twice is an error, as in a worker.
package final class InMemoryLocks: JobLocks {
    private struct State {
        var held: Set<ExactText> = []
        var token: Int64 = 0
    }

    private let state = Mutex(State())

    package init() {}

    /// The names of the locks that are held now.
    package var held: Set<String> { Set(state.withLock { $0.held }.map(\.text)) }

    package func acquire(_ name: String, within limit: Duration) async throws -> LockGrant {
        try state.withLock { state in
            guard state.held.insert(ExactText(name)).inserted else { throw LockError.nested(name: name) }
            state.token += 1
            return LockGrant(name: name, token: state.token)
        }
    }

    package func release(_ grant: LockGrant) async { state.withLock { _ = $0.held.remove(ExactText(grant.name)) } }
}

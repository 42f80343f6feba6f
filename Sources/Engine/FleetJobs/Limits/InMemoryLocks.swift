import Synchronization

/// Locks for tests of handlers. They work without a fleet. Taking a lock never waits, each lock has a higher token than the one
/// before, and taking a lock twice is an error, as in a worker.
public final class InMemoryLocks: JobLocks {
    private struct State {
        var held: Set<ExactText> = []
        var token: Int64 = 0
    }

    private let state = Mutex(State())

    /// Creates locks that nobody holds.
    public init() {}

    /// The names of the locks that are held now.
    public var held: Set<String> { Set(state.withLock { $0.held }.map(\.text)) }

    /// Takes a lock at once. Throws ``LockError/nested(name:)`` if it is held.
    public func acquire(_ name: String, within limit: Duration) async throws -> LockGrant {
        try state.withLock { state in
            guard state.held.insert(ExactText(name)).inserted else { throw LockError.nested(name: name) }
            state.token += 1
            return LockGrant(name: name, token: state.token)
        }
    }

    /// Releases a lock.
    public func release(_ grant: LockGrant) async { state.withLock { _ = $0.held.remove(ExactText(grant.name)) } }
}

/// Shares one read of the database, or its error, among all requests, by default for a second. Without requests it does nothing.
actor CachedRead<Value: Sendable> {
    private let lifetime: Duration
    private let read: @Sendable () async throws -> Value
    /// A task of its own, so that a cancelled request does not fail the others. The pool's timeouts end it.
    private var task: Task<Value, any Error>?
    /// Nil while the read is in progress.
    private var expiresAt: ContinuousClock.Instant?

    init(for lifetime: Duration = .seconds(1), _ read: @escaping @Sendable () async throws -> Value) {
        (self.lifetime, self.read) = (lifetime, read)
    }

    func value() async throws -> Value {
        if let task, expiresAt.map({ $0 > .now }) ?? true { return try await task.value }
        let started = Task { [read] in try await read() }
        (task, expiresAt) = (started, nil)
        defer { if task == started { expiresAt = .now + lifetime } }
        return try await started.value
    }

    /// Makes the next request read again. It first waits for a read in progress, so that there is only one at a time.
    func invalidate() async {
        _ = await task?.result
        task = nil
    }
}

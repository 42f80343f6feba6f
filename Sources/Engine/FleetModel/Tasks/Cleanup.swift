import SystemThreads

/// Runs `cleanup` after `body`, also if that throws. An error of `cleanup` replaces the result of `body`.
package func withCleanup<Value>(
    isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value, cleanup: () async throws -> Void
) async throws -> Value {
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    try await cleanup()
    return try result.get()
}

/// Runs `body` in a task of its own, so that it also runs if the caller is cancelled. That task is cancelled after `limit`.
package func runDespiteCancellation<Value: Sendable>(
    within limit: Duration, _ body: @escaping @Sendable () async throws -> Value
) async throws -> Value {
    let task = Task { try await body() }
    let timer = startTimer(limit) { task.cancel() }
    defer { timer.cancel() }
    return try await task.value
}

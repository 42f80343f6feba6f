/// Runs `cleanup` after `body`, also if that throws. An error of `cleanup` replaces the result of `body`.
package func withCleanup<Value>(
    isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Value, cleanup: () async throws -> Void
) async throws -> Value {
    let result: Result<Value, any Error>
    do { result = .success(try await body()) } catch { result = .failure(error) }
    try await cleanup()
    return try result.get()
}

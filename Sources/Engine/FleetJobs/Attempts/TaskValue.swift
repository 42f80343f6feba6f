extension Task where Failure == any Error {
    /// Waits for the value. If the waiting task is cancelled, it waits for at most `grace` longer. This task goes on in any case.
    ///
    /// - Throws: this task's error, or `CancellationError`.
    package func value(afterCancellation grace: Duration) async throws -> Success {
        let (results, result) = AsyncStream.makeStream(of: Result<Success, any Error>.self)
        // A task of its own, because cancellation would end the iteration at once.
        let first = Task<Result<Success, any Error>?, Never> { await results.first { _ in true } }
        Task<Void, Never> { result.yield(await self.result) }
        let outcome = await withTaskCancellationHandler {
            await first.value
        } onCancel: {
            Task<Void, Never> {
                // This task is never cancelled.
                try? await Task<Never, Never>.sleep(for: grace)
                result.finish()
            }
        }
        guard let outcome else { throw _Concurrency.CancellationError() }
        return try outcome.get()
    }
}

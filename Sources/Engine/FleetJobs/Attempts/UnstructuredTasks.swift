// Notices a `Task { … }` that a wait would leave behind.
//
//     Task { try await sendRequestLater(context) }
//     try await context.signal(answer)  // It ends the attempt, so the step that sends the request could never run.
//
// Such a task does not inherit the executor, so `ChildTaskWatch` does not see it. But it keeps two things alive: the context that it has
// captured, and the task-local values that it has inherited. We put a marker into each, and look at them when the handler has ended.

/// An object without content. Its reference count tells whether somebody else still has it.
final class UsageMarker: Sendable {}

extension AttemptSteps {
    @TaskLocal private static var inheritedMarker: UsageMarker?

    private static let unstructuredTaskReason =
        "a 'Task { … }' that uses the context was still running beside a wait, and would be lost because a wait ends the "
        + "attempt; await or cancel it before the wait, or run both as branches of 'context.all'"

    /// Runs the handler. If it ends in a wait while a task of its own still has the context, the wait is refused.
    func watchingUnstructuredTasks(_ context: JobContext, _ handler: (JobContext) async throws -> String) async throws
        -> String
    {
        var (captured, inherited) = (UsageMarker(), UsageMarker())
        let result = await Self.run(handler, context, captured: captured, inherited: inherited)
        guard undoReason == nil, !isDryRun, !isKnownUniquelyReferenced(&captured), read(\.attempt.endsInWait) else {
            return try result.get()
        }
        // A task that the handler has just cancelled needs a moment to end. Swift cannot tell us when it has, so we look repeatedly.
        update { $0.isAwaitingTasks = true }
        let end = ContinuousClock.now + patience
        while !isKnownUniquelyReferenced(&captured), read(\.attempt.endsInWait), ContinuousClock.now < end {
            do { try await Task.sleep(for: .milliseconds(2)) } catch { break }
        }
        update { $0.isAwaitingTasks = false }
        // One sign is not enough: a handler can store its context, and the tasks of a library inherit our values too.
        let hasTask = !isKnownUniquelyReferenced(&captured) && !isKnownUniquelyReferenced(&inherited)
        if hasTask, read(\.attempt.endsInWait) { throw refuse(Self.unstructuredTaskReason) }
        return try result.get()
    }

    /// A function of its own, so that our copies of the markers are gone when it returns.
    @inline(never)
    private static func run(
        _ handler: (JobContext) async throws -> String, _ context: JobContext, captured: UsageMarker,
        inherited: UsageMarker
    ) async -> Result<String, any Error> {
        var context = context
        context.marker = captured
        do { return .success(try await $inheritedMarker.withValue(inherited) { try await handler(context) }) } catch {
            return .failure(error)
        }
    }

    /// Throws if the handler has ended by itself, so that the caller is a task that it has left behind.
    func refuseLostTask(from action: String) throws {
        if read({ $0.isAwaitingTasks && $0.attempt.endsInWait }) { throw refuse(Self.unstructuredTaskReason) }
        guard !isDryRun, read({ $0.attempt.isOver && !$0.attempt.isInterrupted }) else { return }
        let reason =
            "a task has tried to \(action) after its attempt had ended, so its work is lost; a wait ends the attempt, so "
            + "await each 'Task { … }' before a wait and before the handler returns, or make it a branch of 'context.all'"
        onLostTask(reason)
        throw StepError.invalid(reason)
    }
}

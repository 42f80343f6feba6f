import Synchronization

/// The executor of a handler or a branch. It notices a child task that a wait drops.
///
/// ```swift
/// async let request: Void = sendRequestLater()
/// try await context.signal(answer)  // Its error cancels the request, so the answer would never come.
/// ```
///
/// Swift does not list the children of a task. But they inherit its executor, and the task cannot leave their scope before they have
/// ended. So a child that is suspended when the wait throws must come through here once more. The numbers of tasks rise, which tells
/// it from a task that a `catch` block has started.
///
/// It does not see a child that has an executor of its own. UnstructuredTasks.swift finds a `Task { … }`. It never reports a task whose number it cannot read.
package final class ChildTaskWatch: TaskExecutor {
    /// Runs a closure on some thread, later.
    package typealias Threads = @Sendable (@escaping @Sendable () -> Void) -> Void

    /// How long a wait lets child tasks compute. We can miss one that takes longer without an `await`.
    private static let patience: Duration = .milliseconds(500)

    let threads: Threads
    /// The address of the task that we were made for. Its job comes first.
    private let owner = Atomic<UInt>(0)
    /// The other jobs that are queued or run.
    private let busy = Atomic(0)
    private let children = Mutex((newest: UInt64(0), hasWaitThrown: false, isDropped: false))

    package init(on threads: @escaping Threads) { self.threads = threads }

    /// Swift's own threads, for tests.
    static let sharedThreads: Threads = { work in Task.detached { work() } }

    /// Each job must run in our name. If we only passed it to another executor, Swift would queue it again at each async call.
    package func enqueue(_ job: UnownedJob) {
        let address = unsafeBitCast(job, to: UInt.self)
        let (isFirst, owner) = owner.compareExchange(expected: 0, desired: address, ordering: .relaxed)
        if isFirst || owner == address { return threads { job.runSynchronously(on: self.asUnownedTaskExecutor()) } }
        // The text is 'UnownedJob(id: 17)'. The job of an actor has no number.
        if let number = UInt64(job.description.drop { !$0.isNumber }.prefix(while: \.isNumber)), number > 0 {
            children.withLock { children in
                if !children.hasWaitThrown {
                    children.newest = max(children.newest, number)
                } else if number <= children.newest {
                    children.isDropped = true
                }
            }
        }
        busy.add(1, ordering: .sequentiallyConsistent)
        threads {
            job.runSynchronously(on: self.asUnownedTaskExecutor())
            self.busy.subtract(1, ordering: .sequentiallyConsistent)
        }
    }

    /// Returns when each child has ended or is suspended. One that has not yet begun could otherwise end unseen when it is cancelled.
    func settle() async {
        let end = ContinuousClock.now + Self.patience
        while busy.load(ordering: .sequentiallyConsistent) > 0, ContinuousClock.now < end {
            do { try await Task.sleep(for: .milliseconds(1)) } catch { return }
        }
    }

    /// Does nothing if another version of Swift has made us take the wrong task for the owner, which we would then report.
    func noteThatWaitThrows() {
        let address = withUnsafeCurrentTask { task in
            MemoryLayout<UnsafeCurrentTask>.size == MemoryLayout<UInt>.size
                ? task.map { unsafeBitCast($0, to: UInt.self) } : nil
        }
        if address == owner.load(ordering: .relaxed) { children.withLock { $0.hasWaitThrown = true } }
    }

    var hasHadChildren: Bool { children.withLock { $0.newest > 0 } }

    /// Ask this when the handler or the branch has ended.
    var hasDroppedChild: Bool { children.withLock { $0.isDropped } }
}

extension AttemptSteps {
    /// Nil unless this is the own task of the handler or a branch.
    var ownWatch: ChildTaskWatch? {
        let (id, task) = (place.branch, Self.currentTask)
        return read { $0.attempt[branch: id].task == task ? $0.attempt[branch: id].watch : nil }
    }

    /// Runs the handler itself. The tasks of its middleware stay outside of the watch.
    func watchingChildren(hasMiddleware: Bool, _ handler: () async throws -> String) async throws -> String {
        // A change of the executor costs two trips through its queue, so a worker starts the task on the watch.
        let ready = hasMiddleware ? nil : taskWatch
        let watch = ready ?? makeWatch()
        update { $0.attempt.change(branch: AttemptState.root) { $0.watch = watch } }
        let result: Result<String, any Error>
        do {
            result = .success(
                ready == nil ? try await withTaskExecutorPreference(watch, operation: handler) : try await handler())
        } catch { result = .failure(error) }
        if let refusal = refuseDroppedChild(of: watch) { throw refusal }
        return try result.get()
    }

    func makeWatch() -> ChildTaskWatch { ChildTaskWatch(on: taskWatch?.threads ?? ChildTaskWatch.sharedThreads) }

    /// Call this before a wait or a group throws. From then on, each older child task that still runs is a dropped one.
    func prepareToThrow() async {
        guard undoReason == nil, !isDryRun, read(\.attempt.endsInWait) else { return }
        let watch = ownWatch
        await watch?.settle()
        watch?.noteThatWaitThrows()
        update { $0.attempt.hasWaitThrown = true }
    }

    @discardableResult
    func refuseDroppedChild(of watch: ChildTaskWatch) -> StepError? {
        guard watch.hasDroppedChild, read(\.attempt.endsInWait) else { return nil }
        return refuse(
            "a child task, such as an 'async let' or a task of a group, was still running beside a wait, and would be lost "
                + "because a wait ends the attempt; await it before the wait, or run both as branches of 'context.all'")
    }
}

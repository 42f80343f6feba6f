internal import Dispatch
import PortableC

/// Continues a task on the thread that has started or resumed it, so that no other thread must be woken. That costs more than most
/// steps between two requests to a server.
///
/// ```swift
/// InlineExecutor.runTasks {
///     Task(executorPreference: InlineExecutor.shared) { show(await pool.execute(statement)) }
/// }
/// ```
///
/// Here the calling thread sends the statement, and the pool's I/O thread calls `show`. So such a task must not block, or compute for
/// long. If it is started or resumed outside of ``runTasks(_:)``, it runs on the shared threads like any other.
package final class InlineExecutor: TaskExecutor {
    package static let shared = InlineExecutor()

    private final class Ready { var jobs: [UnownedJob] = [] }

    /// For a thread inside ``runTasks(_:)``, its `Ready`.
    private let key: pthread_key_t

    private init() {
        var key = pthread_key_t()
        let status = pthread_key_create(&key, nil)
        precondition(status == 0, "the process has no free key for thread-local data")
        self.key = key
    }

    /// Calls `body`, and then runs the tasks that it has started or resumed, until all are suspended. `body` can take locks, but the
    /// caller must hold none.
    package static func runTasks<Failure>(_ body: () throws(Failure) -> Void) throws(Failure) {
        guard pthread_getspecific(shared.key) == nil else { return try body() }
        let ready = Ready()
        pthread_setspecific(shared.key, Unmanaged.passUnretained(ready).toOpaque())
        defer {
            while !ready.jobs.isEmpty { ready.jobs.removeFirst().runSynchronously(on: shared.asUnownedTaskExecutor()) }
            pthread_setspecific(shared.key, nil)
        }
        try body()
    }

    package func enqueue(_ job: UnownedJob) {
        if let ready = pthread_getspecific(key) {
            Unmanaged<Ready>.fromOpaque(ready).takeUnretainedValue().jobs.append(job)
        } else {
            DispatchQueue.global().async { Self.runTasks { self.enqueue(job) } }
        }
    }
}

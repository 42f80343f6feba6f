import Glibc
import PostgresClient
import Synchronization
import SystemThreads
import TestSupport
import Testing

@Suite("Tasks that stay on the thread that resumes them")
struct InlineExecutorTests {
    private final class Seen: Sendable { let thread = Mutex<pthread_t?>(nil) }

    @Test("A task that is started under a lock runs after it, on the same thread")
    func sameThread() {
        let seen = Seen()
        InlineExecutor.runTasks {
            seen.thread.withLock { _ in
                _ = Task(executorPreference: InlineExecutor.shared) { seen.thread.withLock { $0 = pthread_self() } }
            }
        }
        let thread = seen.thread.withLock { $0 }
        #expect(thread == pthread_self())
    }

    @Test("Tasks on the pool's own thread can send further statements, and close the pool")
    func statements() async throws {
        try await withPool(try sharedServerURL(), size: 1) { pool in
            try await Task(executorPreference: InlineExecutor.shared) {
                for _ in 0..<100 { _ = try await pool.execute(sql("select 1")).single() }
                await pool.close()
            }.value
        }
    }
}

import Glibc
import Synchronization
import SystemThreads
import TestSupport
import Testing

@Suite("Threads for tasks that block", .timeLimit(.minutes(30)))
struct ElasticExecutorTests {
    private final class Counts: Sendable {
        let begun = Atomic(0)
        let isOpen = Atomic(false)

        func block() {
            begun.add(1, ordering: .relaxed)
            while !isOpen.load(ordering: .relaxed) { usleep(1_000) }
        }
    }

    @Test("Tasks that block get a thread each, up to the limit, and the others run when one is free")
    func grows() async throws {
        let (threads, counts) = (ElasticExecutor("test", width: 1, threadsMax: 20), Counts())
        let tasks = (0..<30).map { _ in Task(executorPreference: threads) { counts.block() } }
        try await eventually("twenty tasks to run at once") { counts.begun.load(ordering: .relaxed) >= 20 }
        #expect(counts.begun.load(ordering: .relaxed) == 20)
        counts.isOpen.store(true, ordering: .relaxed)
        for task in tasks { await task.value }
        #expect(counts.begun.load(ordering: .relaxed) == 30)
    }

    @Test("No task is forgotten while threads fall asleep and wake up")
    func loses() async {
        let (threads, counts) = (ElasticExecutor("test", threadsMax: 4), Counts())
        for round in 0..<2_000 {
            await withDiscardingTaskGroup { group in
                for _ in 0...round % 5 {
                    group.addTask(executorPreference: threads) {
                        await Task.yield()
                        counts.begun.add(1, ordering: .relaxed)
                    }
                }
            }
        }
        #expect(counts.begun.load(ordering: .relaxed) == 6_000)
    }
}

import SystemThreads
import Testing

@Suite("AsyncSemaphore", .timeLimit(.minutes(30)))
struct SemaphoreTests {
    @Test("A caller with a time limit of zero gets an error and does not hang")
    func noTime() async throws {
        let semaphore = AsyncSemaphore(permits: 1, waitingMax: 100)
        try await semaphore.withPermit(within: .zero) {
            try await withThrowingDiscardingTaskGroup { group in
                for _ in 0..<8 {
                    group.addTask {
                        for _ in 0..<5_000 {
                            try await #require(throws: AsyncSemaphore.Overloaded.self) {
                                try await semaphore.withPermit(within: .zero) {}
                            }
                        }
                    }
                }
            }
            #expect(semaphore.waiting == 0)
        }
        #expect(try await semaphore.withPermit(within: .zero) { true }, "the permit is free again")
    }
}

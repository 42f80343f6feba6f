import NetworkClient
import Testing

@Suite("Semaphore", .timeLimit(.minutes(30)))
struct SemaphoreTests {
    @Test("A caller with a time limit of zero gets an error and does not hang")
    func noTime() async throws {
        let semaphore = Semaphore(permits: 1, waitingMax: 100)
        try await semaphore.withPermit {
            try await withThrowingDiscardingTaskGroup { group in
                for _ in 0..<8 {
                    group.addTask {
                        for _ in 0..<5_000 {
                            let error = await #expect(throws: NetworkError.self) {
                                try await semaphore.withPermit(within: .zero) {}
                            }
                            try #require(error?.kind == .overloaded)
                        }
                    }
                }
            }
            #expect(semaphore.waiting == 0)
        }
        #expect(try await semaphore.withPermit(within: .zero) { true }, "the permit is free again")
    }
}

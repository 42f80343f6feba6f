import LoadGenerators
import TestSupport
import Testing

@Suite("Load of process jobs", .long, .timeLimit(.minutes(30)))
struct ProcessLoadTests {
    @Test("Two hundred concurrent programs all succeed")
    func concurrent() async throws {
        let figures = try await ProcessLoad.concurrent(processes: 200, rounds: 1)
        #expect(figures.processes == 200 && figures.floor.median > 0)
    }
}

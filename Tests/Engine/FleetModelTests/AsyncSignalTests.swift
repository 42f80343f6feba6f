import FleetModel
import Testing

@Suite("AsyncSignal", .timeLimit(.minutes(30)))
struct AsyncSignalTests {
    @Test("A repeating notification ends several waits, until its intervals reach the pause")
    func repeating() async {
        let signal = AsyncSignal()
        signal.notify(repeating: true)
        for _ in 0..<3 { #expect(await signal.wait(atMost: .seconds(3_600))) }
        #expect(await !signal.wait(atMost: .milliseconds(3)))
    }

    @Test("A timeout that has already passed still ends the wait")
    func shortPauses() async {
        await withDiscardingTaskGroup { group in
            for _ in 0..<8 {
                group.addTask {
                    let signal = AsyncSignal()
                    for _ in 0..<5_000 {
                        let isNotified = await signal.wait(atMost: .zero)
                        #expect(!isNotified)
                    }
                }
            }
        }
    }

    @Test("A notification wakes a waiting task, or else the next wait; several count as one")
    func notifies() async {
        let signal = AsyncSignal()
        signal.notify()
        signal.notify()
        #expect(await signal.wait(atMost: .seconds(600)))
        #expect(await !signal.wait(atMost: .milliseconds(1)))
        async let waiting = signal.wait(atMost: .seconds(600))
        signal.notify()
        #expect(await waiting)
    }

    @Test("Cancellation ends the wait, even if the task was cancelled before")
    func cancellation() async {
        let signal = AsyncSignal()
        let early = Task {
            withUnsafeCurrentTask { $0?.cancel() }
            return await signal.wait(atMost: .seconds(600))
        }
        #expect(await !early.value)
        let late = Task { await signal.wait(atMost: .seconds(600)) }
        late.cancel()
        #expect(await !late.value)
    }
}

import GAIAFleetTesting
import Greetings
import Testing

struct GreetingsTests {
    let recorder = JobRecorder()

    @Test func greets() async throws {
        let runner = JobRunner(definitions(client: recorder.client) { _, _ in })
        let run = try await runner.run(Greet(name: "Ada"))
        #expect(try run.value.text == "Hello, Ada!")
    }

    @Test func slowDeliveryIsTriedThreeTimes() async throws {
        let jobs = definitions(client: recorder.client) { _, _ in try await Task.sleep(for: .seconds(3_600)) }
        let run = try await JobRunner(jobs, timeout: .milliseconds(10)).run(Greet(name: "Ada"))
        #expect(run.attempts.map(\.state) == [.retrying, .retrying, .discarded])
        #expect(run.failure?.code == "timeout")
    }

    @Test func unknownPersonIsNotRetried() async throws {
        let runner = JobRunner(definitions(client: recorder.client) { _, _ in throw UnknownPerson() })
        let run = try await runner.run(Greet(name: "Nobody"))
        #expect(run.attempts.map(\.failure?.code) == ["person.unknown"])
    }

    @Test func classIsGreetedOnceEvenIfItsJobRunsTwice() async throws {
        let runner = JobRunner(definitions(client: recorder.client) { _, _ in })
        for _ in 1...2 { _ = try await runner.run(GreetClass(names: ["Ada", "Alan"]), key: "7b") }
        #expect(try recorder.parameters(of: Greet.self).map(\.name) == ["Ada", "Alan"])
        #expect(recorder.jobs.map(\.job.key) == ["7b/Ada", "7b/Alan"])
    }
}

import FleetModel
import FleetTestKit
import GAIAFleetTesting
import TestSupport
import Testing

/// It writes nothing of what it reads.
private struct Forgetful: JobParameters {
    static let type: JobType = "test.forgetful.v1"
    var name = "Ada"

    func encode(to encoder: any Encoder) throws { try [String: String]().encode(to: encoder) }
}

private struct RollBack: Error {}

@Suite("A recorder answers a send as the fleet does", .timeLimit(.minutes(30)))
struct RecordedSendTests {
    private func refusal(_ body: () async throws -> Void) async throws -> String {
        do { try await body() } catch let error as FleetClientError { return error.description }
        return "no error"
    }

    @Test("It refuses what a worker or the ledger would refuse")
    func refusals() async throws {
        let recorder = JobRecorder()
        let client = recorder.client
        let large = Work(String(repeating: "x", count: 2_000_000))
        #expect(try await refusal { try await client.send(large, key: "k") }.contains("limits.payload_bytes"))
        #expect(try await refusal { try await client.send(Forgetful(), key: "k") }.contains("could not read"))
        let twins: [(parameters: Work, key: String)] = [(Work("a"), "k"), (Work("b"), "k")]
        #expect(try await refusal { try await client.send(twins) }.contains("two different jobs"))
        let nul = try await refusal { try await client.send(Work("\0"), key: "k", transaction: { _, _ in }) }
        #expect(nul.contains("NUL"))
        let expiring = JobOptions(delay: .hours(2), expiry: .after(.hours(1)))
        #expect(
            try await refusal { try await client.send(Work(), key: "k", options: expiring) }.contains("would expire"))
        #expect(recorder.jobs.isEmpty)

        try await client.send(Work(#"\u0000"#), key: "escaped", transaction: { _, _ in })
        try await JobRecorder(runner: JobRunner([], payloadBytesMax: 4 << 20)).client.send(large, key: "k")
    }

    @Test("A handler cannot enqueue or call a job that is too large or not valid", arguments: [false, true])
    func children(isCalled: Bool) async throws {
        for (child, words) in [
            (Work(String(repeating: "x", count: 200)), "at most 100"), (Work(number: -1), "negative"),
        ] {
            let parent = JobDefinition(Work.self) { (_, context) -> Void in
                if isCalled {
                    try await context.call("child", child)
                } else {
                    try await context.enqueue([Job(child, key: "child")])
                }
            }
            let run = try await JobRunner([parent], payloadBytesMax: 100).run(Work())
            #expect(run.failure?.message.contains(words) == true && run.enqueued.isEmpty, "\(words)")
        }
    }

    @Test("A repeat keeps its delay, and a handle moves the job until it has run")
    func arrivals() async throws {
        let recorder = JobRecorder(runner: JobRunner([Work.definition(Recorder())]))
        func send(_ delay: Duration?, key: String = "k") async throws -> JobHandle<Work> {
            try await recorder.client.send(Work(), key: key, options: JobOptions(delay: delay))
        }
        let (first, again) = (try await send(.hours(1)), try await send(.hours(2)))
        #expect(first.arrival == .new && again.arrival == .repeated(.scheduled))
        #expect(recorder.jobs.map(\.delay) == [.hours(1)])
        try await again.reschedule(after: .hours(2))
        #expect(recorder.jobs.map(\.delay) == [.hours(2)])
        try await first.output(within: testTimeout)
        #expect(try await send(.hours(3)).arrival == .repeated(.succeeded))
        #expect(try await refusal { try await first.reschedule(after: .hours(1)) }.contains("cannot be moved"))
        #expect(try await refusal { try await first.reschedule(after: .seconds(-1)) }.contains("from zero"))
        #expect(try await send(nil, key: "plain").arrival == .unknown)
    }

    @Test("A rollback drops the jobs of its transaction, and no others")
    func rollback() async throws {
        let recorder = JobRecorder()
        func send(_ key: String) async throws {
            try await recorder.client.send(Work(), key: key, transaction: { _, _ in })
        }
        try await recorder.withTransaction { () async throws -> Void in
            try await send("kept")
            do {
                try await recorder.withTransaction { () async throws -> Void in
                    try await send("kept")
                    try await recorder.withTransaction { try await send("dropped") }
                    try await recorder.client.send(Work(), key: "outside")
                    throw RollBack()
                }
            } catch is RollBack {}
        }
        #expect(recorder.jobs.map(\.job.key) == ["kept", "outside"])
    }
}

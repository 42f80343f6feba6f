import GAIAFleetTesting
import Testing

private struct Trip: JobParameters {
    typealias Output = String
    static let type: JobType = "test.trip.v1"
}

private struct Book: JobParameters {
    typealias Output = String
    static let type: JobType = "test.book.v1"
    var hours = 0
    var isFull = false

    static let definition = JobDefinition(Book.self) { (book, context) -> String in
        try await context.sleep("wait", for: .hours(book.hours))
        if book.isFull { throw JobFailure(.permanent, code: "full", message: "nothing is left") }
        return "booked"
    }
}

@Suite("Retries, undos, branches and deploys in the test kit", .timeLimit(.minutes(30)))
struct UndoKitTests {
    private static let declined = JobFailure(.permanent, code: "declined", message: "no")

    private static func runner(
        undoesOnFailure: Bool = false, _ handler: @escaping @Sendable (JobContext) async throws -> String
    ) -> JobRunner {
        let trip = JobDefinition(Trip.self, undoesOnFailure: undoesOnFailure) { (_, context) -> String in
            try await handler(context)
        }
        return JobRunner([trip, Book.definition])
    }

    private static func order(undoesOnFailure: Bool = false, canRefund: Bool = true) -> JobRunner {
        runner(undoesOnFailure: undoesOnFailure) { context in
            try await context.step("reserve") {
            } undo: {
            }
            let payment = try await context.step("charge", isRepeatable: false) {
                "paid"
            } undo: { payment in
                if payment != "paid" || !canRefund { throw declined }
            }
            try await context.sleep("cool-off", for: .days(1))
            return try await context.step("ship") { () -> String in
                throw JobFailure(.permanent, code: payment, message: "")
            }
        }
    }

    private static func undos(_ run: JobRun<Trip>) -> [String] {
        run.steps.map(\.name).filter { $0.hasPrefix("undo:") }
    }

    @Test("A step uses its own attempts and backoff, and then fails in the same way in each attempt")
    func retries() async throws {
        struct Bounced: Error {}
        let run = try await Self.runner { context in
            var seen = ""
            do {
                try await context.step("mail", retry: RetryPolicy(backoff: .fixed(.minutes(1)), attemptsMax: 12)) {
                    () -> Void in
                    throw Bounced()
                }
            } catch StepError.failed(_, let code, _) { seen = code }
            try await context.sleep("pause", for: .minutes(1))
            return seen
        }.run(Trip())
        #expect(try run.value == "Bounced" && run.steps[0].runs == 12 && run.skippedTime == .minutes(12))
    }

    @Test("A job undoes its steps however it is cancelled", arguments: [Crashes.never, .afterEachStep])
    func cancelled(crashes: Crashes) async throws {
        let entries: [ScriptEntry] = [
            .cancel(after: "charge"), .cancel(during: "cool-off"), .cancel(after: .hours(1)), .cancel(during: "ship"),
        ]
        for entry in entries {
            let run = try await Self.order().run(Trip(), crashes: crashes, script: [entry])
            #expect(run.state == .cancelled && Self.undos(run) == ["undo:charge", "undo:reserve"])
            #expect(run.steps.prefix(2).map(\.state) == [.undone, .undone] && run.steps.allSatisfy { $0.runs <= 1 })
        }
    }

    @Test("A job undoes its steps at its deadline, when it is given up, or at once if its type says so")
    func failed() async throws {
        let runs = [
            try await Self.order().run(Trip(), options: JobOptions(deadline: .hours(1))),
            try await Self.order().run(Trip(), script: [.giveUp]),
            try await Self.order(undoesOnFailure: true).run(Trip()),
            try await Self.order().run(Trip()),
        ]
        #expect(
            runs.map(\.failure?.code) == ["deadline", "paid", "paid", "paid"]
                && runs.allSatisfy { $0.state == .discarded })
        #expect(runs.map { Self.undos($0).count } == [2, 2, 2, 0])
    }

    @Test("A failed undo and an unknown effect need an operator, and the job goes on after the decision")
    func stuck() async throws {
        let cases: [(JobRunner, ScriptEntry, String, ScriptEntry, Int)] = [
            (Self.order(canRefund: false), .cancel(after: "charge"), "undo.failed", try .resolve("undo:charge"), 2),
            (Self.order(), .cancel(during: "reserve"), "undo.unknown", try .resolve("reserve"), 1),
            (Self.order(), .cancel(during: "charge"), "step.indeterminate", try .resolve("charge", as: "paid"), 2),
        ]
        for (runner, cancel, code, decision, undos) in cases {
            let stuck = try await runner.run(Trip(), script: [cancel])
            #expect(stuck.state == .indeterminate && stuck.failure?.code == code)
            let resolved = try await runner.run(Trip(), script: [cancel, decision])
            #expect(resolved.state == .cancelled && Self.undos(resolved).count == undos)
        }
    }

    @Test("When the flight fails, the hotel is stopped, or is undone if it is booked already", arguments: [1, 3])
    func flightAndHotel(hours: Int) async throws {
        let run = try await Self.runner(undoesOnFailure: true) { context in
            try await context.all(
                "book", { try await context.call("flight", Book(hours: 2, isFull: true)) },
                { try await context.call("hotel", Book(hours: hours), undo: .call { _ in Book() }) }
            ).0
        }.run(Trip())
        #expect(run.failure?.code == "call.failed")
        #expect(run.steps.first { $0.name == "hotel" }?.state == (hours == 1 ? .undone : .withdrawn))
    }

    @Test(
        "The first wait wins in each attempt, and a later step gets the signal of a loser", arguments: [0, 2, 4],
        [Crashes.never, .afterEachStep])
    func first(days: Int, crashes: Crashes) async throws {
        let run = try await Self.runner { context in
            let answer = try await context.first(
                "answer", { try await context.signal(JobSignal<String>("vote")) },
                {
                    try await context.sleep("patience", for: .days(3))
                    return "late " + (try await context.signal(JobSignal<String>("vote"), step: "late-vote"))
                })
            try await context.sleep("pause", for: .days(9))
            return answer
        }.run(Trip(), crashes: crashes, script: [.signal(JobSignal<String>("vote"), "yes", after: .days(days))])
        #expect(try run.value == (days < 3 ? "yes" : "late yes") && run.skippedTime == .days(days + 9))
    }

    @Test("The record of a real job shows whether a new handler fits it")
    func replay() async throws {
        let record = """
            {"id": "test/17", "type": "test.trip.v1", "payload": {}, "steps": {
              "charge": {"state": "succeeded", "kind": "step", "number": 1, "output": "paid", "undo": "on-cancel", "guarded": true},
              "approved": {"state": "waiting", "kind": "signal", "number": 2, "guarded": true}}}
            """
        @Sendable func unused() -> String {
            Issue.record("a body has run")
            return ""
        }
        let fitting = Self.runner { context in
            try await context.step("pay", formerly: "charge") {
                unused()
            } undo: { _ in
                _ = unused()
            }
            return try await context.signal(JobSignal<String>("approved"))
        }
        #expect(try await fitting.replay(record) == "approved")
        let broken: [(String, @Sendable (JobContext) async throws -> String)] = [
            ("step.skipped", { try await $0.step("pay") { unused() } }),
            ("step.undecodable", { "\(try await $0.step("charge") { 1 })" }),
            ("is a signal now", { try await $0.signal(JobSignal<String>("charge")) }),
            ("misses the undo of 'charge'", { try await $0.step("charge") { unused() } }),
        ]
        for (text, handler) in broken {
            let error = await #expect(throws: FleetClientError.self) { try await Self.runner(handler).replay(record) }
            #expect(error?.description.contains(text) == true)
        }
        await #expect(throws: FleetClientError.self) { try await fitting.replay("{}") }
    }
}

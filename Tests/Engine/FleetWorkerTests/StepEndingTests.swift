import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import TestSupport
import Testing

private struct Order: JobParameters {
    typealias Output = Bool
    static let type: JobType = "test.order.v1"
    var postcode = "wrong"
}

private struct Booking: JobParameters {
    typealias Output = String
    static let type: JobType = "test.booking.v1"
    var what: String
}

private struct Bounce: Error {}

/// What the handlers of a test have done, in order.
private struct Effects: Sendable {
    private let state = ObservedValue<[String]>([])

    var all: [String] { state.value }

    func add(_ effect: String) { state.update { $0.append(effect) } }

    /// An at-most-once step with an undo.
    func charge(_ context: JobContext, as name: String = "charge", formerly: String? = nil) async throws {
        let _: Int = try await context.step(name, isRepeatable: false, formerly: formerly) { () -> Int in
            self.add("charge")
            return 700
        } undo: { (cents: Int) in
            self.add("refund \(cents)")
        }
    }

    func step(_ name: String, _ context: JobContext) async throws {
        let _: Bool = try await context.step(name) { () -> Bool in
            self.add(name)
            return true
        }
    }
}

extension TestFleet {
    fileprivate static let order = JobIdentity(subsystem: "test", key: "k")

    fileprivate func enqueueOrder(isFair: Bool = false, deadline: Duration? = nil) async throws {
        if isFair { try await store.setMode(.fair, of: "test") }
        var job = try Job(Order(), key: "k", replyTo: mailbox.replyQueue)
        job.deadline = deadline
        try await enqueue([job])
    }

    /// Waits until `fixture.job` has a row for this condition.
    fileprivate func awaitJob(where condition: String) async throws {
        let statement = PostgresStatement(
            name: "test-job-\(condition.hashValue)", sql: "select 1 from fixture.job where \(condition)")
        try await eventually(condition) { try await !self.store.pool.execute(statement).isEmpty }
    }

    fileprivate func awaitWait() async throws { try await awaitJob(where: "key = 'k' and waits_for = 'step'") }

    fileprivate func signal(_ name: String) async throws {
        _ = try await store.signal(SignalMessage(name, to: Self.order, payload: RawJSON("true")))
    }
}

@Suite("How a job with steps ends, with Swift workers", .timeLimit(.minutes(30)))
struct StepEndingTests {
    private static let quickly = RetryPolicy(backoff: .fixed(.milliseconds(20)), attemptsMax: 3)
    private static let busy = JobFailure(.transient, code: "http.503", message: "busy")
    private static let refused = JobFailure(.permanent, code: "refused", message: "no")

    private static func order(
        undoesOnFailure: Bool = false, _ run: @escaping @Sendable (Order, JobContext) async throws -> Void
    ) -> JobDefinition {
        JobDefinition(Order.self, retry: quickly, undoesOnFailure: undoesOnFailure) {
            (order: Order, context: JobContext) async throws -> Bool in
            try await run(order, context)
            return true
        }
    }

    /// The booking `wrong` fails, and a hotel waits for a signal.
    private static let booking = JobDefinition(Booking.self) {
        (booking: Booking, context: JobContext) async throws -> String in
        if booking.what == "wrong" { throw StepEndingTests.refused }
        if booking.what == "hotel" { _ = try await context.signal(JobSignal<Bool>("free")) }
        return booking.what
    }

    // MARK: Retries

    @Test("A step has its own attempts, and no other step starts while it has some left")
    func stepRetries() async throws {
        let effects = Effects()
        let order = Self.order { _, context in
            let policy = RetryPolicy(backoff: .fixed(.milliseconds(20)), attemptsMax: 5)
            // The handler drops every error, as a `finally` with a `return` would.
            let _: Bool? = try? await context.step("upload", retry: policy) { () throws -> Bool in
                effects.add("upload")
                if effects.all.count < 5 { throw Self.busy }
                return true
            }
            try? await effects.step("release", context)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            try await fleet.enqueueOrder()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "succeeded")
            #expect(effects.all == ["upload", "upload", "upload", "upload", "upload", "release"])
            let errors = try #require(try await fleet.job("k")).errors
            #expect(errors.ranges(of: "http.503").count == 4 && errors.contains("upload"), "\(errors)")
        }
    }

    @Test("A step that has failed for good throws the same error at first and in a replay")
    func sameError() async throws {
        let effects = Effects()
        let order = Self.order { _, context in
            do {
                let _: Bool = try await context.step("mail", retry: RetryPolicy.never) { () throws -> Bool in
                    effects.add("mail")
                    throw Bounce()
                }
            } catch StepError.failed(let step, _, _) {
                effects.add("caught \(step)")
            }
            _ = try await context.signal(JobSignal<Bool>("go"))
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            try await fleet.enqueueOrder()
            try await fleet.awaitWait()
            try await fleet.signal("go")
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "succeeded")
            #expect(effects.all == ["mail", "caught mail", "caught mail"])
        }
    }

    @Test("A correction gives a step a new key only if its request was refused", arguments: [false, true])
    func correctedKey(wasRefused: Bool) async throws {
        let keys = Effects()
        let order = Self.order { order, context in
            let _: Bool = try await context.step("charge", retry: RetryPolicy.never) { step in
                keys.add(step.idempotencyKey)
                if order.postcode == "right" { return true }
                if wasRefused { throw Self.refused }
                throw Bounce()
            }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            try await fleet.enqueueOrder()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "discarded")
            _ = try await fleet.store.retry(TestFleet.order, payload: #"{"postcode":"right"}"#)
            try await fleet.awaitJob(where: "state = 'succeeded'")
            #expect(keys.all.count == 2 && keys.all.first == "test/k/charge")
            #expect(Set(keys.all).count == (wasRefused ? 2 : 1))
        }
    }

    // MARK: Undo

    @Test(
        "A job is refunded once if it is cancelled or passes its deadline, in a step or in a wait",
        arguments: ["cancel in a step", "cancel in a wait", "deadline in a step", "deadline in a wait"], [false, true])
    func windsDown(moment: String, isFair: Bool) async throws {
        let (effects, never, isInStep) = (Effects(), Gate(), Gate())
        let (isCancel, waits) = (moment.hasPrefix("cancel"), moment.hasSuffix("wait"))
        let order = Self.order { _, context in
            try await effects.charge(context)
            if waits { _ = try await context.signal(JobSignal<Bool>("approved")) }
            let _: Bool = try await context.step("pack") { () async throws -> Bool in
                isInStep.open()
                try await never.pass()
                return true
            }
            try await effects.step("ship", context)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            defer { never.open() }
            try await fleet.enqueueOrder(isFair: isFair, deadline: isCancel ? nil : Duration.seconds(8))
            if isCancel {
                if waits { try await fleet.awaitWait() } else { try await isInStep.pass() }
                _ = try await fleet.store.cancel(TestFleet.order, reason: "the customer left")
            }
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == (isCancel ? "cancelled" : "discarded"))
            #expect(reply.errorCode == (isCancel ? "cancelled" : "deadline"))
            #expect(effects.all == ["charge", "refund 700"])
            let leftover = try await fleet.leftover()
            #expect(leftover == 0)
        }
    }

    @Test("When one call fails, the other has ended before the refund")
    func childrenEndFirst() async throws {
        let effects = Effects()
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let order = Self.order(undoesOnFailure: true) { _, context in
                let _: Bool = try await context.step("charge") { () -> Bool in
                    true
                } undo: { (_: Bool) in
                    let hotel = try await fleet.job("call/test/k/hotel")
                    effects.add("refund, hotel \(hotel?.state ?? "missing")")
                }
                let _: (String, String) = try await context.all(
                    "book", { () async throws -> String in try await context.call("flight", Booking(what: "wrong")) },
                    { () async throws -> String in try await context.call("hotel", Booking(what: "hotel")) })
            }
            let worker = try await fleet.addWorker([order, Self.booking])
            try await fleet.enqueueOrder()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "discarded")
            #expect(effects.all == ["refund, hotel cancelled"])
            try await worker.stop()
            #expect(worker.counters[.discarded] >= 2, "the flight and the order are counted")
        }
    }

    @Test("A corrected retry of a job that was refunded charges again")
    func retryAfterUndo() async throws {
        let effects = Effects()
        let order = Self.order(undoesOnFailure: true) { order, context in
            try await effects.charge(context)
            let _: String = try await context.call("label", Booking(what: order.postcode))
            try await effects.step("ship", context)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order, Self.booking]) { fleet in
            try await fleet.enqueueOrder()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "discarded")
            _ = try await fleet.store.retry(TestFleet.order, payload: #"{"postcode":"right"}"#)
            try await fleet.awaitJob(where: "key = 'k' and state = 'succeeded'")
            #expect(effects.all == ["charge", "refund 700", "charge", "ship"])
        }
    }

    // MARK: Branches and locks

    @Test("A branch that waits does not end the attempt while another awaits something that is no step")
    func slowBranch() async throws {
        let (effects, slow) = (Effects(), Gate())
        let order = Self.order { _, context in
            let _: (Bool, Bool) = try await context.all(
                "approval", { () async throws -> Bool in try await context.signal(JobSignal<Bool>("approved")) },
                { () async throws -> Bool in
                    try await slow.pass()
                    try await effects.step("ask", context)
                    return true
                })
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            defer { slow.open() }
            try await fleet.enqueueOrder()
            try await fleet.awaitJob(where: "steps = 1")
            slow.open()
            try await fleet.awaitWait()
            #expect(effects.all == ["ask"])
            try await fleet.signal("approved")
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "succeeded" && effects.all == ["ask"])
        }
    }

    @Test("A sleep inside a lock fails the job, even if the handler catches the error")
    func sleepInLock() async throws {
        let effects = Effects()
        let order = Self.order { _, context in
            try? await context.withLock("stock") { _ in try await context.sleep("pause", for: .hours(1)) }
            try? await effects.step("ship", context)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [order]) { fleet in
            try await fleet.enqueueOrder()
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "discarded" && reply.errorCode == "step.invalid")
            #expect(effects.all.isEmpty)
        }
    }

    // MARK: Deploys

    @Test("A deploy that renames a charge stops the job, until the step declares its former name")
    func renamedStep() async throws {
        let effects = Effects()
        func release(_ name: String, formerly: String? = nil) -> JobDefinition {
            Self.order { _, context in
                try await effects.charge(context, as: name, formerly: formerly)
                _ = try await context.signal(JobSignal<Bool>("approved"))
            }
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let old = try await fleet.addWorker([release("charge")])
            try await fleet.enqueueOrder()
            try await fleet.awaitWait()
            try await old.stop()
            let new = try await fleet.addWorker([release("pay")])
            try await fleet.signal("approved")
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "indeterminate" && reply.errorCode == "step.skipped")
            try await new.stop()
            try await fleet.addWorker([release("pay", formerly: "charge")])
            _ = try await fleet.store.retry(TestFleet.order)
            try await fleet.awaitJob(where: "state = 'succeeded'")
            #expect(effects.all == ["charge"])
        }
    }

    @Test("A job that is cancelled after a deploy has removed its wait is refunded, and does not ship")
    func removedWait() async throws {
        let effects = Effects()
        func release(waits: Bool) -> JobDefinition {
            Self.order { _, context in
                try await effects.charge(context)
                if waits { _ = try await context.signal(JobSignal<Bool>("approved")) }
                try await effects.step("ship", context)
            }
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let old = try await fleet.addWorker([release(waits: true)])
            try await fleet.enqueueOrder()
            try await fleet.awaitWait()
            try await old.stop()
            try await fleet.addWorker([release(waits: false)])
            _ = try await fleet.store.cancel(TestFleet.order, reason: "the customer left")
            let reply = try await fleet.mailbox.reply("k")
            #expect(reply.outcome == "cancelled")
            #expect(effects.all == ["charge", "refund 700"])
        }
    }
}

import FleetModel
import FleetStore
import FleetTestKit
import Testing

/// A worker on a backlog whose time passes only when the test says so.
private struct Slots {
    let ledger: Ledger
    let owner: WorkerEpoch
    private var requests = 0

    init(_ ledger: Ledger) async throws { (self.ledger, owner) = (ledger, try await ledger.worker()) }

    func add(_ count: Int, of subject: String, type: String = "test.work.v1") async throws {
        for number in 1...count {
            try await ledger.store.seedBacklog("\(subject)-\(type)-\(number)", type: type, subject: subject)
        }
    }

    /// - Returns: the subjects of the picked jobs.
    mutating func pick(_ wanted: Int) async throws -> [String] {
        requests += 1
        let pick = Pick(subsystem: "test", types: nil, owner: owner, id: "\(requests)", wanted: wanted)
        return try await ledger.store.pick(pick).jobs.map { $0.job.subject ?? "" }
    }

    func pass(seconds: Int) async throws {
        try await ledger.pool.script(
            """
            select fixture.age('backlog taken', '\(seconds) s');
            select fixture.age('lane charged', '\(seconds) s');
            """)
    }

    /// Ends the picked jobs of a subject.
    func end(_ subject: String) async throws {
        let picked = "from gaia.backlog where state = 'taken' and subject = '\(subject)'"
        try await ledger.pool.script(
            """
            select fixture.end_jobs('succeeded', array(select key \(picked)));
            select gaia.settle('test', array_agg(key), array_agg(taken_at), true) \(picked);
            """)
    }

    /// Runs jobs in one slot. Those of each subject take this many seconds.
    ///
    /// - Returns: their subjects, in order.
    mutating func run(_ count: Int, seconds: [String: Int]) async throws -> [String] {
        var subjects: [String] = []
        for _ in 1...count {
            let subject = try #require(await pick(1).first)
            try await pass(seconds: #require(seconds[subject]))
            try await end(subject)
            subjects.append(subject)
        }
        return subjects
    }
}

@Suite("The shares of subjects", .timeLimit(.minutes(30)))
struct FairShareTests {
    private func with(_ body: @Sendable (inout Slots) async throws -> Void) async throws {
        try await Ledger.with { ledger in
            try await ledger.store.setMode(.fair, of: "test")
            var slots = try await Slots(ledger)
            try await body(&slots)
        }
    }

    @Test("Subjects get the same slot time, and not the same number of jobs")
    func time() async throws {
        try await with { slots in
            try await slots.add(10, of: "slow")
            try await slots.add(20, of: "fast")
            let order = try await slots.run(15, seconds: ["slow": 500, "fast": 100])
            #expect(order.count { $0 == "slow" } == 3, "\(order)")
        }
    }

    @Test("A weight multiplies a share, also for jobs that wait already; more types do not")
    func weights() async throws {
        try await with { slots in
            try await slots.add(15, of: "heavy")
            for type in ["test.a.v1", "test.b.v1", "test.c.v1"] { try await slots.add(4, of: "light", type: type) }
            _ = try await slots.ledger.store.setWeight(3, of: "heavy", in: "test")
            let order = try await slots.run(16, seconds: ["heavy": 300, "light": 300])
            #expect(order.count { $0 == "heavy" } == 12, "\(order)")
        }
    }

    @Test("A subject that has had no jobs starts next, but has saved no time")
    func newcomer() async throws {
        try await with { slots in
            let seconds = ["early": 300, "late": 300]
            try await slots.add(12, of: "early")
            _ = try await slots.run(6, seconds: seconds)
            try await slots.add(7, of: "late")
            let order = try await slots.run(7, seconds: seconds)
            #expect(order.first == "late" && order.count { $0 == "early" } == 3, "\(order)")
        }
    }

    @Test("Jobs count while they run, so free slots go to the other subject")
    func running() async throws {
        try await with { slots in
            for subject in ["long", "short"] { try await slots.add(8, of: subject) }
            #expect(try await slots.pick(2).sorted() == ["long", "short"])
            try await slots.end("short")
            try await slots.pass(seconds: 500)
            #expect(try await slots.pick(3) == ["short", "short", "short"])
        }
    }

    @Test("No slot stays idle for a subject that has too few jobs, or is at its limit")
    func idleSlots() async throws {
        try await with { slots in
            try await slots.ledger.store.setLimit("subject.test.capped", rate: nil, concurrency: 1)
            for (subject, count) in [("few", 1), ("capped", 3), ("many", 6)] { try await slots.add(count, of: subject) }
            #expect(try await slots.pick(7).sorted() == ["capped", "few"] + repeatElement("many", count: 5))
            #expect(try await slots.pick(7) == ["many"])
            try await slots.end("capped")
            #expect(try await slots.pick(7) == ["capped"])
        }
    }
}

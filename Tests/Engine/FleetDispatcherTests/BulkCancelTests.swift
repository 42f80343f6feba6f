import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import TestSupport
import Testing

@Suite("A bulk cancel reaches jobs that are still in the broker", .timeLimit(.minutes(30)))
struct BulkCancelTests {
    /// More than a worker prefetches. Every third job is for acme, and the others are for two more subjects.
    private static let numbers = 1...126
    private static let others = numbers.filter { !$0.isMultiple(of: 3) }.map { "k\($0)" }

    private func enqueue(_ fleet: TestFleet) async throws {
        let jobs = try Self.numbers.map { (number: Int) -> Job in
            let other = number < 60 ? "early" : "late"
            return try Job(Work(), key: "k\(number)", subject: number.isMultiple(of: 3) ? "acme" : other)
        }
        try await fleet.enqueue(jobs)
    }

    private func cancel(_ fleet: TestFleet) async throws {
        let store = fleet.store
        let id = try await store.addBulkAction(.cancel, on: JobFilter(subject: "acme"), by: "ada")
        try await eventually("the count") { try await store.bulkAction(id)?.state == .ready }
        #expect(try await store.bulkAction(id)?.jobs == 42)
        #expect(try await store.startBulkAction(id, by: "ada"))
        try await eventually("its end") { try await store.bulkAction(id)?.state == .done }
    }

    private func keys(_ recorder: Recorder, count: Int) async throws -> [String] {
        try await recorder.wait(for: "the other jobs") { $0.count >= count }.map(\.context.key)
    }

    @Test("During a pause", arguments: [Pauses.fleet, Work.type.subsystem, Work.type.name])
    func paused(scope: String) async throws {
        let recorder = Recorder()
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            #expect(try await fleet.store.pause(scope, reason: "a test"))
            try await fleet.addWorker([Work.definition(recorder)])
            try await enqueue(fleet)
            try await cancel(fleet)
            #expect(recorder.runs.isEmpty)
            #expect(try await fleet.store.resume(scope))
            #expect(Set(try await keys(recorder, count: Self.others.count)) == Set(Self.others))
        }
    }

    @Test("Without a worker. The other jobs keep their order")
    func noWorker() async throws {
        let recorder = Recorder()
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await enqueue(fleet)
            try await cancel(fleet)
            try await fleet.addWorker([Work.definition(recorder)]) { $0.slotsDefault = 1 }
            #expect(try await keys(recorder, count: Self.others.count) == Self.others)
        }
    }

    @Test("While a busy worker holds prefetched messages. The other jobs keep their order")
    func prefetched() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        let definition = Work.definition(recorder) { work, _ in
            try await gate.pass()
            return work.text
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.addWorker([definition]) { $0.slotsDefault = 1 }
            try await enqueue(fleet)
            try await recorder.awaitRun(of: "k1")
            try await cancel(fleet)
            gate.open()
            #expect(try await keys(recorder, count: Self.others.count) == Self.others)
        }
    }

    @Test("Jobs with a group that have waited for a dispatcher")
    func groups() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.stopMembers()
            try await fleet.store.setMode(.fair, of: Work.type.subsystem)
            var jobs = try (1...42).map { try Job(Work(), key: "k\($0)", subject: "acme") }
            for index in jobs.indices { jobs[index].group = JobGroup("g") }
            try await fleet.enqueue(jobs)
            try await fleet.addDispatcher()
            try await cancel(fleet)
        }
    }
}

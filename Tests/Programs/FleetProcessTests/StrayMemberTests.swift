import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import TestSupport
import Testing

private protocol Purge: JobParameters where Output == Void {}

extension Purge {
    static var type: JobType { "test.purge.v1" }
    static var definition: JobDefinition {
        JobDefinition(Self.self) { (_: Self, _: JobContext) async throws -> Void in }
    }
}

private struct FirstPurge: Purge {
    struct Scope: Codable { var table: String }
    var scope: Scope?
}

private struct DryPurge: Purge {
    struct Scope: Codable {
        var table: String
        var keeps: Bool?
    }
    var scope: Scope?
    var isDry: Bool?
}

private struct LastPurge: Purge {
    var scope: FirstPurge.Scope?
    var reason: String?
}

private struct OpenPurge: Purge {
    static let schema = JSONSchema.inferred(from: Self.self).allowingOtherMembers()
    var scope: FirstPurge.Scope?
}

@Suite("Members that a Swift handler does not know", .timeLimit(.minutes(10)))
struct StrayMemberTests {
    /// One job for each new member of ``DryPurge``.
    private func jobs(_ prefix: String) -> [Job] {
        [#"{"isDry": true}"#, #"{"scope": {"table": "a", "keeps": true}}"#].enumerated().map {
            Job(type: FirstPurge.type, key: "\(prefix)\($0)", payload: Array($1.utf8))
        }
    }

    private func expectSuccess(of prefix: String, in fleet: TestFleet) async throws {
        for job in jobs(prefix) {
            let result = try await fleet.mailbox.result(of: job.key)
            #expect(result.outcome == "succeeded" && result.attempt == 1)
        }
    }

    @Test("A member that no release knows is refused, and one of a release that was rolled back waits for it")
    func unknownAndNewer() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let old = try await fleet.addWorker([FirstPurge.definition])
            try await fleet.enqueue(jobs("unknown"))
            try await eventually("both to be refused") { old.counters[.rejected] == 2 }

            try await fleet.store.remember([DryPurge.definition])
            try await fleet.store.remember([FirstPurge.definition])
            try await fleet.enqueue(jobs("newer"))
            try await eventually("both to be parked and picked") { old.counters[.parked] >= 4 }
            try await fleet.addWorker([DryPurge.definition])
            try await expectSuccess(of: "newer", in: fleet)
            #expect(old.counters[.claimed] == 0)
        }
    }

    @Test("A member that a release has removed is ignored")
    func removed() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.remember([DryPurge.definition])
            let worker = try await fleet.addWorker([LastPurge.definition])
            try await fleet.enqueue(jobs("removed"))
            try await expectSuccess(of: "removed", in: fleet)
            #expect(worker.counters[.parked] == 0)
        }
    }

    @Test("A type can take other members, and the jobs from that time still run when it no longer does")
    func others() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            let open = try await fleet.addWorker([OpenPurge.definition])
            try await fleet.enqueue(jobs("open"))
            try await expectSuccess(of: "open", in: fleet)
            try await open.stop()
            for job in jobs("stored") {
                let payload = String(decoding: job.payload, as: UTF8.self)
                try await fleet.store.pool.script("select gaia.enqueue('test.purge.v1', '\(payload)', '\(job.key)')")
            }
            let closed = try await fleet.addWorker([FirstPurge.definition])
            try await expectSuccess(of: "stored", in: fleet)
            try await fleet.enqueue(jobs("late"))
            try await eventually("both to be refused") { closed.counters[.rejected] == 2 }
        }
    }

    @Test("A constant that a type only writes is one of its members")
    func constant() throws {
        struct Versioned: Purge {
            let version = 1
            enum CodingKeys: CodingKey { case version }
        }
        _ = try Versioned.definition.prepare(Array(#"{"version": 1}"#.utf8))
        #expect(throws: InvalidParameters.self) { try Versioned.definition.prepare(Array(#"{"isDry": true}"#.utf8)) }
    }
}

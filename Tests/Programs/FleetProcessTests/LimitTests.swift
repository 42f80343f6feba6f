import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Foundation
import Glibc
import PostgresClient
import TestSupport
import Testing

/// Worker processes that are killed while their jobs use limits.
@Suite("Limits of processes that end", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct LimitCrashTests {
    private func enqueue(_ fleet: TestFleet, _ parameters: NoopParameters, keys: [String]) async throws {
        try await fleet.enqueue(
            try keys.map { try Job(parameters, key: $0, replyTo: fleet.mailbox.replyQueue) })
    }

    @Test("When a worker with the only permit is killed, another job gets it before the lease is over")
    func permit() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.setLimit("seat", rate: nil, concurrency: 1)
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                _ = try await programs.serve("dispatcher", "dispatcher")
                let first = try await programs.serve("worker", "first", ProgramGroup.endlessLease)
                try await enqueue(fleet, NoopParameters(ms: 600_000, permit: "seat"), keys: ["a"])
                try await eventually("it to have the permit") {
                    try await fleet.store.limits().contains { $0.held == 1 }
                }
                let lost = try #require(try await fleet.job("a")).token
                _ = try await programs.serve("worker", "second")
                try first.signal(SIGKILL)
                try await eventually("the second to have it") {
                    guard let job = try await fleet.job("a"), job.token > lost, job.worker == "second" else {
                        return false
                    }
                    return try await fleet.store.limits().contains { $0.held == 1 && $0.short == 0 }
                }
            }
        }
    }

    @Test("Four workers share a rate limit, even when one of them is killed", .long)
    func rate() async throws {
        let (rate, count) = (100.0, 500)
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.store.setLimit("n", rate: rate)
            var begin = 0.0
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                _ = try await programs.serve("dispatcher", "dispatcher")
                let workers = [
                    try await programs.serve("worker", "one"), try await programs.serve("worker", "two"),
                    try await programs.serve("worker", "three"), try await programs.serve("worker", "four"),
                ]
                begin = Double(try await fleet.store.now().microsecondsSinceUnixEpoch) / 1e6
                try await enqueue(fleet, NoopParameters(limit: "n"), keys: (0..<count).map { "k\($0)" })
                try await fleet.mailbox.wait(for: "a third of them") {
                    $0.replies.count >= count / 3
                }
                try workers[0].signal(SIGKILL)
                for number in 0..<count {
                    #expect(try await fleet.mailbox.reply("k\(number)").outcome == "succeeded")
                }
            }
            // Units that the killed worker had used but not reported can be used again.
            let ends = try await fleet.place.withPool { pool in
                try await pool.execute(
                    PostgresStatement(
                        name: "ends",
                        sql: """
                            select extract(epoch from finished_at)::float8 from gaia.job where key like 'k%'
                            order by finished_at
                            """)
                ).map { try $0.get(0, as: Double.self) }
            }
            #expect(ends.count == count)
            // Counted from the start, because a slow machine can end many jobs together that had started at the right rate.
            let ahead = ends.enumerated().map { Double($0 + 1) - ($1 - begin) * rate }.max() ?? 0
            #expect(ahead <= rate * 0.35, "\(ahead) jobs ahead of the rate")
        }
    }
}

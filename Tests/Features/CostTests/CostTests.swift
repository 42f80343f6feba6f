import FeatureTestKit
import FleetTestKit
import Testing

/// Times are too noisy to show that a job has become more expensive, but counts are not. Each test takes one job along each
/// ``JobPath``, with the calls that workers, `gaia web` and the leader make for it.
@Suite("What one job costs the database", .wholeProduct, .timeLimit(.minutes(30)))
struct CostTests {
    /// What PostgreSQL knows about the tables when it makes the plans.
    enum Statistics: CaseIterable {
        /// The plans are made for nearly empty tables, and stay.
        case none
        /// Autovacuum has not yet noticed the growth. A plan from before the growth can be bad, and `replansAfter` replaces it.
        case ofSmallTables
        case current
    }

    /// How many of something are added. A path that reads a tenth of them fails.
    private static let crowdSize = 400

    @Test("A job takes a fixed number of round trips and statements")
    func statements() async throws {
        try await CountedFleet.with { fleet in
            for (path, cost) in try await fleet.costs() {
                #expect(cost.roundTrips == path.budget.roundTrips, "\(path)")
                #expect(cost.statements == path.budget.statements, "\(path)")
            }
        }
    }

    @Test("A pull worker reports successes and takes new jobs in three round trips", arguments: [1, 10])
    func exchange(jobs: Int) async throws {
        try await CountedFleet.with { fleet in
            let cost = try await fleet.costOfExchange(jobs: jobs)
            #expect(cost.roundTrips == 3)
        }
    }

    @Test("A job costs no more in a large fleet than in a small one", arguments: Statistics.allCases)
    func growth(_ statistics: Statistics) async throws {
        try await CountedFleet.with { fleet in
            // `gaia.sessions_with` counts up to 20 sessions, and a match reads 16 workers. So the small fleet has that many.
            for crowd in Crowd.allCases {
                try await fleet.add([.waitingSessions, .waitingPullWorkers].contains(crowd) ? 20 : 2, crowd)
            }
            if statistics != .none { try await fleet.analyze() }
            var small = try await fleet.costs()
            for crowd in Crowd.allCases {
                try await fleet.add(Self.crowdSize, crowd)
                if statistics == .ofSmallTables { try await fleet.replan() }
                if statistics == .current { try await fleet.analyze() }
                let large = try await fleet.costs()
                for ((path, before), (_, after)) in zip(small, large) where !Self.mayGrow(path, with: crowd) {
                    Self.expectNoGrowth(from: before, to: after, "\(path) with \(Self.crowdSize) more \(crowd)")
                }
                small = large
            }
        }
    }

    /// In the mode fair, all lanes of a subject share its used slot time, and it has a lane for each type that it has used lately.
    /// So a pick writes them all. The job in a group has no subject, like the jobs of the crowd.
    private static func mayGrow(_ path: JobPath, with crowd: Crowd) -> Bool { path == .jobInGroup && crowd == .types }

    private static func expectNoGrowth(from small: Cost, to large: Cost, _ what: String) {
        #expect(large.roundTrips == small.roundTrips, "\(what)")
        #expect(large.statements == small.statements, "\(what)")
        for (table, rows) in large.rows {
            #expect(rows - small.rows[table, default: 0] < crowdSize / 10, "\(what): rows of \(table)")
        }
        // Blocks may grow a little: an index gets another level when it grows, and each lookup reads one block on each level.
        #expect(large.blocks <= 2 * small.blocks, "\(what)")
    }
}

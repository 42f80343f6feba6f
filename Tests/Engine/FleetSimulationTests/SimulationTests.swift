import FleetModel
import Glibc
import TestSupport
import Testing

@Suite("Simulation of a failing fleet", .timeLimit(.minutes(30)))
struct SimulationTests {
    /// The number of worlds to simulate.
    static let worlds =
        getenv("GAIA_SIMULATION_WORLDS").flatMap { UInt64(String(cString: $0)) } ?? (isLongRun ? 2_000 : 500)
    /// A planted bug must be found within this many worlds.
    static let worldsForMutant: UInt64 = 30_000

    @Test("No rule is broken in any world")
    func worlds() async {
        let failed = await Self.failures(in: 0..<Self.worlds)
        for seed in failed.prefix(3) { Issue.record("\(Self.report(seed))") }
        #expect(failed.isEmpty, "of \(Self.worlds) seeds \(failed.count) break a rule: \(failed.prefix(20))")
    }

    /// `GAIA_SIMULATION_SEED=n` simulates only that world and prints it.
    @Test("The world of GAIA_SIMULATION_SEED", .enabled(if: getenv("GAIA_SIMULATION_SEED") != nil))
    func oneWorld() throws {
        let variable = try #require(getenv("GAIA_SIMULATION_SEED"))
        let seed = try #require(UInt64(String(cString: variable)), "GAIA_SIMULATION_SEED must be a whole number")
        let plan = Plan(seed: seed)
        let outcome = World(plan).run()
        print("\(plan)\n\(outcome.history.timeline(of: nil))")
        if outcome.violation != nil { Issue.record("\(Self.report(seed))") }
    }

    @Test("The simulation finds a planted bug", .long, arguments: Mutant.allCases)
    func plantedBug(_ mutant: Mutant) throws {
        // Ordinary plans too seldom set the clock back at the one moment that this bug needs.
        func plan(_ seed: UInt64) -> Plan {
            mutant == .clockTakesJobs ? Plan(seed: seed).withUnsteadyClock() : Plan(seed: seed)
        }
        // These need thousands of worlds, so the search begins at the seed that found them last.
        let seeds: [Mutant: UInt64] = [
            .lateRequestEndsEpoch: 4_839, .deposedLeaderGoesOn: 6_307, .recheckForgottenAtEnd: 17_494,
        ]
        let first = seeds[mutant] ?? 0
        let found = (first..<first + Self.worldsForMutant).lazy.compactMap { seed in
            World(plan(seed), mutants: [mutant]).run().violation.map { (seed, $0) }
        }.first
        let (seed, violation) = try #require(found, "\(mutant) is not found within \(Self.worldsForMutant) seeds")
        print("\(mutant): seed \(seed), \(violation)")
        let healthy = World(plan(seed)).run().violation
        #expect(healthy == nil, "seed \(seed) breaks a rule without \(mutant)")
    }

    /// Otherwise a rule might hold only because nothing ever tested it.
    @Test("Every kind of event occurs", .long)
    func occasions() {
        var facts: Set<History.Fact> = []
        var answers: Set<Int64> = []
        for seed in UInt64(0)..<500 {
            for line in World(Plan(seed: seed)).run().history.lines {
                facts.insert(line.fact)
                if line.fact == .answered { answers.insert(line.number) }
            }
        }
        #expect(History.Fact.allCases.filter { !facts.contains($0) } == [])
        #expect(answers == [1, 2, 3, 4, 5, 6], "every answer to a claim except 'claimed'")
    }

    @Test("The same seed gives the same history, and other seeds give others")
    func oneHistory() {
        let seeds: Range<UInt64> = 0..<(isLongRun ? 200 : 20)
        var hashes: Set<UInt64> = []
        for seed in seeds {
            let history = World(Plan(seed: seed)).run().history
            #expect(World(Plan(seed: seed)).run().history.hash == history.hash, "seed \(seed)")
            hashes.insert(history.hash)
        }
        #expect(hashes.count == seeds.count)
    }

    @Test("A failing plan is shrunk while it still breaks the same rule", .long)
    func shrinks() throws {
        let mutants: Set<Mutant> = [.ackBeforeCommit]
        let plans = (UInt64(0)..<1_000).lazy.map { Plan(seed: $0) }.filter {
            World($0, mutants: mutants).run().violation?.invariant == .finishes && $0.faults.count > 3
        }
        // If calls are lost at random, a smaller plan loses other calls. So not every plan can be shrunk far.
        let pairs = plans.prefix(5).map { ($0, Shrinking.shrink($0, breaking: .finishes, mutants: mutants)) }
        func size(_ plan: Plan) -> Int { plan.jobs.count { !$0.isLeftOut } }
        let (plan, small) = try #require(pairs.min { size($0.1) < size($1.1) })
        #expect(World(small, mutants: mutants).run().violation?.invariant == .finishes)
        #expect(World(small).run().violation == nil)
        #expect(Self.report(plan.seed, mutants: mutants).contains("GAIA_SIMULATION_SEED=\(plan.seed)"))
        #expect(small.faults.count < plan.faults.count, "\(small)")
        #expect(size(small) <= 2, "\(small)")
    }

    // MARK: Running many

    /// The seeds that break a rule, in order. Two tasks simulate half of the worlds each.
    private static func failures(in seeds: Range<UInt64>) async -> [UInt64] {
        await withTaskGroup(of: [UInt64].self) { group in
            for part in UInt64(0)..<2 {
                group.addTask {
                    seeds.filter { $0 % 2 == part && World(Plan(seed: $0)).run().violation != nil }
                }
            }
            return await group.reduce(into: []) { $0 += $1 }.sorted()
        }
    }

    /// A failure report: the broken rule, the smallest plan that breaks it, and the history of the job.
    static func report(_ seed: UInt64, mutants: Set<Mutant> = []) -> String {
        let plan = Plan(seed: seed)
        guard let violation = World(plan, mutants: mutants).run().violation else {
            return "seed \(seed) breaks no rule"
        }
        let small = Shrinking.shrink(plan, breaking: violation.invariant, mutants: mutants)
        let outcome = World(small, mutants: mutants).run()
        return """
            seed \(seed), \(violation)
            replay it with GAIA_SIMULATION_SEED=\(seed); the shrunk plan: \(outcome.violation.map { "\($0)" } ?? "")
            \(small)
            \(outcome.history.timeline(of: outcome.violation?.key))
            """
    }
}

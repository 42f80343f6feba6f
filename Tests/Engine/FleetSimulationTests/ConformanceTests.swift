import FleetModel
import FleetStore
import TestSupport
import Testing

/// The simulation is only useful if its model of the ledger is correct. So these tests execute random statements on the model and
/// on the database. Both must give the same answers and end with the same rows.
@Suite("Conformance of the ledger model", .timeLimit(.minutes(30)))
struct ConformanceTests {
    static let sequences: UInt64 = isLongRun ? 60 : 10
    static let steps = 80
    /// A bug in the model must be noticed within this many sequences.
    static let sequencesForMutant: UInt64 = 20_000

    @Test("The model behaves like the database", arguments: [false, true])
    func agrees(hasOrder: Bool) async throws {
        try await RealLedger.with { real in
            for seed in 0..<Self.sequences {
                if let difference = try await Self.difference(seed, real, Mutant.ofTheDatabase, hasOrder: hasOrder) {
                    Issue.record("\(difference)")
                    return
                }
            }
        }
    }

    /// Otherwise the test above would not prove anything about the rule that the mutant breaks.
    @Test("A planted bug in the model is noticed", .long)
    func tells() async throws {
        try await RealLedger.with { real in
            for mutant in Mutant.allCases where mutant.isOfTheLedger {
                let mutants = Mutant.ofTheDatabase.symmetricDifference([mutant])
                var isTold = false
                for seed in 0..<Self.sequencesForMutant where !isTold && Self.matters(mutant, in: seed) {
                    isTold = try await Self.difference(seed, real, mutants, hasOrder: mutant.needsOrder) != nil
                }
                #expect(isTold, "\(mutant) makes no difference in \(Self.sequencesForMutant) sequences")
            }
        }
    }

    /// Whether a mutant changes what the model does in a sequence. That is much faster to find out without the database.
    private static func matters(_ mutant: Mutant, in seed: UInt64) -> Bool {
        var random = SplitMix64(seed: seed).split("conformance")
        var model = LedgerModel(keys: LedgerStep.keys, mutants: Mutant.ofTheDatabase.symmetricDifference([mutant]))
        var sound = LedgerModel(keys: LedgerStep.keys, mutants: Mutant.ofTheDatabase)
        var (seen, seenBySound) = ([ModelDue](), [ModelDue]())
        return (0..<steps).contains { _ in
            let step = mutant.needsOrder ? LedgerStep.nextWithOrder(model, &random) : LedgerStep.next(model, &random)
            return model.perform(step, seen: &seen) != sound.perform(step, seen: &seenBySound)
                || model.rows != sound.rows
        }
    }

    /// - Parameter hasOrder: whether the steps include the backlog and workflows.
    /// - Returns: the first difference and the steps before it; nil if there is none.
    private static func difference(_ seed: UInt64, _ real: RealLedger, _ mutants: Set<Mutant>, hasOrder: Bool)
        async throws -> String?
    {
        try await real.clear()
        var random = SplitMix64(seed: seed).split("conformance")
        var model = LedgerModel(keys: LedgerStep.keys, mutants: mutants)
        var seenByModel: [ModelDue] = []
        var seenByReal: [DueDelivery] = []
        var history: [String] = []
        let begin = ContinuousClock.now
        for _ in 0..<steps {
            let step = hasOrder ? LedgerStep.nextWithOrder(model, &random) : LedgerStep.next(model, &random)
            let said = model.perform(step, seen: &seenByModel)
            let answered = try await real.perform(step, seen: &seenByReal)
            history.append("\(step): \(answered)")
            let (rows, others) = (model.rows, try await real.rows())
            if said == answered, rows == others { continue }
            // The database's clock runs, and the model's does not. If this process stalled, the times cannot be compared.
            if ContinuousClock.now - begin
                >= .milliseconds(hasOrder ? model.sweepPatience * 9 / 10 : LedgerModel.unit / 2)
            {
                return try await difference(seed, real, mutants, hasOrder: hasOrder)
            }
            return """
                seed \(seed), step \(history.count): the model says '\(said)' and the database '\(answered)'
                only in the model: \(Set(rows).subtracting(others).sorted())
                only in the database: \(Set(others).subtracting(rows).sorted())
                \(history.suffix(25).joined(separator: "\n"))
                """
        }
        return nil
    }
}

import FleetModel

/// The guarantees for steps, signals and clean-up jobs.
extension Checker {
    /// The pipelines that must end as planned. One with a job that was taken for poison cannot.
    private var intact: [Pipeline] { evidence.pipelines.filter { !$0.keys.contains(where: isTakenForPoison) } }

    private func accepted(_ key: String) -> [Effect] { effects[key, default: []].filter(\.isAccepted) }

    func pipelinesEndAsPlanned() -> [Finding] {
        let wrong = intact.flatMap { pipeline in
            Pipeline.Role.allCases.filter { role in
                role != .tidy && !pipeline.expectedStates(role).contains(evidence.ledger[pipeline.key(role)]?.state)
            }.map(pipeline.key)
        }
        let notUndone = intact.map { $0.key(.order) }.filter { key in
            let steps = accepted(key).compactMap(\.stepName)
            return evidence.ledger[key]?.state == "cancelled" && losses.changes(of: key).isEmpty
                && steps.contains(Pipeline.reserve) && !steps.contains(StepUndo.prefix + Pipeline.reserve)
        }
        return finding(Set(wrong).subtracting(openPipelineJobs)) { "\($0) jobs of runs ended in the wrong state" }
            + finding(notUndone) { "\($0) jobs were cancelled, and did not undo their step" }
    }

    var openPipelineJobs: [String] { evidence.pipelines.flatMap { $0.openJobs { evidence.ledger[$0]?.state } } }

    /// A record that was lost with its commit is not in the evidence, so it forbids nothing.
    func recordedSteps() -> [Finding] {
        let repeated = evidence.steps.filter { record in
            record.state == "succeeded"
                && effects[record.key, default: []].contains {
                    $0.stepName == record.name && $0.token > record.token && !losses.hasClaim(of: $0)
                }
        }
        return finding(Set(repeated.map(\.key))) { "\($0) jobs ran a step again after it was recorded" }
    }

    func unrepeatableSteps() -> [Finding] {
        let intents = Dictionary(grouping: evidence.steps.filter { $0.state == "started" }, by: \.key)
        let lastLoss = evidence.injections.filter { !$0.outcome.lostChanges.isEmpty }.map(\.ended).max()
        var (repeated, unannounced): ([String], [String]) = ([], [])
        for key in evidence.pipelines.map({ $0.key(.order) }) {
            let charges = accepted(key).filter { $0.stepName == Pipeline.charge }
            let known = charges.filter { effect in intents[key, default: []].contains { $0.token == effect.token } }
            // Without its intent, the ledger cannot know that the step has run.
            let lost = charges.filter { effect in
                !known.contains { $0.token == effect.token }
                    && lastLoss.map { effect.at < $0 + ChaosOptions.lease } ?? false
            }
            if charges.count - lost.count > 1 { repeated.append(key) }
            if charges.count - lost.count > known.count { unannounced.append(key) }
        }
        return finding(repeated) { "\($0) jobs repeated a step that must not be repeated" }
            + finding(unannounced) { "\($0) jobs ran such a step without a record of its intent" }
    }

    /// Each wait returns its own signal, so a repeat that was not recognised shows too.
    func signalsArrive() -> [Finding] {
        let receipts = Set(Pipeline.signals.enumerated().map { Pipeline.receipt($0.offset, $0.element) })
        let wrong = intact.filter { pipeline in
            let seen = Set(accepted(pipeline.key(.order)).compactMap(\.stepName).filter(Pipeline.isReceipt))
            return pipeline.ending == .isCancelled ? !seen.isSubset(of: receipts) : seen != receipts
        }
        return finding(wrong.map { $0.key(.order) }) { "\($0) jobs missed a signal, or got one twice or out of order" }
    }

    /// That a clean-up does not run twice follows from the checks of ends and of recorded steps.
    func cleanUps() -> [Finding] {
        var (missing, early): ([String], [String]) = ([], [])
        let history = Dictionary(grouping: evidence.transitions.enumerated(), by: \.element.key)
        for pipeline in intact {
            let tidy = pipeline.key(.tidy)
            // Its message can outlive its row. It then runs at once, as an ordinary job.
            if losses.changes(of: tidy).contains(where: { $0.oldState == nil }) { continue }
            if evidence.ledger[tidy]?.state != "succeeded" || !accepted(tidy).contains(where: { $0.stepName == "end" })
            {
                missing.append(tidy)
            }
            guard pipeline.keys.allSatisfy({ losses.changes(of: $0).isEmpty }),
                let start = history[tidy]?.first(where: \.element.isClaim)?.offset
            else { continue }
            // A clean-up does not wait for a job that needs an operator, nor for the job that is blocked behind it.
            let neededOperator = history[pipeline.key(.order), default: []].contains {
                $0.offset < start && $0.element.newState == "indeterminate"
            }
            let earlier: [Pipeline.Role] = neededOperator ? [.side] : [.order, .side, .report]
            let isEarly = earlier.flatMap { history[pipeline.key($0), default: []] }.contains {
                $0.offset > start && [$0.element.oldState, $0.element.newState].contains("running")
            }
            if isEarly { early.append(tidy) }
        }
        return finding(missing) { "\($0) clean-up jobs did not run to their end" }
            + finding(early) { "\($0) clean-up jobs started before the other jobs of their run had ended" }
    }
}

import Testing

@testable import FleetChaos

@Suite("What a fault that loses data excuses")
struct LossTests {
    private typealias SampleRun = CheckerTests.SampleRun

    /// The time of the failover. All sample jobs are confirmed before it.
    private static let failover = 1_000

    private func broken(_ run: SampleRun) -> Set<String> { Set(run.violations.map(\.invariant)) }

    /// A failover loses all changes of a job.
    private func loseChanges(of key: String, in run: inout SampleRun) {
        let lost = run.transitions.filter { $0.key == key }
        run.transitions.removeAll { $0.key == key }
        run.ledger[key] = nil
        run.inject(.databaseFailover, at: Self.failover) {
            ($0.lostChanges, $0.lostSince, $0.alarmSince) = (lost, 1, 0)
        }
    }

    /// A job runs after the failover.
    private func rerun(
        _ item: Workload.Item, in run: inout SampleRun, token: Int64, to state: String = "succeeded",
        nonce: String = "first", lockToken: Int64? = nil
    ) {
        let at = Self.failover + 1
        run.move(item.key, nil, "running", token: token, at: Double(at))
        run.move(item.key, "running", state, token: token, at: Double(at))
        for step: EffectReport.Step in item.kind == .lock ? [.begin, .end] : [.effect] {
            run.addEffect(
                item, step, token: token, nonce: nonce, lockToken: lockToken, isAccepted: lockToken != 0, at: at)
        }
        run.ledger[item.key] = Observer.LedgerRow(state: state, token: token, attempt: 1, crashes: 0, errors: "[]")
        run.results[item.key, default: [:]]["chaos/\(item.key)/\(state)"] = 1
    }

    @Test("A job whose row was lost can be missing, but no other job")
    func lostRow() {
        var run = SampleRun()
        loseChanges(of: run.item(.effect).key, in: &run)
        #expect(broken(run).isEmpty)
        run.forget(run.item(.once).key)
        #expect(broken(run) == ["no confirmed job is lost"])
    }

    @Test("A lost job that was confirmed again after the fault must be in the ledger")
    func confirmedAgain() {
        var run = SampleRun()
        let item = run.item(.effect)
        loseChanges(of: item.key, in: &run)
        run.journal.append(
            JournalEntry(
                at: .seconds(Self.failover + 1), key: item.key, nonce: "first", route: item.route,
                outcome: .ok, why: ""))
        #expect(broken(run) == ["no confirmed job is lost"])
    }

    @Test("A job that lost its end and is still in the ledger must end again")
    func lostEnd() {
        var run = SampleRun()
        let key = run.item(.effect).key
        let end = run.transitions.filter { $0.key == key && $0.isEnd }
        run.transitions.removeAll { $0.key == key && $0.isEnd }
        run.set(.effect, state: "running")
        run.inject(.databaseRestore, at: Self.failover) { $0.lostChanges = end }
        #expect(broken(run) == ["every job in the ledger ends"])
    }

    @Test("A lost disk of the broker excuses a missing job from a message, but not one from SQL")
    func lostDisk() {
        var run = SampleRun()
        run.inject(.brokerDiskLost, at: Self.failover) { $0.lostMessages = .all }
        run.forget(run.item(.pulled, route: .broker).key)
        #expect(broken(run).isEmpty)
        run.forget(run.item(.cancelled, route: .sqlLater).key)
        #expect(broken(run) == ["no confirmed job is lost"])
    }

    @Test("Only the results that were on their way can be lost with the broker's disk")
    func lostResults() {
        var run = SampleRun()
        let key = run.item(.effect).key
        run.inject(.brokerDiskLost, at: Self.failover) { $0.lostResults = [key] }
        run.results[key] = nil
        #expect(broken(run).isEmpty)
        run.results[run.item(.once).key] = nil
        #expect(broken(run) == ["each finished job has a result with one id"])
    }

    @Test(
        "A job whose claim was lost can run again with another payload and another end, even if it must not be repeated"
    )
    func lostClaim() {
        var run = SampleRun()
        let item = run.item(.once)
        loseChanges(of: item.key, in: &run)
        rerun(item, in: &run, token: 1 << 32, to: "indeterminate", nonce: "other")
        #expect(broken(run).isEmpty)
    }

    @Test("A job that must not be repeated cannot run again if only its end was lost")
    func keptClaim() {
        var run = SampleRun()
        let item = run.item(.once)
        let end = run.transitions.filter { $0.key == item.key && $0.isEnd }
        run.transitions.removeAll { $0.key == item.key && $0.isEnd }
        run.inject(.databaseFailover, at: Self.failover) { $0.lostChanges = end }
        rerun(item, in: &run, token: 1 << 32)
        #expect(broken(run) == ["unrepeatable jobs run at most once"])
    }

    @Test(
        "A job's message can outlive the ends of its upstream jobs, but the leader must not release a job for lost ends"
    )
    func lostUpstream() {
        func broken(isReleasedAgain: Bool) -> Set<String> {
            var run = SampleRun()
            let item = run.downstream("succeeded")
            for link in item.after { loseChanges(of: run.workload[link.index].key, in: &run) }
            loseChanges(of: item.key, in: &run)
            if isReleasedAgain { run.move(item.key, "scheduled", "queued", token: 0, at: Double(Self.failover)) }
            rerun(item, in: &run, token: 1 << 32)
            return self.broken(run)
        }
        #expect(!broken(isReleasedAgain: false).contains("jobs start after their upstream jobs"))
        #expect(broken(isReleasedAgain: true).contains("jobs start after their upstream jobs"))
    }

    @Test("The token of a lost claim must not be issued again")
    func repeatedToken() {
        var run = SampleRun()
        let item = run.item(.effect)
        loseChanges(of: item.key, in: &run)
        run.effects.removeAll { $0.key == item.key }
        rerun(item, in: &run, token: 1)
        #expect(broken(run) == ["tokens rise"])
    }

    @Test("The tokens of a lock must not fall after a failover, even if the target rejects them")
    func fallingLockToken() {
        func broken(lockToken: Int64) -> Set<String> {
            var run = SampleRun()
            let item = run.item(.lock)
            loseChanges(of: item.key, in: &run)
            rerun(item, in: &run, token: 1 << 32, lockToken: lockToken)
            return self.broken(run)
        }
        #expect(broken(lockToken: 1 << 32).isEmpty)
        #expect(broken(lockToken: 0).contains("a lock has one owner"))
    }

    @Test("A job can run on after another worker's claim until its lease ends")
    func overlap() {
        func broken(effectAt: Int) -> Set<String> {
            var run = SampleRun()
            let item = run.item(.effect)
            run.forget(item.key)
            run.move(item.key, nil, "running", token: 1)
            run.transitions[run.transitions.count - 1].leaseEnd = 1_010
            run.addEffect(item, .effect, token: 1, at: effectAt)
            rerun(item, in: &run, token: 2)
            return self.broken(run)
        }
        #expect(broken(effectAt: 1_009).isEmpty)
        #expect(broken(effectAt: 1_012) == ["no job runs past its worker's lease"])
    }
}

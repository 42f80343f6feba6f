import PostgresClient
import Testing

@Suite("Expected results")
struct ExpectedResultsTests {
    private func feed(_ expected: inout ExpectedResults, _ arrivals: [ExpectedResults.Arrival]) -> [ExpectedResults
        .Action]
    {
        arrivals.map { expected.accept($0) }
    }

    @Test("A successful unit has one result per statement and ends at its sync")
    func success() {
        var expected = ExpectedResults()
        expected.push([.prepare(statement: "a"), .execute(statement: "a"), .execute(statement: nil)])
        #expect(
            feed(&expected, [.success, .end, .success, .end, .success, .end, .sync]) == [
                .prepared(statement: "a"), .proceed, .keep(statement: "a"), .proceed, .keep(statement: nil), .proceed,
                .unitEnded,
            ])
        #expect(expected.state == .idle)
        #expect(!expected.isWaiting)
    }

    @Test("A failure skips the rest of its own unit and does not affect the next one")
    func failureStaysInItsUnit() {
        var expected = ExpectedResults()
        expected.push([.execute(statement: "bad"), .execute(statement: "skipped")])
        expected.push([.execute(statement: "good")])
        #expect(
            feed(&expected, [.failure, .end, .aborted, .end, .sync, .success, .end, .sync]) == [
                .failed(.execute(statement: "bad")), .proceed, .skipped(.execute(statement: "skipped")), .proceed,
                .unitEnded,
                .keep(statement: "good"), .proceed, .unitEnded,
            ])
        #expect(expected.state == .idle)
    }

    @Test("A failed commit fails the unit, which still ends at its sync")
    func failureAtSync() {
        var expected = ExpectedResults()
        expected.push([.execute(statement: "a")])
        #expect(!expected.isAtSync)
        _ = feed(&expected, [.success, .end])
        #expect(expected.isAtSync)
        #expect(feed(&expected, [.failure, .end, .sync]) == [.failed(.sync), .proceed, .unitEnded])
    }

    @Test("A failed preparation is reported with its statement, which is then prepared again")
    func failedPreparation() {
        var expected = ExpectedResults()
        expected.push([.prepare(statement: "a"), .execute(statement: "a")])
        #expect(
            feed(&expected, [.failure, .end, .aborted, .end, .sync]) == [
                .failed(.prepare(statement: "a")), .proceed, .skipped(.execute(statement: "a")), .proceed, .unitEnded,
            ])
    }

    @Test("An empty unit consists only of its sync")
    func emptyUnit() {
        var expected = ExpectedResults()
        expected.push([])
        #expect(expected.accept(.sync) == .unitEnded)
        #expect(expected.state == .idle)
    }

    @Test(
        "A result in the wrong order makes the connection unusable",
        arguments: [ExpectedResults.Arrival.sync, .end])
    func violation(arrival: ExpectedResults.Arrival) {
        var expected = ExpectedResults()
        expected.push([.execute(statement: "a")])
        guard case .violation = expected.accept(arrival) else {
            Issue.record("\(arrival) was accepted")
            return
        }
        #expect(expected.state == .broken)
        #expect(!expected.isWaiting)
        #expect(expected.accept(.sync) == .proceed)
    }

    @Test("COPY makes the connection unusable and is reported separately")
    func copy() {
        var expected = ExpectedResults()
        expected.push([.execute(statement: "a")])
        #expect(expected.accept(.copy) == .copyStarted)
        #expect(expected.isBroken)
    }

    @Test("A missing sync is a violation and does not cause endless waiting")
    func silenceAtSync() {
        var expected = ExpectedResults()
        expected.push([])
        guard case .violation = expected.accept(.end) else {
            Issue.record("accepted")
            return
        }
    }

    @Test("A result instead of a sync is a violation")
    func resultInsteadOfSync() {
        var expected = ExpectedResults()
        expected.push([])
        guard case .violation = expected.accept(.success) else {
            Issue.record("accepted")
            return
        }
    }
}

import GAIAFleetTesting
import Orders
import Testing

actor TestBank: Bank {
    var requests: [String] = []

    func charge(cents: Int, key: String) -> String {
        requests.append("charge \(cents)")
        return "payment-1"
    }

    func refund(payment: String, key: String) { requests.append("refund \(payment)") }
    func payOut(to account: String, key: String) { requests.append("pay out to \(account)") }
}

struct OrdersTests {
    let bank = TestBank()
    let tea = Order(item: "tea", cents: 250)
    var runner: JobRunner { JobRunner(Shop(bank: bank).definitions) }

    @Test func approvedOrderIsChargedOnceDespiteCrashes() async throws {
        let run = try await runner.run(
            tea, key: "order-1", crashes: .afterEachStep,
            script: [.signal(Order.approved, Approval(by: "ada"), after: .hours(2))])
        #expect(try run.value.parcel == "parcel-of-order-1")
        #expect(await bank.requests == ["charge 250"])
    }

    @Test func cancelledOrderIsRefunded() async throws {
        let run = try await runner.run(tea, script: [.cancel(during: "approved")])
        #expect(run.state == .cancelled)
        #expect(await bank.requests == ["charge 250", "refund payment-1"])
    }

    @Test func orderThatNobodyApprovesIsRefunded() async throws {
        let run = try await runner.run(tea)
        #expect(run.state == .discarded)
        #expect(run.skippedTime >= .days(3))
        #expect(await bank.requests == ["charge 250", "refund payment-1"])
    }

    @Test func payoutIsScheduled() async throws {
        let schedules = try await JobRecorder(runner: runner).client.schedules()
        #expect(schedules.map(\.name) == ["payout"])
    }
}

import GAIAFleetJobs

/// A request with a key that the bank has seen before has no second effect.
public protocol Bank: Sendable {
    /// Returns the id of the payment.
    func charge(cents: Int, key: String) async throws -> String
    func refund(payment: String, key: String) async throws
    func payOut(to account: String, key: String) async throws
}

public struct Shop: Sendable {
    let bank: any Bank

    public init(bank: any Bank) { self.bank = bank }

    public var definitions: [JobDefinition] {
        let nightly = JobSchedule("payout", cron: "0 3 * * *", Payout(account: "main"), zone: "Europe/Berlin")
        return [
            JobDefinition(Order.self, undoesOnFailure: true, run: place),
            JobDefinition(Payout.self, schedules: [nightly], run: payOut),
        ]
    }

    func place(_ order: Order, context: JobContext) async throws -> Order.Output {
        try await context.step("charge") { step in
            try await bank.charge(cents: order.cents, key: step.idempotencyKey)
        } undo: { payment, step in
            try await bank.refund(payment: payment, key: step.idempotencyKey)
        }
        let approval = try await context.signal(Order.approved, within: .days(3))
        let parcel = try await context.step("ship") {
            context.logger.info("shipping \(order.item)", metadata: ["approver": "\(approval.by)"])
            return "parcel-of-\(context.key)"
        }
        return Order.Output(parcel: parcel)
    }

    func payOut(_ payout: Payout, context: JobContext) async throws {
        try await bank.payOut(to: payout.account, key: context.idempotencyKey)
    }
}

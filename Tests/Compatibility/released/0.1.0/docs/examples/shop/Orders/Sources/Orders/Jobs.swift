import GAIAFleetJobs

public struct Order: JobParameters {
    public static let type: JobType = "shop.order.v1"
    public static let approved = JobSignal<Approval>("approved")

    public struct Output: Codable, Sendable {
        public var parcel: String
    }

    public var item: String
    public var cents: Int

    public init(item: String, cents: Int) {
        self.item = item
        self.cents = cents
    }
}

public struct Approval: Codable, Sendable {
    public var by: String

    public init(by: String) { self.by = by }
}

public struct Payout: JobParameters {
    public static let type: JobType = "shop.payout.v1"

    public var account: String
}

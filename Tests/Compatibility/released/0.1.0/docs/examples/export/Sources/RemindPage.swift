import GAIAFleet

/// Reads one page of the exported orders. Sends a reminder for each order that is late and not disputed.
struct RemindPage: JobParameters {
    static let type: JobType = "export.remind-page.v1"

    var shop: String
    var path: String
    var disputed: [Int]
    /// Where the page begins. Nil for the first page.
    var cursor: String?

    struct Output: Codable {
        var orders, cents, reminders: Int
        /// The cursor of the next page. Nil after the last page.
        var next: String?
    }

    private struct Page: Decodable {
        struct Order: Decodable { var id, cents, status: String }
        enum CodingKeys: String, CodingKey {
            case orders = "rows"
            case next = "next_cursor"
        }

        var orders: [Order]
        var next: String?
    }

    func run(in job: JobContext) async throws -> Output {
        let page = try await job.call(
            "read", "file.parse-csv.v1", ["path": "\(path)", "cursor": JSONLiteral(cursor)], as: Page.self)
        let late = try page.orders.filter { $0.status == "late" }.map { try number($0.id) }
        let due = Set(late).subtracting(disputed)

        // All attempts of a call send the same Idempotency-Key, so the shop reminds each customer once.
        try await job.all("remind", due.sorted()) { order in
            try await job.call(
                "remind-\(order)", "api.request.v1",
                ["url": "\(shop)/api/orders/\(order)/reminders/", "method": "POST", "credentials": ["shop-api"]])
        }
        let cents = try page.orders.map { try number($0.cents) }.reduce(0, +)
        return Output(orders: page.orders.count, cents: cents, reminders: due.count, next: page.next)
    }

    private func number(_ text: String) throws -> Int {
        guard let number = Int(text) else {
            throw JobFailure(.permanent, code: "export.bad-row", message: "\(path) has '\(text)' in place of a number")
        }
        return number
    }
}

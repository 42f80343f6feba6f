import GAIAFleet

struct Quote: JobParameters {
    static let type: JobType = "shop.quote.v1"

    struct Output: Codable, Sendable {
        var cents: Int
    }

    var item: String
    var count: Int

    func validate() throws(InvalidParameters) {
        guard (1...1_000).contains(count) else { throw InvalidParameters("'count' must be from 1 to 1000") }
    }

    static var definition: JobDefinition {
        JobDefinition(Quote.self) { quote, _ in
            guard let cents = ["tea": 250, "cake": 400][quote.item] else {
                throw JobFailure(.permanent, code: "item.unknown", message: "we do not sell this item")
            }
            return Output(cents: cents * quote.count)
        }
    }
}

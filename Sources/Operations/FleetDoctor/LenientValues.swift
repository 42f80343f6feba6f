import FleetModel

/// A JSON object. RabbitMQ writes an empty one as an empty list.
struct LenientTable: Sendable, Decodable {
    let values: [String: JSONValue]

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        values = (try? container.decode([String: JSONValue].self)) ?? [:]
    }
}

/// A list of words, or the comma-separated text of older versions.
struct LenientWords: Sendable, Decodable {
    let words: [String]

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if let list = try? container.decode([String].self) {
            words = list.filter { !$0.isEmpty }
        } else {
            words = try container.decode(String.self).split(separator: ",").map(String.init)
        }
    }
}

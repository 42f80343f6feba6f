import Foundation

/// A value whose type is not known in advance, such as that of an argument or of a policy.
enum ManagementValue: Sendable, Hashable, Decodable {
    case text(String)
    case number(Double)
    case truth(Bool)
    /// A list or a table, which no check needs.
    case other

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        // The type is not known in advance, so try one after the other.
        if let text = try? container.decode(String.self) {
            self = .text(text)
        } else if let truth = try? container.decode(Bool.self) {
            self = .truth(truth)
        } else if let number = try? container.decode(Double.self) {
            self = .number(number)
        } else {
            self = .other
        }
    }

    var text: String? { if case .text(let text) = self { text } else { nil } }
    var number: Double? { if case .number(let number) = self { number } else { nil } }
}

/// A JSON object. RabbitMQ writes an empty one as an empty list.
struct LenientTable: Sendable, Decodable {
    let values: [String: ManagementValue]

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        values = (try? container.decode([String: ManagementValue].self)) ?? [:]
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

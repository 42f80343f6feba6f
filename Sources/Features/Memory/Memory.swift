import FleetModel
import FoundationEssentials

/// Something to remember about a user. docs/how-to/memory.md explains memories.
struct Memory: Codable, Sendable {
    let id: Int64
    let user, type, content, language: String
    let tags: [String]
    let metadata: RawJSON
    let session, source: String?
    let createdAt, happenedAt: Date
    let updatedAt, endedAt: Date?
    let replacedBy: Int64?
    /// How often and when it was last read by its id, found by a search, or put into a context.
    var accessCount: Int
    var accessedAt: Date?
    /// Only in the results of a search. It orders them, and means nothing across searches.
    var score: Double?
    /// The cosine of its vector and that of the query, from -1 to 1. Nil if one of them has none.
    var similarity: Double?

    enum CodingKeys: String, CodingKey {
        case id, user, type, content, language, tags, metadata, session, source, score, similarity
        case accessCount = "access_count"
        case happenedAt = "happened_at"
        case createdAt = "created_at"
        case updatedAt = "updated_at"
        case endedAt = "ended_at"
        case accessedAt = "accessed_at"
        case replacedBy = "replaced_by"
    }

    /// Such a text fits into the 8,191 tokens that OpenAI's models take.
    static let contentBytesMax = 8_000
}

/// `memory.store.v1`, and the body of `POST /memories`. ``schema`` describes the properties.
struct StoreParameters: JobParameters {
    typealias Output = StoreOutput
    static let type: JobType = "memory.store.v1"
    static let outputSchema = JSONSchema.inferred(from: Output.self)

    var user, content: String
    var type, session, source, language: String?
    var tags: [String]?
    var metadata: RawJSON?
    var replaces: Int64?
    var happenedAt: Date?

    enum CodingKeys: String, CodingKey {
        case user, content, type, session, source, language, tags, metadata, replaces
        case happenedAt = "happened_at"
    }

    static let schema = JSONSchema.object(
        MemoryChange.members.merging([
            "user": Field.user,
            "language": .string(
                description: "for stemming, such as german; memory.language when absent", lengthMax: Field.nameBytesMax),
            "replaces": .integer(description: "the id of a memory that is no longer true", min: 1),
        ]) { $1 }, required: ["user", "content"], additional: false)

    func validate() throws(InvalidParameters) {
        try Field.check(["user": user, "language": language])
        guard replaces ?? 1 > 0 else { throw InvalidParameters("'replaces' must be the id of a memory") }
        try MemoryChange(
            content: content, type: type, session: session, source: source, tags: tags, metadata: metadata,
            happenedAt: happenedAt
        )
        .validate()
    }
}

/// The output of `memory.store.v1`.
struct StoreOutput: Codable, Sendable {
    let memory: Memory
    /// False if the user already had a current memory with this type and text.
    let created: Bool
}

/// The body of `PATCH /memories/{id}`. A property that is nil keeps its value. An empty session or source removes it.
struct MemoryChange: Codable, Sendable {
    var content, type, session, source: String?
    var tags: [String]?
    var metadata: RawJSON?
    var happenedAt: Date?

    enum CodingKeys: String, CodingKey {
        case content, type, session, source, tags, metadata
        case happenedAt = "happened_at"
    }

    /// The years 1900 to 2199, in seconds since 1970.
    private static let times = -2_208_988_800.0..<7_258_118_400
    private static let metadataBytesMax = 4_000

    static let members: [String: JSONSchema] = [
        "content": .string(description: "one fact or event", lengthMax: Memory.contentBytesMax),
        "type": .string(description: "such as preference; fact when absent", lengthMax: Field.nameBytesMax),
        "tags": Field.tags,
        "metadata": .map(
            of: .any(), description: "your own data, at most \(metadataBytesMax) bytes; it is not searched"),
        "session": .string(description: "the session that it comes from", lengthMax: Field.nameBytesMax),
        "happened_at": .time(description: "when it happened; now when absent"),
        "source": .string(description: "where it comes from", lengthMax: Field.nameBytesMax),
    ]

    static let schema = JSONSchema.object(members)

    func validate() throws(InvalidParameters) {
        try Field.check(text: content, "content", bytesMax: Memory.contentBytesMax, "split it into single facts")
        try Field.check(["type": type], tags: tags)
        try Field.check(["session": session, "source": source].filter { $0.value != "" })
        guard Self.times.contains(happenedAt?.timeIntervalSince1970 ?? 0) else {
            throw InvalidParameters("'happened_at' must be in the years 1900 to 2199")
        }
        guard let metadata = metadata?.text else { return }
        guard metadata.utf8.first == UInt8(ascii: "{"), metadata.utf8.count <= Self.metadataBytesMax else {
            throw InvalidParameters("'metadata' must be an object of at most \(Self.metadataBytesMax) bytes")
        }
    }
}

/// `memory.search.v1`, and the body of `POST /memories/search`. Lists and contexts use its filters. ``schema`` describes the properties.
struct SearchParameters: JobParameters, ReadingParameters {
    typealias Output = SearchOutput
    enum Mode: String, Codable, Sendable, CaseIterable {
        case text, vector, fused

        init(from decoder: any Decoder) throws {
            guard let mode = Mode(rawValue: try String(from: decoder)) else {
                throw InvalidParameters("'mode' must be text, vector or fused")
            }
            self = mode
        }
    }

    static let type: JobType = "memory.search.v1"
    static let outputSchema = JSONSchema.inferred(from: Output.self)

    var user: String
    var query, model: String?
    var vector: [Double]?
    var mode: Mode?
    var limit: Int?
    var type, session: String?
    var tags: [String]?
    var since, until: Date?
    var replaced: Bool?
    var similarityMin: Double?

    enum CodingKeys: String, CodingKey {
        case user, query, model, vector, mode, limit, type, session, tags, since, until, replaced
        case similarityMin = "min_similarity"
    }

    static let limitRange = 1...100
    static let limitDefault = 10
    private static let queryBytesMax = 2_000

    static let schema = JSONSchema.object(
        [
            "user": Field.user,
            "query": .string(description: "a question, or some words", lengthMax: queryBytesMax),
            "vector": .array(of: .number(), description: "the embedding of the query, if you have it; needs model"),
            "model": .string(description: "the model of your vector", lengthMax: Field.nameBytesMax),
            "mode": .string(description: "fused when absent", values: Mode.allCases.map(\.rawValue)),
            "limit": .integer(description: "\(limitDefault) when absent", min: 1, max: limitRange.upperBound),
            "type": .string(lengthMax: Field.nameBytesMax), "session": .string(lengthMax: Field.nameBytesMax),
            "tags": Field.tags,
            "since": .time(description: "happened at or after this time"),
            "until": .time(description: "happened before it"),
            "min_similarity": .number(description: "leave out memories that are less similar", min: -1, max: 1),
            "replaced": .boolean(description: "also find memories that were replaced"),
        ], required: ["user", "query"], additional: false)

    func validate() throws(InvalidParameters) {
        guard query != nil else { throw InvalidParameters("'query' is missing") }
        guard (vector == nil) == (model == nil) else { throw InvalidParameters("give both 'vector' and 'model'") }
        try validateFilters()
    }

    func validateFilters() throws(InvalidParameters) {
        try Field.check(text: query, "query", bytesMax: Self.queryBytesMax, "ask a shorter question")
        try Field.check(["user": user, "type": type, "session": session, "model": model], tags: tags)
        guard Self.limitRange.contains(limit ?? 1) else {
            throw InvalidParameters("'limit' must be from 1 to \(Self.limitRange.upperBound)")
        }
        guard let similarityMin else { return }
        guard (-1...1).contains(similarityMin) else { throw InvalidParameters("'min_similarity' must be from -1 to 1") }
        guard query != nil, mode != .text else {
            throw InvalidParameters("'min_similarity' needs a query or a topic, and the mode vector or fused")
        }
    }
}

/// The output of `memory.search.v1`.
struct SearchOutput: Codable, Sendable {
    /// The best first.
    var memories: [Memory] = []
    /// How it searched. This is `text` if there was no vector for the query; then ``notice`` says why.
    var mode: SearchParameters.Mode
    /// The model of the vectors.
    var model: String?
    var notice: String?
}

/// The rules for single properties.
enum Field {
    static let nameBytesMax = 200
    private static let tagsMax = 32

    static let user = JSONSchema.string(description: "whose memory: a learner, a project", lengthMax: nameBytesMax)
    static let tags = JSONSchema.array(
        of: .string(lengthMax: nameBytesMax), description: "at most \(tagsMax), without commas; a filter needs all")

    static func check(_ names: [String: String?], tags: [String]? = nil) throws(InvalidParameters) {
        let tags = tags ?? []
        for (member, name) in names.sorted(by: { $0.key < $1.key }) + tags.map({ ("tags", $0) }) {
            guard let bytes = name?.utf8 else { continue }
            guard (1...nameBytesMax).contains(bytes.count), bytes.allSatisfy({ $0 >= 0x20 && $0 != 0x7F }) else {
                throw InvalidParameters("'\(member)' must have 1 to \(nameBytesMax) bytes, without control characters")
            }
        }
        // A query string separates tags by commas.
        guard tags.count <= tagsMax, !tags.contains(where: { $0.utf8.contains(UInt8(ascii: ",")) }) else {
            throw InvalidParameters("'tags' can have at most \(tagsMax) entries, without commas")
        }
    }

    static func check(text: String?, _ member: String, bytesMax: Int, _ advice: String) throws(InvalidParameters) {
        guard let bytes = text?.utf8 else { return }
        guard bytes.count <= bytesMax else {
            throw InvalidParameters("'\(member)' has \(bytes.count) bytes, but can have at most \(bytesMax); \(advice)")
        }
        guard !bytes.contains(0) else { throw InvalidParameters("'\(member)' contains NUL; remove it") }
        guard bytes.contains(where: { $0 > 0x20 }) else { throw InvalidParameters("'\(member)' is empty; give a text") }
    }
}

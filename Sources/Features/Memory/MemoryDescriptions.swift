import FleetModel
import FleetWeb

extension APITag {
    static let memories = APITag("memories", "What was learned about a user; see docs/how-to/memory.md.")
}

/// The bodies are the parameters of the job types. The notes add the rules that their schemas cannot express.
extension JSONSchema {
    static let memoryName = JSONSchema.line("At most 200 bytes.", length: 1...200).named("MemoryName")
    static let memoryTags = JSONSchema.array(
        of: .string(length: 1...200, pattern: #"^[^\u0000-\u001f\u007f,]*$"#), count: 0...32)
    static let memory = JSONSchema.of(
        Memory.self,
        [
            "metadata": .object(), "ended_at": "When it was replaced.",
            "updated_at": "When it was last corrected.",
            "access_count":
                "How often it was read by its id, found by a search, or put into a context. Lists do not count.",
            "replaced_by": "The current memory in its place.",
            "similarity": "The cosine of its vector and that of the query, if both have one.",
            "score": "Only in the results of a search.",
        ]
    ).named("Memory")

    static let newMemory = JSONSchema.of(
        StoreParameters.schema,
        [
            "user": .memoryName,
            "content": .string(
                "At most 8,000 bytes.", length: 0...8_000, pattern: #"^[^\u0000]*[^\u0000- ][^\u0000]*$"#),
            "type": .memoryName, "tags": .memoryTags, "metadata": .object("At most 4,000 bytes."),
            "session": .line(length: 0...200), "source": .line(length: 0...200),
            "language": .memoryName.described("A text search configuration of PostgreSQL, such as `german`."),
            "replaces": .integer("A memory that is no longer true.", in: 1...1 << 53),
        ]
    ).closed.acceptingNull.with(
        "examples", json: #"[{"user": "mina", "content": "Mixes up numerator and denominator", "tags": ["fractions"]}]"#
    ).named("NewMemory")

    static let memoryChange = JSONSchema.of(
        MemoryChange.schema,
        [
            "content": .string(
                "At most 8,000 bytes.", length: 0...8_000, pattern: #"^[^\u0000]*[^\u0000- ][^\u0000]*$"#),
            "type": .memoryName, "tags": .memoryTags, "metadata": .object("At most 4,000 bytes."),
            "session": .line(length: 0...200), "source": .line(length: 0...200),
        ]
    ).closed.acceptingNull.described("An absent member keeps its value. An empty `session` or `source` removes it.")
        .named("MemoryChange")

    static let memorySearch = JSONSchema.of(
        SearchParameters.schema,
        [
            "user": .memoryName,
            "query": .string("At most 2,000 bytes.", length: 0...2_000, pattern: #"^[^\u0000]*[^\u0000- ][^\u0000]*$"#),
            "model": .memoryName, "type": .memoryName, "tags": .memoryTags, "session": .memoryName,
        ]
    ).closed.acceptingNull.with("examples", json: #"[{"user": "mina", "query": "What is hard about fractions?"}]"#)
        .named("MemorySearch")
}

extension RouteDescription {
    private static let memoryPath: APIMembers = ["id": .integer(in: 1...1 << 53)]
    private static let filters: APIMembers = [
        "user": .memoryName, "type": .memoryName,
        "tags": .string(
            "Separated by commas. A memory must have all.",
            pattern: #"^[^\u0000-\u001f\u007f,]{1,200}(,[^\u0000-\u001f\u007f,]{1,200}){0,31}$"#),
        "session": .memoryName, "since": .time("Happened at or after this time."),
        "until": .time("Happened before this time."),
    ]

    static let storeMemory = RouteDescription(
        "storeMemory", .memories, "Store a memory.", body: .newMemory,
        returns: .of(StoreOutput.self, ["memory": .memory]).named("StoredMemory"),
        statuses: [
            200: "The user already has a current memory with this type and text.", 201: "It was stored.",
            404: "The user has no memory with the id in `replaces`.",
            409: "That memory was already replaced, or the user has too many.",
        ])

    static let listMemories = RouteDescription(
        "listMemories", .memories, "List a user's memories, the newest first.",
        query: filters.adding([
            "replaced": .boolean("Also list memories that were replaced."),
            "after": .integer("`next` of the page before.", in: 1...1 << 53), "limit": .integer(in: 1...100),
        ]), required: ["user"], returns: .of(MemoryPage.self, ["memories": .array(of: .memory)]),
        statuses: [200: "A page. `next` is absent on the last one."])

    static let deleteMemories = RouteDescription(
        "deleteMemories", .memories, "Delete all memories of a user.", query: ["user": .memoryName], required: ["user"],
        returns: .object(required: ["deleted": .integer()]),
        statuses: [200: "Nothing finds them any more. A repeat deletes 0."])

    static let searchMemories = RouteDescription(
        "searchMemories", .memories, "Find memories by text and meaning.", body: .memorySearch,
        returns: .of(SearchOutput.self, ["memories": .array(of: .memory)]),
        statuses: [200: "The best first. If there was no vector for the query, `mode` is `text` and `notice` says why."]
    )

    static let memoryContext = RouteDescription(
        "memoryContext", .memories, "Get the best memories as text for a prompt.",
        query: filters.adding([
            "about": .string(
                "The topic. Without it you get the newest memories.", length: 0...2_000,
                pattern: #"^[^\u0000]*[^\u0000- ][^\u0000]*$"#),
            "min_similarity": .number("Leaves out memories that are less similar. Needs `about`.", in: -1...1),
            "limit": .integer("The most matches. Their replacements do not count.", in: 1...100),
            "budget": .integer("In tokens.", in: 1...100_000, default: 4_000),
        ]), required: ["user"], returns: .of(MemoryContext.self, ["memories": .array(of: .memory)]),
        statuses: [200: "`tokens` is an estimate for `text`."])

    static let getMemory = RouteDescription(
        "getMemory", .memories, "Get a memory.", path: memoryPath, returns: .memory,
        statuses: [404: "You have no such memory."])

    static let changeMemory = RouteDescription(
        "changeMemory", .memories, "Correct a memory.", path: memoryPath, body: .memoryChange, returns: .memory,
        statuses: [404: "You have no such memory.", 409: "Another memory has this type and text."])

    static let deleteMemory = RouteDescription(
        "deleteMemory", .memories, "Delete a memory.", path: memoryPath,
        returns: .object(required: ["deleted": .integer()]),
        statuses: [200: "Nothing finds them any more. A repeat deletes 0.", 404: "The id is not a positive number."])
}

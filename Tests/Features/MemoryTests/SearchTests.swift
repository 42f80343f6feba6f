import FeatureTestKit
import FleetModel
import FleetTestKit
import FleetWeb
import Foundation
import TestSupport
import Testing

@testable import MemoryFeature

@Suite("Searching memories", .wholeProduct, .timeLimit(.minutes(30)))
struct MemorySearchTests {
    @Test("A memory is found at once by the stems of its language, and rare words count most")
    func text() async throws {
        try await Memories.use(.plain, { $0.embedding = .init() }) { memories in
            let rare = try await memories.add("She confuses numerators in long exercises about dividing")
            for number in 1...5 { try await memories.add("She finished lesson \(number)") }
            let german = try await memories.add("Die Häuser sind groß") { $0.language = "german" }
            try await memories.add("He confuses numerators", user: "bo")

            let found = try await memories.search("finished lesson numerator")
            #expect(found.ids.count == 6 && found.ids.first == rare)
            #expect(found.mode == .text && found.notice?.contains("no embedding model") == true)
            #expect(try await memories.search("Haus").ids == [german])
            let other = try await [memories.add("米娜喜欢足球的例子"), memories.add("cafe\u{301}")]
            #expect(try await memories.search("足球").ids + memories.search("caf\u{E9}").ids == other)
            #expect(try await memories.search("the & | ! ( :* '").ids == [])
            #expect(try await memories.search("numerator", user: "nobody").ids == [])
        }
    }

    @Test("Vectors rank by cosine, and filters apply before ranking", arguments: Memories.Database.available)
    func vectors(_ database: Memories.Database) async throws {
        try await Memories.use(database) { memories in
            var texts: [Int64: String] = [:]
            for number in 0..<350 {
                let text = "cat note\(number)"
                texts[try await memories.add(text)] = text
            }
            // These are farther from the query than all of those, which are more than any list of candidates.
            var tagged: [Int64] = []
            for number in 0..<7 { tagged.append(try await memories.add("far\(number)") { $0.tags = ["a", "b"] }) }
            try await memories.add("kitten note7", user: "bo") { $0.tags = ["a", "b", "secret"] }
            try await memories.embedAll()

            let query = EmbeddingServer.vector("kitten note7")
            let cosines = texts.mapValues { text in
                let vector = EmbeddingServer.vector(text)
                return zip(vector, query).map(*).reduce(0, +) / vector.map { $0 * $0 }.reduce(0, +).squareRoot()
            }
            let nearest = cosines.sorted { $0.value > $1.value }.prefix(5).map(\.key)
            #expect(try await memories.search("kitten note7", .vector) { $0.limit = 5 }.ids == nearest)
            #expect(try await memories.search("kitten", .text).ids == [])
            #expect(Set(try await memories.search("kitten") { $0.tags = ["b", "a"] }.ids) == Set(tagged))
            #expect(try await memories.search("kitten") { $0.tags = ["secret"] }.ids == [])
            #expect(try await memories.search("kitten") { $0.until = .distantPast }.ids == [])
            #expect((memories.store.cache.bytes == 0) == (database == .pgvector))

            try await memories.add("dog") { $0.replaces = nearest[0] }
            #expect(try await memories.search("kitten note7", .vector).ids.first == nearest[1])
            #expect(try await memories.search("kitten note7", .vector) { $0.replaced = true }.ids.first == nearest[0])
        }
    }

    @Test("A word finds its memory, whatever stands around it")
    func words() async throws {
        try await Memories.use(.plain, { $0.embedding = .init() }) { memories in
            var cases = [
                "Mixes up numerator/denominator": ["denominators"],
                "Thinks x<y implies negative numbers are bigger when y>0": ["negative numbers"],
                "Edited src/app/main.py.": ["main.py", "app", "src/app/main.py"], "Ate 1/2 of it": ["1/2", "½"],
                "Has 1 of 2, or 1/3": ["1/3"], "<script>alert()</script> &copy;": ["alert", "script", "copy"],
                "See https://wiki.example.org/deploy?env=staging": ["wiki", "staging", "example.org"],
                "Call reserveStock with 5kg": ["stock", "reservestock", "kg"],
                "HTTPServer v4.7 needs python3.11": ["server", "4.7", "python", "python3", "3.11"],
                "Sits beside Will": ["will", "Where is Will?", "Anna, Will or The Hobbit"],
                "Thinks that twelve is not even": ["not"],
                "Met at the café": ["cafe", "café"], "Lives in Zurich": ["Zürich"], "Sent a résumé": ["resume"],
                "A footnote¹ on 5∕8": ["footnote", "5/8"],
            ]
            for (number, sign) in ##"!"#$%&'()*+,-./:;<=>?@[\]^_`{|}~—’→÷™"##.enumerated() {
                cases["\(sign)left\(number)\(sign)right\(number)\(sign)"] = ["left\(number)", "right\(number)"]
            }
            var ids: [String: Int64] = [:]
            for text in cases.keys { ids[text] = try await memories.add(text) }
            for (text, queries) in cases {
                for query in queries {
                    #expect(try await memories.search(query).ids == [ids[text]], "\(query) in \(text)")
                }
            }
        }
    }

    @Test("A clear winner of one ranking comes before a weak match of both, unless it has few of the words")
    func fusion() {
        func order(coverage: Double) -> [Int64] {
            let text = [SearchHit(id: 1, score: 9, coverage: coverage), SearchHit(id: 3, score: 1, coverage: 0.1)]
            let hits = MemoryStore.fuse(text, [(0.8, 2), (0.4, 3), (0.25, 1), (0.2, 4)], isCut: true)
            return hits.values.sorted { $0.score > $1.score }.map(\.id)
        }
        #expect(order(coverage: 0.5) == [1, 2, 3, 4] && order(coverage: 0.2) == [2, 1, 3, 4])
    }

    @Test("The next turn of a dialogue is found too, but only in its session and within the filters")
    func neighbours() async throws {
        try await Memories.use { memories in
            let question = try await memories.add("Any pets?") { ($0.session, $0.tags) = ("one", ["asked"]) }
            try await memories.add("Elsewhere") { $0.session = "two" }
            try await memories.add("Somebody else", user: "bo") { $0.session = "one" }
            let answer = try await memories.add("A tortoise") { $0.session = "one" }
            try await memories.add("Goodbye") { $0.session = "one" }
            #expect(try await memories.search("pets").ids == [question, answer])
            let about = SearchParameters(user: "ada", query: "pets")
            let context = try await memories.store.context(about, budget: 100, as: Memories.principal)
            #expect(context.memories.map(\.id) == [question, answer])
            #expect(try await memories.search("pets") { $0.tags = ["asked"] }.ids == [question])
            try await memories.add("A hare") { $0.replaces = answer }
            #expect(try await memories.search("pets").ids == [question])
        }
    }

    @Test(
        "Results have their similarity, and a context has only related memories", arguments: Memories.Database.available
    )
    func similarity(_ database: Memories.Database) async throws {
        try await Memories.use(database, { $0.similarityMin = 0.95 }) { memories in
            func context(_ about: String) async throws -> [Int64] {
                let search = SearchParameters(user: "ada", query: about)
                return try await memories.store.context(search, budget: 1_000, as: Memories.principal).memories.map(
                    \.id)
            }
            let cat = try await memories.add("cat")
            for number in 0..<60 { try await memories.add("cat note\(number)") }
            let far = try await memories.add("Boils coffee for all the kittens in room B17")
            try await memories.embedAll()
            let found = try await memories.search("kitten")
            #expect(found.ids.contains(far) && found.memories.allSatisfy { $0.similarity != nil })
            #expect(try await memories.search("kitten") { $0.similarityMin = 0.95 }.memories.map(\.similarity) == [1])
            #expect(try await context("boiling point of tungsten") == [])
            #expect(try await Set(context("kitten")) == [cat, far])
        }
    }

    @Test("An imported memory has its own time in filters, contexts and repeats")
    func imports() async throws {
        try await Memories.use(.plain, { $0.embedding = .init() }) { memories in
            func day(_ number: Double) -> Date { Date(timeIntervalSince1970: 86_400 * (number - 1)) }
            let today = try await memories.add("Came early")
            let second = try await memories.add("Came late") { $0.happenedAt = day(2) }
            let first = try await memories.add("Came late") { $0.happenedAt = day(1) }
            let again = try await memories.add("Came late") { $0.happenedAt = day(2) }
            #expect(again == second)
            #expect(try await memories.search("late") { $0.until = day(2) }.ids == [first])
            await #expect(throws: Problem.self) {
                try await memories.store.change(first, MemoryChange(happenedAt: day(2)), as: Memories.principal)
            }
            _ = try await memories.store.change(first, MemoryChange(happenedAt: day(3)), as: Memories.principal)
            let context = try await memories.store.context(
                SearchParameters(user: "ada"), budget: 100, as: Memories.principal)
            #expect(
                context.memories.map(\.id) == [today, first, second]
                    && context.text.hasSuffix("[1970-01-02] Came late\n"))
        }
    }

    @Test("A cache of any size follows what other processes add, change and delete", arguments: [0, 3_000, 1 << 20])
    func cache(bytesMax: Int) async throws {
        try await Memories.use(.plain, { $0.cacheBytes = bytesMax }) { memories in
            func first(_ query: String, user: String = "ada") async throws -> [Int64] {
                defer { #expect(memories.store.cache.bytes <= bytesMax) }
                return try await memories.search(query, .vector, user: user) { $0.limit = 1 }.ids
            }
            try await memories.restarted({ _ in }) { other in
                let (cat, dog) = try await (other.add("cat"), other.add("dog"))
                for number in 0..<5 { try await other.add("bird \(number)", user: "bo") }
                try await other.embedAll()
                #expect(try await first("kitten") == [cat])
                #expect(try await first("bird", user: "bo").count == 1)

                let fish = try await other.add("fish")
                _ = try await other.store.change(dog, MemoryChange(content: "horse"), as: Memories.principal)
                _ = try await other.store.delete(cat, as: Memories.principal)
                try await other.embedAll()
                #expect(try await first("fish") == [fish])
                #expect(try await first("horse") == [dog])
                #expect(try await first("kitten").count == 1)
            }
        }
    }

    @Test("A context fits its budget, and has an old fact only after the new one")
    func context() async throws {
        try await Memories.use(.plain, { $0.embedding = .init() }) { memories in
            func context(_ about: String?, budget: Int) async throws -> MemoryContext {
                let context = try await memories.store.context(
                    SearchParameters(user: "ada", query: about), budget: budget, as: Memories.principal)
                #expect(context.tokens <= budget)
                return context
            }
            let paris = try await memories.add("Lives in Paris")
            let rome = try await memories.add("Lives in Rome") { $0.replaces = paris }
            let oslo = try await memories.add("Moved to\nOslo") { ($0.replaces, $0.source) = (rome, "chat 7") }
            let long = try await memories.add(String(repeating: "word ", count: 100))

            let whole = try await context("where does she live", budget: 100)
            #expect(whole.memories.map(\.id) == [oslo, rome, paris])
            let lines = whole.text.split(separator: "\n")
            #expect(lines.count == 3 && lines[0].hasSuffix(", chat 7] Moved to Oslo") && lines[1].contains("outdated"))
            #expect(try await context("Paris", budget: 15).memories.map(\.id) == [oslo])
            #expect(try await context(nil, budget: 1_000).memories.map(\.id) == [long, oslo])
            #expect(try await context(nil, budget: 100).memories.map(\.id) == [oslo])

            _ = try await memories.store.delete(oslo, as: Memories.principal)
            #expect(try await context("Paris", budget: 100).text == "")
        }
    }

    @Test("Each read by id, search and context counts at once, and none waits for a locked row")
    func accesses() async throws {
        try await Memories.use { memories in
            let (store, principal) = (memories.store, Memories.principal)
            let (cat, dog) = try await (memories.add("cat"), memories.add("dog"))
            let counts = "select access_count from gaia.memory order by id"
            #expect(try await memories.search("cat", .text).memories.map(\.accessCount) == [1])
            #expect(try await store.memory(cat, as: principal).accessCount == 2)
            _ = try await store.context(SearchParameters(user: "ada"), budget: 100, as: principal)
            #expect(
                try await store.list(SearchParameters(user: "ada"), as: principal).memories.map(\.accessCount) == [
                    1, 3,
                ])
            let whileLocked = try await memories.pool.withTransaction { session in
                try await session.script("select from gaia.memory where id = \(cat) for update")
                for id in [cat, cat, dog] { _ = try await store.memory(id, as: principal) }
                return try await memories.column(counts, as: Int.self)
            }
            #expect(whileLocked == [3, 2])
            await store.writePostponedAccesses()
            #expect(try await memories.column(counts) == [5, 2])
        }
    }
}

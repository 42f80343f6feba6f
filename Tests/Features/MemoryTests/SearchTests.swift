import FleetModel
import FleetTestKit
import Foundation
import TestSupport
import Testing

@testable import MemoryFeature

@Suite("Searching memories", .timeLimit(.minutes(30)))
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

    @Test("A memory that both rankings have comes before the first of either")
    func fusion() { #expect(MemoryStore.fuse([[1, 3, 4], [2, 3]]).map(\.id) == [3, 2, 1, 4]) }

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

    @Test("Access counts are written in a batch, and wait for a locked row")
    func accesses() async throws {
        try await Memories.use { memories in
            let (cat, dog) = try await (memories.add("cat"), memories.add("dog"))
            let counts = "select accesses from gaia.memory order by id"
            for _ in 0..<3 { _ = try await memories.search("cat", .text) }
            _ = try await memories.store.memory(dog, as: Memories.principal)
            #expect(try await memories.column(counts) == [0, 0])
            let whileLocked = try await memories.pool.withTransaction { session in
                try await session.script("select from gaia.memory where id = \(cat) for update")
                await memories.store.writeAccesses()
                return try await memories.column(counts, as: Int.self)
            }
            #expect(whileLocked == [0, 1])
            await memories.store.writeAccesses()
            #expect(try await memories.column(counts) == [3, 1])
        }
    }
}

import FeatureTestKit
import FleetModel
import FleetTestKit
import FleetWeb
import TestSupport
import Testing

@testable import MemoryFeature

@Suite("Storing and deleting memories", .wholeProduct, .timeLimit(.minutes(30)))
struct MemoryStoreTests {
    private static func refusal(_ body: () async throws -> Any) async -> String? {
        await #expect(throws: Problem.self) { _ = try await body() }?.code
    }

    @Test("Repeats that arrive at once are stored once, and a user cannot have too many memories")
    func repeats() async throws {
        try await Memories.use(.plain, { $0.memoriesMax = 2 }) { memories in
            let ids = try await withThrowingTaskGroup(of: Int64.self) { group in
                for _ in 0..<20 { group.addTask { try await memories.add("cat") } }
                return try await group.reduce(into: Set()) { $0.insert($1) }
            }
            #expect(ids.count == 1)
            #expect(!ids.contains(try await memories.add("cat") { $0.type = "preference" }))
            #expect(await Self.refusal { try await memories.add("dog") } == "conflict")
            #expect(ids.contains(try await memories.add("cat")))
        }
    }

    @Test("A principal cannot go over its quota with requests that arrive at once, and deleting makes room")
    func quota() async throws {
        try await Memories.use(.plain, { ($0.principalMemoriesMax, $0.userBytesMax) = (5, 2_000) }) { memories in
            let store = memories.store
            try await withThrowingTaskGroup(of: Void.self) { group in
                for number in 0..<20 {
                    group.addTask {
                        do { try await memories.add("cat", user: "u\(number)") } catch let error as Problem
                            where error.code == "memory_quota"
                        {}
                    }
                }
                try await group.waitForAll()
            }
            let ids: [Int64] = try await memories.column("select id from gaia.memory")
            try #require(ids.count == 5)
            _ = try await store.delete(ids[0], as: Memories.principal)
            try await memories.add("dog")

            let long = String(repeating: "x", count: 1_000)
            let id = try await store.store(.init(user: "bo", content: "short"), as: "user:bo").memory.id
            #expect(
                await Self.refusal { try await store.change(id, .init(content: long), as: "user:bo") } == "memory_quota"
            )
            #expect(
                await Self.refusal { try await store.store(.init(user: "bo", content: long), as: "user:bo") }
                    == "memory_quota")
            _ = try await store.delete(user: "bo", as: "user:bo")
            #expect(try await memories.column("select principal from gaia.memory_usage") == [Memories.principal])
        }
    }

    @Test("A principal whose statements are slow leaves connections for another")
    func slowPrincipal() async throws {
        try await Memories.use { memories in
            try await memories.add("cat")
            try await memories.pool.script(
                """
                create table public.gate ();
                create function hold() returns trigger language plpgsql
                as 'begin while not exists (select from public.gate) loop perform pg_sleep(0.05); end loop; return new; end';
                create trigger hold before update on gaia.memory_user for each row when (new.name = 'ada') execute function hold();
                """)
            try await withThrowingTaskGroup(of: Void.self) { group in
                for number in 0..<20 { group.addTask { try await memories.add("note \(number)") } }
                let waiting =
                    "select count(*) from pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'"
                try await eventually("its statements to wait") { try await memories.column(waiting) == [2] }
                #expect(try await memories.store.store(.init(user: "bo", content: "dog"), as: "user:bo").created)
                try await memories.pool.script("insert into public.gate default values")
                try await group.waitForAll()
            }
        }
    }

    @Test("A replaced memory stays with its end, and cannot be replaced twice or by another user")
    func replacing() async throws {
        try await Memories.use { memories in
            let old = try await memories.add("Paris")
            #expect(
                await Self.refusal { try await memories.add("Rome", user: "bo") { $0.replaces = old } } == "not_found")
            let new = try await memories.add("Rome") { $0.replaces = old }
            #expect(try await memories.add("Rome") { $0.replaces = old } == new)
            #expect(await Self.refusal { try await memories.add("Oslo") { $0.replaces = old } } == "conflict")
            let ended = try await memories.store.memory(old, as: Memories.principal)
            #expect(ended.endedAt != nil && ended.replacedBy == new)
            #expect(try await memories.search("Paris Rome Oslo").ids == [new])
            #expect(try await memories.add("Paris") { $0.replaces = new } > new)
        }
    }

    /// Adds a running job to the ledger.
    private static func addJob(_ key: String, _ memories: Memories) async throws {
        try await memories.pool.script(
            """
            select fixture.add_job('\(key)', 'running', 'memory', 'memory.store.v1', '{"content":"secret"}',
                attempts_max => 5, worker => 1, claimed_at => now())
            """)
    }

    @Test("A deletion waits for a job that has the text, and the retry of that job cannot bring the memory back")
    func runningJob() async throws {
        try await Memories.use { memories in
            let store = memories.store
            try await Self.addJob("one", memories)
            let new = StoreParameters(user: "ada", content: "secret")
            let id = try await store.store(new, as: Memories.principal, job: "one").memory.id
            _ = try await store.change(id, MemoryChange(content: "secret 2"), as: Memories.principal)
            #expect(try await store.store(new, as: Memories.principal, job: "one").memory.id == id)
            #expect(await Self.refusal { try await store.delete(id, as: Memories.principal) } == "unavailable")

            try await memories.pool.script("select fixture.back_off_jobs('0')")
            #expect(try await store.delete(id, as: Memories.principal) == 1)
            #expect(try await memories.column("select state from gaia.job where payload !~ 'secret'") == ["cancelled"])
            // A search that has read the memory before the deletion must not return it.
            let left = "select cardinality(gaia.memory_note_job('two', id, '{\(id)}')) from gaia.memory_user"
            #expect(try await memories.column(left) == [0])
        }
    }

    @Test("A deletion leaves a job alone that only has the key of an older one")
    func reusedKey() async throws {
        try await Memories.use { memories in
            _ = try await memories.store.store(.init(user: "ada", content: "old"), as: Memories.principal, job: "one")
            try await Self.addJob("one", memories)
            #expect(try await memories.store.delete(user: "ada", as: Memories.principal) == 1)
            #expect(try await memories.column("select state from gaia.job where payload ~ 'secret'") == ["running"])
        }
    }

    @Test("Stores, changes, deletions and embeddings of the same users neither deadlock nor lose count", .long)
    func concurrent() async throws {
        try await Memories.use { memories in
            try await memories.store.addModels()
            try await withThrowingTaskGroup(of: Void.self) { group in
                group.addTask {
                    for _ in 0..<30 { for key in try await memories.tick() { try await memories.run(key) } }
                }
                for seed in 1...4 as ClosedRange<UInt64> {
                    group.addTask {
                        var random = SplitMix64(seed: seed)
                        for _ in 0..<60 { try await Self.step(memories, &random) }
                    }
                }
                try await group.waitForAll()
            }
            try await memories.embedAll()
            let counts: [Int] = try await memories.column(
                """
                select count(*) from gaia.memory union all select count(*) from gaia.memory_vector
                union all select coalesce(sum(memories), 0) from gaia.memory_user
                union all select coalesce(sum(memories), 0)::int8 from gaia.memory_usage
                """)
            #expect(Set(counts).count == 1, "\(counts)")
        }
    }

    private static func step(_ memories: Memories, _ random: inout SplitMix64) async throws {
        let (user, text) = ("user\(random.next() % 2)", "note \(random.next() % 40)")
        let other = try await memories.search(text, user: user).ids.first
        do {
            switch (random.next() % 20, other) {
            case (0, _): _ = try await memories.store.delete(user: user, as: Memories.principal)
            case (1...3, let id?): _ = try await memories.store.delete(id, as: Memories.principal)
            case (4...7, let id?): _ = try await memories.store.change(id, .init(content: text), as: Memories.principal)
            case (8...10, let id?): try await memories.add(text, user: user) { $0.replaces = id }
            case (11...12, _): await memories.store.writePostponedAccesses()
            default: try await memories.add(text, user: user)
            }
        } catch let error as Problem where ["not_found", "conflict"].contains(error.code) {
            // Another task was faster.
        }
    }
}

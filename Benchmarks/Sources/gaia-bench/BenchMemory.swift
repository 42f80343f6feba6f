import ArgumentParser
import CurlClient
import FleetCommands
import FleetConfiguration
import FleetModel
import FleetStack
import FleetStore
import FleetWeb
import Foundation
import PostgresClient

extension BenchCommand {
    /// `./gaia bench memory`
    struct Memories: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "memory", abstract: "Quality and speed of the search for memories, and stores per second.",
            discussion: """
                Starts private servers and gaia web. All requests go over HTTP. The phases are:

                quality: how often a question finds its answer in the first five results, with a real model.
                search: the time of one search at a time in a full database. The client supplies the vector.
                store: new memories per second from 16 clients for 100 users. No worker embeds them.
                """)

        enum Phase: String, CaseIterable, ExpressibleByArgument { case quality, search, store }

        @Option(name: .long, parsing: .upToNextOption, help: "Run only these phases.")
        var only = Phase.allCases
        @Option(name: .long, help: "For search: the number of memories of all users.")
        var memories = 1_000_000
        @Option(name: .long, help: "For search: the number of memories of each user.")
        var perUser = 10_000
        @Option(name: .long, help: "For search: the number of searches of each kind.")
        var searches = 1_000
        @Option(name: .long, help: "For store: the number of memories.")
        var stores = 5_000
        @Flag(name: .long, help: "Search the vectors with pgvector.")
        var pgvector = false
        @Option(name: .long, help: ArgumentHelp("Use the PostgreSQL in PREFIX/lib/postgresql.", valueName: "prefix"))
        var postgres: String?
        @Option(name: .long, help: "For quality: a Python with the packages of Benchmarks/memory/requirements.txt.")
        var python: String?
        @Option(name: .long, help: "For quality: the path of embeddings.py.")
        var server: String?
        @Option(name: .long, help: "For quality: the path of questions.json.")
        var questions: String?
        @OptionGroup var output: BenchOutput

        func validate() throws {
            try checkCounts(memories, perUser, searches, stores)
            // With fewer, the search with a tag could not fill its limit.
            guard (100...500_000).contains(perUser), memories.isMultiple(of: perUser) else {
                throw ValidationError("--per-user must be from 100 to 500000, and --memories a multiple of it")
            }
            guard only.contains(.quality) else { return }
            for (name, path) in [("python", python), ("server", server), ("questions", questions)] {
                if let path, FileManager.default.fileExists(atPath: path) { continue }
                throw ValidationError("for quality, --\(name) must be the path of a file; use ./gaia bench memory")
            }
        }

        func run() async throws {
            try await output.run(title: "memories") {
                // Without quality, nothing calls the service.
                guard only.contains(.quality), let python, let server, let questions else {
                    return try await measure(nil, service: "http://127.0.0.1:9/v1/embeddings")
                }
                let quiz = try JSONDecoder().decode(MemoryQuiz.self, from: Data(contentsOf: URL(filePath: questions)))
                Progress.shared.show("loading the embedding model …")
                let process = try ChildProcess.start(executable: python, arguments: [server, "0"], output: .capture)
                return try await withCleanup {
                    guard try await process.awaitOutput(containing: "/v1/embeddings\n", within: .seconds(600)),
                        let url = process.standardOutput.split(whereSeparator: \.isWhitespace).last
                    else {
                        let said = process.capturedOutput.suffix(1_000)
                        throw ProcessFailure(.unavailable, "the embedding service did not start: \(said)")
                    }
                    return try await measure(quiz, service: String(url))
                } cleanup: {
                    _ = try await process.stop()
                }
            }
        }

        private func measure(_ quiz: MemoryQuiz?, service: String) async throws -> (Machine, MemoryFigures) {
            let token = AccessSecret.random()
            let settings = [
                "GAIA_HTTP_LISTEN": "127.0.0.1:0", "GAIA_HTTP_TOKEN": token, "GAIA_MEMORY_PER_USER": "1000000",
                "GAIA_MEMORY_URL": service, "GAIA_MEMORY_MODEL": MemoryRun.model,
                "GAIA_MEMORY_DIMENSIONS": "\(MemoryRun.dimensions)",
            ]
            return try await withBenchStack(databasePrefix: postgres, settings: settings) { loaded, fleet, stack in
                let curl = CurlMulti(maxConnections: 32, maxConnectionsPerHost: 32, maxInFlight: 32)
                let figures: MemoryFigures = try await withCleanup {
                    try await loaded.withStore("gaia bench", statementTimeout: .seconds(3_600)) { store in
                        try await prepare(store)
                        let site = "http://\(try await fleet.startWeb())"
                        let run = MemoryRun(
                            options: self, fleet: fleet, store: store, curl: curl, site: site, token: token)
                        var figures = MemoryFigures(pgvector: pgvector)
                        if let quiz { figures.quality = try await run.quality(quiz) }
                        if only.contains(.search) { figures.search = try await run.search() }
                        if only.contains(.store) { figures.storesPerSecond = try await run.storesPerSecond() }
                        return figures
                    }
                } cleanup: {
                    await curl.close()
                    try await fleet.stop()
                }
                return (try await Machine.here(stack, loaded), figures)
            }
        }

        private func prepare(_ store: FleetStore) async throws {
            try await store.migrate()
            try await store.pool.script("select gaia.memory_add_model('\(MemoryRun.model)', \(MemoryRun.dimensions))")
            guard pgvector else { return }
            // Before version 0.7 it has no distance for bits, and searches would silently do without it.
            do { try await store.pool.script("create extension vector; select '<~>(bit,bit)'::regoperator") } catch {
                throw ProcessFailure(.unavailable, "--pgvector needs a PostgreSQL with pgvector 0.7 or later: \(error)")
            }
        }
    }
}

/// The contents of `questions.json`.
private struct MemoryQuiz: Decodable, Sendable {
    struct Entry: Decodable, Sendable { let id, text: String }

    struct Question: Decodable, Sendable {
        let text, kind: String
        let answers: [String]
    }

    let memories: [Entry]
    let questions: [Question]

    /// 2,000 texts that answer no question. With pgvector, the signs only preselect if a user has over 300 memories.
    static var filler: [String] {
        let subjects = ["fractions", "decimals", "angles", "spelling", "magnets", "maps", "poems", "graphs", "plants"]
        let parts = ["cart", "search", "login", "export", "invoice", "profile", "upload", "calendar", "report"]
        return (0..<500).flatMap { (number: Int) -> [String] in
            let (subject, part) = (subjects[number % subjects.count], parts[number % parts.count])
            return [
                "Mira finished worksheet \(number) on \(subject) with \(number % 11) of 10 points.",
                "Exercise \(number) about \(subject) took \(2 + number % 13) minutes and \(number % 4) hints.",
                "Build \(5_000 + number) ran \(20 + number % 70) tests of the \(part) module, and all passed.",
                "Review \(7_000 + number) renamed \(2 + number % 8) variables in the \(part) code.",
            ]
        }
    }
}

private struct MemoryRun: Sendable {
    private struct Request: Encodable {
        let user: String
        var content, query, mode, model: String?
        var limit: Int?
        var tags: [String]?
        var vector: [Float]?
    }

    private struct Stored: Decodable { let created: Bool }

    private struct Found: Decodable {
        struct Entry: Decodable { let content: String }

        let memories: [Entry]
        let mode: String
        let notice: String?
    }

    let options: BenchCommand.Memories
    let fleet: Fleet
    let store: FleetStore
    let curl: CurlMulti
    let site, token: String

    static let model = "all-MiniLM-L6-v2"
    static let dimensions = 384
    private static let pending = PostgresStatement(
        name: "bench-pending", sql: "select count(*) from gaia.memory_pending")

    // MARK: Phases

    func quality(_ quiz: MemoryQuiz) async throws -> MemoryFigures.Quality {
        for name in ["dispatcher", "worker"] { try fleet.start(name, name: name) }
        try await fleet.awaitReady(store, workers: 1, within: .seconds(60))
        var random = SplitMix64(seed: 1)
        // Of equal scores the newer memory wins, so the order of the file must not matter.
        let texts = (quiz.memories.map(\.text) + MemoryQuiz.filler).shuffled(using: &random)
        Progress.shared.show("storing \(Terminal.grouped(texts.count)) memories …")
        for text in texts { try await add(text, user: "quality") }
        try await awaitVectors()
        // They would take processor time from all that follows.
        try await fleet.stop(["dispatcher", "worker"])
        var recall: [String: [String: Double]] = [:]
        var times: [Duration] = []
        for mode in ["text", "vector", "fused"] {
            var shares: [String: [Double]] = [:]
            for question in quiz.questions {
                let (found, time) = try await find(Request(user: "quality", query: question.text, mode: mode, limit: 5))
                let hits = quiz.memories.filter { question.answers.contains($0.id) && found.contains($0.text) }
                let share = Double(hits.count) / Double(question.answers.count)
                for kind in ["all", question.kind] { shares[kind, default: []].append(share) }
                if mode == "fused" { times.append(time) }
            }
            recall[mode] = shares.mapValues { $0.reduce(0, +) / Double($0.count) }
        }
        return MemoryFigures.Quality(
            memories: texts.count, questions: quiz.questions.count, recall: recall, fused: Spread(times))
    }

    func search() async throws -> MemoryFigures.Search {
        try await fill()
        var random = SplitMix64(seed: 2)
        func measure(_ mode: String, tags: [String]? = nil, rounds: Int) async throws -> Spread {
            Progress.shared.show("searching: \(mode) …")
            var times: [Duration] = []
            for _ in 0..<rounds {
                // The 50 most frequent words stand for stop words.
                let query = Self.words(4, from: 51, &random)
                var request = Request(user: "user-0", query: query, mode: mode, limit: 10, tags: tags)
                if mode != "text" {
                    request.model = Self.model
                    request.vector = (0..<Self.dimensions).map { _ in Float.random(in: -1...1, using: &random) }
                }
                times.append(try await find(request).time)
            }
            return Spread(times)
        }
        let cold = try await measure("fused", rounds: 1)
        let text = try await measure("text", rounds: options.searches)
        let vector = try await measure("vector", rounds: options.searches)
        let fused = try await measure("fused", rounds: options.searches)
        let tagged = try await measure("fused", tags: ["t0"], rounds: options.searches)
        return MemoryFigures.Search(
            memories: options.memories, perUser: options.perUser, webBytes: fleet.residentBytes(of: "web") ?? 0,
            cold: cold, text: text, vector: vector, fused: fused, tagged: tagged)
    }

    func storesPerSecond() async throws -> Double {
        Progress.shared.show("storing \(Terminal.grouped(options.stores)) memories …")
        var random = SplitMix64(seed: 3)
        let texts = (0..<options.stores).map { _ in Self.words(12, from: 1, &random) }
        let (clients, begin) = (16, ContinuousClock.now)
        try await withThrowingTaskGroup(of: Void.self) { group in
            for client in 0..<clients {
                group.addTask {
                    for number in stride(from: client, to: texts.count, by: clients) {
                        try await add(texts[number], user: "user-\(number % 100)")
                    }
                }
            }
            try await group.waitForAll()
        }
        return Double(texts.count) / (ContinuousClock.now - begin).inSeconds
    }

    private func awaitVectors() async throws {
        var (least, since) = (Int.max, ContinuousClock.now)
        while true {
            let left: Int = try await store.pool.execute(Self.pending).single().get(0)
            if left == 0 { return }
            if left < least { (least, since) = (left, ContinuousClock.now) }
            guard ContinuousClock.now - since < benchStall else {
                throw ProcessFailure(.workFailed, "\(left) memories still have no vector after \(benchStall)")
            }
            Progress.shared.show("\(Terminal.grouped(left)) memories wait for a vector")
            try await Task.sleep(for: .milliseconds(200))
        }
    }

    // MARK: Requests

    private func add(_ text: String, user: String) async throws {
        let (stored, _) = try await post("/memories", Request(user: user, content: text), as: Stored.self)
        guard stored.created else { throw ProcessFailure(.workFailed, "this memory is a repeat: \(text)") }
    }

    /// Fails if the search did less than it was asked to, because that would make it look fast.
    private func find(_ request: Request) async throws -> (texts: [String], time: Duration) {
        let (found, time) = try await post("/memories/search", request, as: Found.self)
        guard found.mode == request.mode, found.mode == "text" || found.memories.count == request.limit else {
            throw ProcessFailure(
                .workFailed,
                "a \(request.mode ?? "") search ran as \(found.mode) and found \(found.memories.count) of "
                    + "\(request.limit ?? 0) memories (\(found.notice ?? "no notice"))")
        }
        return (found.memories.map(\.content), time)
    }

    /// The time leaves out this client's work on JSON.
    private func post<Answer: Decodable>(_ path: String, _ body: Request, as _: Answer.Type) async throws
        -> (Answer, Duration)
    {
        var request = CurlRequest(method: "POST", url: site + path)
        request.headers = [("Authorization", "Bearer \(token)"), ("Content-Type", "application/json")]
        request.body = Array(try JSONEncoder().encode(body))
        let begin = ContinuousClock.now
        let response = try await curl.perform(request)
        let time = ContinuousClock.now - begin
        guard response.status == 200 || response.status == 201 else {
            let said = String(decoding: response.body, as: UTF8.self)
            throw ProcessFailure(.workFailed, "\(path) answered with status \(response.status): \(said)")
        }
        return (try JSONDecoder().decode(Answer.self, from: Data(response.body)), time)
    }

    // MARK: Generated memories

    /// The word of rank r has a chance of about 1 / r, as in Zipf's law. ``fill()`` draws its words in the same way.
    private static func words(_ count: Int, from rank: Double, _ random: inout SplitMix64) -> String {
        let ranks = (0..<count).map { _ in Int(rank * pow(5_000 / rank, Double.random(in: 0..<1, using: &random))) }
        return ranks.map { "word\($0)" }.joined(separator: " ")
    }

    /// The users take turns, so the rows of one are spread over the tables. Only `user-0` has distinct vectors.
    private func fill() async throws {
        let (total, users, chunk) = (options.memories, options.memories / options.perUser, 20_000)
        Progress.shared.show("generating vectors …")
        try await store.pool.script(
            """
            select setseed(0);
            -- This skips the checks of foreign keys, which are slow.
            set session_replication_role = replica;
            drop index gaia.memory_words;
            create temporary table bench_user as
            with added as (
                insert into gaia.memory_user (principal, name, languages, memories, vector_version)
                select 'fleet', 'user-' || n, '{simple}', \(options.perUser), \(options.perUser)
                from generate_series(0, \(users) - 1) n
                returning id, name)
            select id, substr(name, 6)::int as number from added;
            create temporary table bench_vector (number int primary key, signs bit varying, embedding real[]);
            with drawn as materialized (
                select n, array(select random() - 0.5 from generate_series(1, \(Self.dimensions)) where n = n) numbers
                from generate_series(-1000, \(options.perUser) - 1) n)
            insert into bench_vector
            select n, gaia.memory_signs(numbers::real[]), array(select (x / norm)::real from unnest(numbers) x)
            from drawn, lateral (select sqrt(sum(x * x)) as norm from unnest(numbers) x) s;
            analyze bench_user, bench_vector
            """)
        for first in stride(from: 0, to: total, by: chunk) {
            Progress.shared.show("\(Progress.bar(first, of: total)) \(Terminal.grouped(first)) memories")
            try await store.pool.script(
                """
                with drawn as materialized (
                    -- The use of n makes it draw again for each row.
                    select n, n / \(users) as turn, u.number, u.id as owner, nextval('gaia.memory_id_seq') as id,
                        (select string_agg('word' || floor(5000 ^ random())::int, ' ')
                         from generate_series(1, 12) where n = n) as content
                    from generate_series(\(first), \(min(total, first + chunk)) - 1) n
                    join bench_user u on u.number = n % \(users)
                    order by n
                ), added as (
                    insert into gaia.memory (id, owner, length, type, tags, language, content, content_hash, words)
                    overriding system value
                    select id, owner, cardinality(words), 'fact', array['t' || turn % 10], 'simple', content,
                        sha256(convert_to(content, 'UTF8')), words
                    -- The same as gaia.memory_words gives for these texts, in a third of the time.
                    from drawn, lateral (
                        select array_agg(distinct owner || ':' || word collate "C") as words
                        from unnest(string_to_array(content, ' ')) word) w)
                insert into gaia.memory_vector (memory, owner, version, model, signs, embedding)
                select id, owner, turn + 1, (select id from gaia.memory_model), v.signs, v.embedding
                from drawn d, lateral (
                    -- The limit prevents a hash join, which could change the order of the rows.
                    select * from bench_vector
                    where number = case when d.number = 0 then turn else -1 - n % 1000 end limit 1) v
                """)
        }
        Progress.shared.show("indexing the words …")
        try await store.pool.script(
            """
            reset session_replication_role;
            set local maintenance_work_mem = '512MB';
            create index memory_words on gaia.memory using gin (words) with (fastupdate = off)
            """)
        Progress.shared.show("vacuuming …")
        // The checkpoint keeps the writes of the fill out of the measurements.
        for command in ["vacuum analyze", "checkpoint"] { try await store.pool.script(command) }
    }
}

/// The results of `./gaia bench memory`. Those of a phase that did not run are nil.
private struct MemoryFigures: BenchFigures {
    struct Quality: Encodable {
        let memories, questions: Int
        /// The share of the answers in the first five results, by mode and then by kind of question or `all`.
        let recall: [String: [String: Double]]
        /// It includes the embedding of the query.
        let fused: Spread
    }

    struct Search: Encodable {
        let memories, perUser, webBytes: Int
        /// `cold` is the user's first search. `tagged` is a fused search for a tag that a tenth of the memories have.
        let cold, text, vector, fused, tagged: Spread

        var spreads: [(name: String, spread: Spread)] {
            [("first search", cold), ("text", text), ("vector", vector), ("fused", fused), ("fused, one tag", tagged)]
        }
    }

    let pgvector: Bool
    var quality: Quality?
    var search: Search?
    var storesPerSecond: Double?

    var text: PrintableText {
        var tables: [PrintableText] = []
        var spreads = search?.spreads ?? []
        var rows = [["vectors are compared by", pgvector ? "pgvector" : "gaia web"]]
        if let quality {
            let kinds = (quality.recall["fused"] ?? [:]).keys.sorted()
            let recall = ["text", "vector", "fused"].map { (mode: String) -> [String] in
                [mode] + kinds.map { String(format: "%.2f", quality.recall[mode]?[$0] ?? 0) }
            }
            tables.append(Terminal.table(["recall at 5"] + kinds, recall))
            spreads.append(("quality: fused, with the model", quality.fused))
            rows.append(["quality: questions / memories", "\(quality.questions) / \(quality.memories)"])
        }
        if let search {
            rows.append(["memories of all users", Terminal.grouped(search.memories)])
            rows.append(["memories of the measured user", Terminal.grouped(search.perUser)])
            rows.append(["gaia web after the searches", Terminal.megabytes(search.webBytes)])
        }
        if let storesPerSecond { rows.append(["stores per second", Terminal.grouped(Int(storesPerSecond))]) }
        if !spreads.isEmpty { tables.append(Spread.table(spreads)) }
        return (tables + [Terminal.table(["what", "measured"], rows)]).joined(separator: "\n\n")
    }

    var axis: String { "percentile" }
    var panels: [Plot.Panel] {
        var spreads = Array((search?.spreads ?? []).dropFirst())
        if let quality { spreads.append(("fused, with the model", quality.fused)) }
        let curves = spreads.map {
            Plot.Curve(name: $0.name, points: [(50, $0.spread.p50), (95, $0.spread.p95), (99, $0.spread.p99)])
        }
        return [Plot.Panel(title: "time of a search, ms", curves: curves)]
    }
}

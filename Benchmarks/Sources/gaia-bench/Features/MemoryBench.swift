import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetLab
import FleetModel
import FleetStack
import FleetStore
import Foundation
import PostgresClient

struct MemoryBench: Benchmark {
    static let configuration = CommandConfiguration(
        commandName: "memory", abstract: "Quality and speed of the search for memories, and stores per second.",
        discussion: """
            All requests go to gaia web. The phases are:

            quality: how often a question finds its answer in the first five results, with a real model.
            search: the time of one search at a time in a full database. The client supplies the vector.
            store: new memories per second from 16 clients for 100 users. No worker embeds them.
            """)

    enum Phase: String, CaseIterable, ExpressibleByArgument { case quality, search, store }

    @Option(parsing: .upToNextOption, help: "Run only these phases.")
    var only = Phase.allCases
    @Option(help: "For search: the number of memories of all users.")
    var memories = 1_000_000
    @Option(help: "For search: the number of memories of each user.")
    var perUser = 10_000
    @Option(help: "For search: the number of searches of each kind.")
    var searches = 1_000
    @Option(help: "For store: the number of memories.")
    var stores = 5_000
    @Flag(help: "Search the vectors with pgvector.")
    var pgvector = false
    @Option(help: ArgumentHelp("Use the PostgreSQL in PREFIX/lib/postgresql.", valueName: "prefix"))
    var postgres: String?
    @Option(help: "For quality: a Python with the packages of Benchmarks/memory/requirements.txt.")
    var python: String?
    @Option(help: "For quality: the path of embeddings.py.")
    var server: String?
    @Option(help: "For quality: the path of questions.json.")
    var questions: String?
    @OptionGroup var output: OutputOptions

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

    func measure(_ report: Report) async throws {
        // Without quality, nothing calls the service.
        guard only.contains(.quality), let python, let server, let questions else {
            return try await measure(report, nil, service: "http://127.0.0.1:9/v1/embeddings")
        }
        let quiz = try JSONDecoder().decode(MemoryQuiz.self, from: Data(contentsOf: URL(filePath: questions)))
        showProgress("loading the embedding model …")
        let process = try ChildProcess.start(executable: python, arguments: [server, "0"], output: .capture)
        try await withCleanup {
            guard try await process.awaitOutput(containing: "/v1/embeddings\n", within: .seconds(600)),
                let url = process.standardOutput.split(whereSeparator: \.isWhitespace).last
            else {
                let said = process.capturedOutput.suffix(1_000)
                throw ProcessFailure(.unavailable, "the embedding service did not start: \(said)")
            }
            try await measure(report, quiz, service: String(url))
        } cleanup: {
            _ = try await process.stop()
        }
    }

    private func measure(_ report: Report, _ quiz: MemoryQuiz?, service: String) async throws {
        let settings = [
            "GAIA_MEMORY_PER_USER": "1000000", "GAIA_MEMORY_URL": service, "GAIA_MEMORY_MODEL": MemoryRun.model,
            "GAIA_MEMORY_DIMENSIONS": "\(MemoryRun.dimensions)",
        ]
        try await Lab.run(report, settings: settings, databasePrefix: postgres) { lab in
            try await prepare(lab.store)
            try await lab.withWeb { web in
                let run = MemoryRun(options: self, lab: lab, web: web)
                if let quiz { try await run.quality(quiz) }
                if only.contains(.search) { try await run.search() }
                if only.contains(.store) { report.add("stores", try await run.storesPerSecond(), "/s") }
            }
        }
        report.note("Vectors are compared by \(pgvector ? "pgvector" : "gaia web").")
    }

    private func prepare(_ store: FleetStore) async throws {
        try await store.pool.script("select gaia.memory_add_model('\(MemoryRun.model)', \(MemoryRun.dimensions))")
        guard pgvector else { return }
        // Before version 0.7 it has no distance for bits, and searches would silently do without it.
        do { try await store.pool.script("create extension vector; select '<~>(bit,bit)'::regoperator") } catch {
            throw ProcessFailure(.unavailable, "--pgvector needs a PostgreSQL with pgvector 0.7 or later: \(error)")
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

    let options: MemoryBench
    let lab: Lab
    let web: WebClient

    private var store: FleetStore { lab.store }
    private var report: Report { lab.report }

    static let model = "all-MiniLM-L6-v2"
    static let dimensions = 384
    private static let pending = PostgresStatement(
        name: "bench-pending", sql: "select count(*) from gaia.memory_pending")

    // MARK: Phases

    func quality(_ quiz: MemoryQuiz) async throws {
        let names = try lab.launch("dispatcher") + lab.launch("worker")
        try await lab.awaitReady(workers: 1)
        var random = SplitMix64(seed: 1)
        // Of equal scores the newer memory wins, so the order of the file must not matter.
        let texts = (quiz.memories.map(\.text) + MemoryQuiz.filler).shuffled(using: &random)
        showProgress("storing \(Terminal.grouped(texts.count)) memories …")
        for text in texts { try await add(text, user: "quality") }
        try await lab.wait(for: texts.count, "memories with a vector", every: .milliseconds(200)) {
            try await texts.count - store.pool.execute(Self.pending).single().get(0, as: Int.self)
        }
        // They would take processor time from all that follows.
        try await lab.fleet.stop(names)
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
            for (kind, shares) in shares.sorted(by: { $0.key < $1.key }) {
                report.add("recall at 5: \(mode), \(kind)", shares.reduce(0, +) / Double(shares.count))
            }
        }
        report.add("quality: fused, with the model", times: times)
        report.note("quality: \(quiz.questions.count) questions, \(Terminal.grouped(texts.count)) memories.")
    }

    func search() async throws {
        try await fill()
        var random = SplitMix64(seed: 2)
        func measure(_ mode: String, tags: [String]? = nil, rounds: Int) async throws -> [Duration] {
            showProgress("searching: \(mode) …")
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
            return times
        }
        report.add("the user's first search", times: try await measure("fused", rounds: 1))
        for mode in ["text", "vector", "fused"] {
            report.add(mode, times: try await measure(mode, rounds: options.searches))
        }
        // A tenth of the memories have the tag.
        report.add("fused, one tag", times: try await measure("fused", tags: ["t0"], rounds: options.searches))
        report.add("gaia web after the searches", bytes: lab.largest(["web"]))
    }

    func storesPerSecond() async throws -> Double {
        showProgress("storing \(Terminal.grouped(options.stores)) memories …")
        var random = SplitMix64(seed: 3)
        let texts = (0..<options.stores).map { _ in Self.words(12, from: 1, &random) }
        let seconds = try await inLanes(texts.count, batch: 1, lanes: 16) { numbers in
            try await add(texts[numbers.lowerBound], user: "user-\(numbers.lowerBound % 100)")
        }
        return Double(texts.count) / seconds
    }

    // MARK: Requests

    private func add(_ text: String, user: String) async throws {
        let (stored, _) = try await post("/memories", Request(user: user, content: text), as: Stored.self)
        guard stored.created else { throw failure("this memory is a repeat: \(text)") }
    }

    /// Fails if the search did less than it was asked to, because that would make it look fast.
    private func find(_ request: Request) async throws -> (texts: [String], time: Duration) {
        let (found, time) = try await post("/memories/search", request, as: Found.self)
        guard found.mode == request.mode, found.mode == "text" || found.memories.count == request.limit else {
            throw failure(
                "a \(request.mode ?? "") search ran as \(found.mode) and found \(found.memories.count) of "
                    + "\(request.limit ?? 0) memories (\(found.notice ?? "no notice"))")
        }
        return (found.memories.map(\.content), time)
    }

    /// The time leaves out this client's work on JSON.
    private func post<Answer: Decodable>(_ path: String, _ body: Request, as _: Answer.Type) async throws
        -> (Answer, Duration)
    {
        let (json, begin) = (Array(try JSONEncoder().encode(body)), ContinuousClock.now)
        let answer = try await web.send("POST", path, json, expecting: [200, 201])
        let time = ContinuousClock.now - begin
        return (try JSONDecoder().decode(Answer.self, from: Data(answer)), time)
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
        showProgress("generating vectors …")
        try await store.pool.script(
            """
            select setseed(0);
            -- This skips the checks of foreign keys, which are slow.
            set session_replication_role = replica;
            drop index gaia.memory_words;
            create temporary table bench_user as
            with added as (
                insert into gaia.memory_user (principal, name, languages, memories, vector_version)
                select (select principal from gaia.token), 'user-' || n, '{simple}', \(options.perUser), \(options.perUser)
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
            showProgress(first, of: total, "memories")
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
                    select id, owner, cardinality(words), 'fact', array['t' || turn % 10], 'simple', content,
                        sha256(convert_to(content, 'UTF8')), words
                    -- Faster than gaia.memory_words, which would also split these made-up words at their numbers.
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
        showProgress("indexing the words …")
        try await store.pool.script(
            """
            reset session_replication_role;
            set local maintenance_work_mem = '512MB';
            create index memory_words on gaia.memory using gin (words) with (fastupdate = off)
            """)
        showProgress("vacuuming …")
        // The checkpoint keeps the writes of the fill out of the measurements.
        for command in ["vacuum analyze", "checkpoint"] { try await store.pool.script(command) }
    }
}

import FeatureTestKit
import FleetModel
import FleetTestKit
import Foundation
import PostgresClient
import TestSupport
import Testing
import WebTestKit

/// With real processes. The other suites have the rules for searching and embedding.
@Suite("Memories over HTTP and AMQP", .wholeProduct, .timeLimit(.minutes(30)))
struct MemoryTests {
    private struct Client {
        let web: HTTPFleet
        let server: EmbeddingServer
        let settings: [String: String]
        /// Of the token `tutor`.
        let secret, principal: String

        static func use(servers: Int = 1, _ body: (Client) async throws -> Void) async throws {
            try await EmbeddingServer.use { server, url in
                let settings = [
                    "GAIA_MEMORY_URL": url, "GAIA_MEMORY_MODEL": "small", "GAIA_MEMORY_QUERY_MS": "60000",
                    "GAIA_MEMORY_DIMENSIONS": "\(EmbeddingServer.dimensions)", "GAIA_LOG_LEVEL": "debug",
                ]
                try await HTTPFleet.use(servers: servers, workers: 0, settings: settings) { web in
                    let secret = try await web.addToken("tutor", "memory", "enqueue:memory")
                    let statement = PostgresStatement(
                        name: "principal", sql: "select principal from gaia.token where name = 'tutor'")
                    let principal: String = try await web.fleet.store.pool.execute(statement).single().get(0)
                    try await body(
                        Client(web: web, server: server, settings: settings, secret: secret, principal: principal))
                }
            }
        }

        @discardableResult
        func callAsFunction(
            _ method: String, _ path: String, _ body: String? = nil, as other: String? = nil, at server: Int = 0
        )
            async throws -> HTTPAnswer
        {
            try await web.http.send(
                method, "\(web.servers[server].url)/memories\(path)", body: body,
                authorization: "Bearer \(other ?? secret)", headers: [("X-Gaia-Principal", principal)])
        }

        func add(_ content: String, _ more: String = "") async throws -> Int {
            let answer = try await self("POST", "", #"{"user": "ada", "content": "\#(content)"\#(more)}"#)
            return try #require(answer.json["memory"]?["id"]?.int, "\(answer)")
        }

        func find(_ query: String, at server: Int = 0) async throws -> [Int] {
            try await self("POST", "/search", #"{"user": "ada", "query": "\#(query)"}"#, at: server).ids
        }

        func gaia(_ arguments: String...) async throws -> String {
            try await Program.run(
                try Program.gaia, arguments, environment: web.fleet.place.environment.merging(settings) { $1 }
            ).output
        }

        /// Publishes a job, and returns its result.
        func job(_ verb: String, _ key: String, _ payload: String, subject: String? = nil) async throws -> String {
            let correlation = UUID().uuidString
            let job = Job(
                type: try JobType(validating: "memory.\(verb).v1"), key: key, payload: Array(payload.utf8),
                replyTo: web.fleet.mailbox.replyQueue, correlationID: correlation, subject: subject ?? principal)
            try await web.fleet.enqueue([job])
            @Sendable func reply(_ contents: Mailbox.Contents) -> ReceivedMessage? {
                contents.replies.first { $0.delivery.properties.correlationID == correlation }
            }
            let contents = try await web.fleet.mailbox.wait(for: "the result of \(key)") { reply($0) != nil }
            return try #require(reply(contents)?.document["data"]).text()
        }
    }

    @Test("Memories can be stored, listed, changed and deleted, and only by their principal")
    func lifecycle() async throws {
        try await Client.use { client in
            let body =
                #"{"user": "ada", "content": "Has a cat", "tags": ["pet"], "metadata": {"n": 12345678901234567890}}"#
            let first = try await client("POST", "", body)
            #expect(first.status == 201 && first.text.contains("12345678901234567890"))
            #expect(try await client("POST", "", body).status == 200)
            let cat = try #require(first.json["memory"]?["id"]?.int)
            let tea = try await client.add("Likes tea", #", "type": "preference", "session": "s1""#)

            let page = try await client("GET", "?user=ada&limit=1")
            #expect(page.ids == [tea] && page.json["next"]?.int == tea)
            let last = try await client("GET", "?user=ada&limit=1&after=\(tea)")
            #expect(last.ids == [cat] && last.json["next"] == nil)
            for (filter, ids) in [
                ("tags=pet", [cat]), ("tags=pet,x", []), ("type=preference", [tea]), ("session=s1", [tea]),
                ("since=2020-01-01T00:00:00Z", [tea, cat]), ("until=2020-01-01T00:00:00%2B01:00", []),
            ] {
                #expect(try await client("GET", "?user=ada&\(filter)").ids == ids, "\(filter)")
            }

            let eve = try await client.web.addToken("eve", "memory")
            for (method, body) in [("GET", nil), ("PATCH", #"{"content": "x"}"#)] {
                #expect(try await client(method, "/\(cat)", body, as: eve).isProblem(404))
            }
            for path in ["/\(cat)", "?user=ada"] {
                #expect(try await client("DELETE", path, as: eve).json["deleted"]?.int == 0)
            }
            for path in ["?user=ada", "/context?user=ada&about=cat"] {
                #expect(try await client("GET", path, as: eve).ids == [])
            }

            #expect(
                try await client("PATCH", "/\(cat)", #"{"content": "Has a dog"}"#).json["tags"]?[0]?.string == "pet")
            #expect(try await [client.find("cat"), client.find("dogs")] == [[], [cat]])
            #expect(
                try await client("GET", "/context?user=ada&about=tea").json["text"]?.string?.hasSuffix("tea\n") == true)
            let count = try #require(try await client("GET", "/\(cat)").json["access_count"]?.int)
            #expect(try await client("GET", "/\(cat)").json["access_count"]?.int == count + 1)
            #expect(try await client("DELETE", "?user=ada").json["deleted"]?.int == 2)
            #expect(try await client("GET", "/\(tea)").isProblem(404))
        }
    }

    @Test("A user acts only as that user, a job only as its caller, and a new token inherits nothing")
    func principals() async throws {
        try await Client.use { client in
            let web = client.web
            let (ada, body) = (
                HTTPFleet.jwt("ada", "memory", "enqueue:memory"), #"{"user": "ada", "content": "Likes tea"}"#
            )
            let (bo, cat) = (HTTPFleet.jwt("bo", "memory", "enqueue:memory"), try await client.add("Has a cat"))
            #expect(try await client("POST", "", body, as: ada).status == 201)
            #expect(try await client("GET", "/\(cat)", as: ada).isProblem(404))
            for (method, path, body) in [
                ("POST", "", body), ("POST", "/search", #"{"user": "ada", "query": "tea"}"#), ("GET", "?user=ada", nil),
                ("GET", "/context?user=ada", nil), ("DELETE", "?user=ada", nil),
            ] {
                #expect(try await client(method, path, body, as: bo).isProblem(403, "name bo"), "\(method) \(path)")
            }

            try await web.fleet.store.remember(subsystems: ["memory"])
            let admin = HTTPFleet.token
            let (store, embed) = (
                #""memory.store.v1", "payload": \#(body)"#,
                #""memory.embed.v1", "payload": {"model": "m", "dimensions": 1}"#
            )
            let jobs: [(secret: String, job: String, subject: String?, isAccepted: Bool)] = [
                (client.secret, store, "user:ada", false), (client.secret, store, nil, false),
                (HTTPFleet.jwt(client.principal, "memory", "enqueue:memory"), store, nil, false),
                (admin, embed, nil, false),
                (client.secret, store, client.principal, true), (admin, store, "user:ada", true),
            ]
            for (number, (secret, job, subject, isAccepted)) in jobs.enumerated() {
                let more = subject.map { #", "subject": "\#($0)""# } ?? ""
                let answer = try await web.http.send(
                    "POST", web.url + "/v1/jobs", body: #"{"key": "k\#(number)", "type": \#(job)\#(more)}"#,
                    authorization: "Bearer \(secret)")
                #expect(answer.status / 100 == (isAccepted ? 2 : 4), "\(number): \(answer)")
            }

            _ = try await client.gaia("token", "remove", "tutor", "--all")
            #expect(try await client("GET", "?user=ada", as: web.addToken("tutor", "memory")).ids == [])
        }
    }

    @Test("Searches that take all connections of their subsystem do not delay another subsystem", .long)
    func slowSearches() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                _ = try await programs.serve("worker", "worker", ["GAIA_WORKER_SUBSYSTEMS": "memory,usability"])
                try await fleet.store.pool.withConnection { session in
                    try await session.script(
                        "begin; lock table gaia.memory_user; savepoint s; lock table usability.rating")
                    let query = Array(#"{"user": "ada", "query": "cat"}"#.utf8)
                    try await fleet.enqueue(
                        (1...4).map {
                            Job(type: "memory.search.v1", key: "s\($0)", payload: query, subject: "user:\($0)")
                        })
                    let waiters = PostgresStatement(
                        name: "waiters",
                        sql: """
                            select from pg_locks
                            where not granted and relation in ('gaia.memory_user'::regclass, 'usability.rating'::regclass)
                            and database = (select oid from pg_database where datname = current_database())
                            """)
                    try await eventually("three searches to wait") { try await session.execute(waiters).count == 3 }
                    let rating =
                        #"{"app": "maths", "class": "7b", "learner": "u17", "lesson": "fractions", "rating": 2}"#
                    try await fleet.enqueue([Job(type: "usability.rate.v1", key: "other", payload: Array(rating.utf8))])
                    // Its result alone proves nothing: it would also come after the searches have timed out.
                    try await eventually("the rating to have a fourth connection") {
                        try await session.execute(waiters).count == 4
                    }
                    try await session.script("rollback to s")
                    #expect(try await fleet.mailbox.result(of: "other").outcome == "succeeded")
                    try await session.script("rollback")
                }
            }
        }
    }

    @Test("Bad requests get an error that says what to do, and store nothing")
    func badInput() async throws {
        func content(_ text: String) -> String { #"{"user": "ada", "content": "\#(text)"}"# }
        func search(_ more: String) -> String { #"{"user": "ada", "query": "x", \#(more)}"# }
        let cases: [(method: String, path: String, body: String?, status: Int, words: String)] = [
            ("POST", "", content(String(repeating: "x", count: 1 << 20)), 413, "split the text"),
            ("POST", "", content(String(repeating: "ü", count: 4_001)), 422, "8002 bytes"),
            ("POST", "", content(" "), 422, "is empty"), ("POST", "", content(#"a\u0000"#), 422, "NUL"),
            ("POST", "", #"{"content": "x"}"#, 422, "'user' is missing"), ("POST", "", "{", 400, ""),
            ("POST", "", #"{"user": "a", "content": "x", "language": "elvish"}"#, 422, "german"),
            ("POST", "", #"{"user": "a", "content": "x", "metadata": []}"#, 422, "must be an object"),
            ("POST", "", #"{"user": "a", "content": "x", "replaces": 7}"#, 404, "check 'replaces'"),
            ("POST", "/search", #"{"user": "ada", "query": ""}"#, 422, "is empty"),
            ("POST", "/search", search(#""tag": "a""#), 422, "'tag' is not a member"),
            ("POST", "/search", search(#""limit": 0"#), 422, "from 1 to 100"),
            ("POST", "/search", search(#""vector": [1, 2], "model": "small""#), 422, "small (70 numbers)"),
            ("POST", "/search", search(#""vector": [1, 2]"#), 422, "both"),
            ("POST", "/search", search(#""mode": "text", "min_similarity": 0.5"#), 422, "vector or fused"),
            ("GET", "/context?user=a&about=x&min_similarity=nan", nil, 400, "from -1 to 1"),
            ("POST", "", #"{"user": "a", "content": "x", "happened_at": "0001-01-01T00:00:00Z"}"#, 422, "1900"),
            ("GET", "", nil, 400, "'user' is missing"), ("DELETE", "", nil, 400, "'user' is missing"),
            ("DELETE", "?user=ada&type=fact", nil, 400, "no query parameter 'type'"),
            ("GET", "?user=a%00", nil, 400, "control characters"), ("GET", "?user=a&since=monday", nil, 400, "a time"),
            ("GET", "/context?user=a&budget=0", nil, 400, "from 1"), ("GET", "/one", nil, 404, "the id"),
        ]
        try await Client.use { client in
            for (method, path, body, status, words) in cases {
                let answer = try await client(method, path, body)
                #expect(answer.isProblem(status, words), "\(method) \(path) \(body?.prefix(80) ?? ""): \(answer)")
            }
            #expect(try await client.web.count("memory_user") == 0)
        }
    }

    @Test("After a deletion the text is in no table, log or search, also if jobs had it", arguments: [false, true])
    func deletion(ofUser: Bool) async throws {
        try await Client.use(servers: 2) { client in
            let worker = try await client.web.programs.serve("worker", "worker", client.settings)
            let payload = #"{"user": "ada", "content": "The cat is called Zanzibar"}"#
            #expect(try await client.job("store", "store", payload).contains(#""created":true"#))
            let id = try await eventually("the vector") { try await client.find("kitten", at: 1).first }
            let query = #"{"user": "ada", "query": "kitten"}"#
            #expect(try await client.job("search", "search", query).contains("Zanzibar"))
            #expect(try await !client.job("search", "other", query, subject: "user:eve").contains("Zanzibar"))

            #expect(try await client("DELETE", ofUser ? "?user=ada" : "/\(id)").json["deleted"]?.int == 1)

            #expect(try await client.find("kitten Zanzibar", at: 1) == [])
            #expect(try await client.job("store", "store", payload).contains(#""deleted":true"#))
            #expect(try await client.job("search", "search", query).contains(#""deleted":true"#))
            let dump = try await Program.run("pg_dump", ["--data-only", client.web.fleet.place.databaseURL])
            #expect(dump.output.contains("memory.store.v1"), "\(dump.output.prefix(500))")
            for text in [dump.output] + (client.web.servers.map(\.process) + [worker]).map(\.capturedOutput) {
                #expect(!text.lowercased().contains("zanzibar"))
            }
            #expect(try await client.web.count("memory_vector") == 0)
        }
    }

    @Test("If a worker is killed while it embeds a batch, another one embeds it", .long)
    func killedWorker() async throws {
        let silent = try LoopbackSocket.listening()
        defer { silent.shutdown() }
        try await Client.use { client in
            let settings = client.settings.merging(["GAIA_MEMORY_URL": "http://127.0.0.1:\(silent.port)/"]) { $1 }
            let first = try await client.web.programs.serve("worker", "first", settings)
            let id = try await client.add("cat")
            let call = try await onThread { try silent.accept() }
            try first.signal(SIGKILL)
            _ = try await client.web.programs.serve("worker", "second", client.settings)
            try await eventually("the vector") { try await client.find("kitten") == [id] }
            withExtendedLifetime(call) {}
        }
    }

    @Test("A limit of the fleet holds back the calls to the embedding service", .long)
    func limit() async throws {
        try await Client.use { client in
            _ = try await client.gaia("limit", "close", "api.host.127.0.0.1", "--for", "1h")
            _ = try await client.web.programs.serve("worker", "worker", client.settings)
            _ = try await client.add("cat")
            let waiting = PostgresStatement(name: "test", sql: "select from gaia.backlog where state = 'limited'")
            try await eventually("the job to wait for the limit") {
                try await !client.web.fleet.store.pool.execute(waiting).isEmpty
            }
            #expect(client.server.requests.value.isEmpty)
        }
    }
}

extension HTTPAnswer {
    /// Of the memories in the response.
    fileprivate var ids: [Int] { json["memories"]?.array?.compactMap { $0["id"]?.int } ?? [-status] }
}

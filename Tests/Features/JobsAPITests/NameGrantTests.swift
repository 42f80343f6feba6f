import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("HTTP API: the names that a token's job touches", .wholeProduct, .timeLimit(.minutes(30)))
struct NameGrantTests {
    private struct Client {
        let web: HTTPFleet
        let token: String

        init(_ web: HTTPFleet, token: String) { (self.web, self.token) = (web, token) }

        init(_ web: HTTPFleet, _ grants: String...) async throws {
            self.init(web, token: try await web.addToken("t\(UInt32.random(in: 0...UInt32.max))", grants))
        }

        func post(_ body: String, to path: String = "/v1/jobs") async throws -> HTTPAnswer {
            try await web.http.send("POST", web.url + path, body: body, authorization: "Bearer \(token)")
        }

        /// - Returns: the grant that is missing, or the code of another error, or `ok`.
        func lacks(_ body: String, at path: String = "/v1/jobs") async throws -> String {
            let answer = try await post(body, to: path)
            return answer.json["grant"]?.string ?? answer.json["code"]?.string
                ?? ([200, 202].contains(answer.status) ? "ok" : "\(answer)")
        }
    }

    /// A type of an application, with all four marks.
    private struct Export: JobParameters {
        static let type: JobType = "test.export.v1"
        static let schema = JSONSchema.inferred(from: Self.self).marking("sources", as: .readPath)
            .marking("target", as: .writePath).marking("login", as: .credential).marking("tool", as: .command)

        var sources: [String]?
        var target, login, tool: String?

        static let definition = JobDefinition(Self.self, summary: "fails", retry: .never) { (_, _) -> Void in
            throw JobFailure(.permanent, code: "no", message: "no")
        }
    }

    /// The job is delayed, so it needs no queue.
    private func job(_ type: String, _ payload: String, _ more: String = #", "delay_ms": 3600000"#) -> String {
        #"{"type": "\#(type)", "key": "k\#(UInt64.random(in: 0...UInt64.max))", "payload": \#(payload)\#(more)}"#
    }

    private func request(file: String) -> String {
        #"{"url": "https://example.org/", "response": "file", "file": "\#(file)"}"#
    }

    // MARK: Paths, credentials and commands

    @Test("A token with only enqueue:api cannot replace a file, by any route, although no worker has started")
    func payroll() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            try await web.fleet.store.remember(subsystems: ["api"])
            let mallory = try await Client(web, "enqueue:api", "read:api", "operate")
            let payload = request(file: "data:payroll.csv")
            let (one, harmless) = (job("api.request.v1", payload), job("api.request.v1", #"{"url": "http://a/"}"#))
            for body in [
                one, job("api.request.v1", payload, ""), #"{"jobs": [\#(harmless), \#(one)]}"#,
                job("api.request.v1", payload, #", "after": ["api/first"]"#),
                job("api.request.v1", payload, #", "cron": {"every": "@daily"}"#),
                job("api.request.v1", payload, #", "group": "g", "debounce_ms": 5000"#),
            ] {
                #expect(try await mallory.lacks(body) == "write-file:data:payroll.csv", "\(body)")
            }
            #expect(try await web.count("job") + web.count("cron") == 0)
            // The fleet chooses the file of this result, so it needs no grant.
            let spilled = job("api.request.v1", #"{"url": "http://a/", "response": "file"}"#)
            #expect(try await mallory.lacks(spilled) == "ok")
            #expect(try await Client(web, "enqueue:api", "write-file:data:payroll.csv").lacks(one) == "ok")
        }
    }

    @Test("Each path of a built-in type needs its grant, however it is spelled")
    func paths() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            try await web.fleet.store.remember(subsystems: ["api", "file", "network", "browser"])
            let app = try await Client(web, "enqueue:*", "read-file:data:in/*", "write-file:data:out/*")
            let url = #""url": "https://example.org/""#
            let cases: [(type: String, payload: String, lacks: String)] = [
                ("file.read", #""path": "data:in/a""#, "ok"), ("file.read", #""path": "data:out/a""#, "ok"),
                ("file.read", #""path": "data:./in//a""#, "ok"),
                ("file.read", #""path": "data:inner""#, "read-file:data:inner"),
                ("file.read", #""path": "other:in/a""#, "read-file:other:in/a"),
                ("file.read", #""p\u0061th": "data:\u0078//./y""#, "read-file:data:x/y"),
                ("file.read", #""path": "data:my file""#, "read-file:data:my*"),
                ("file.read", #""path": "data:in/../secret""#, "invalid_job"),
                ("file.read", #""path": "data:in\/\u002e.\/secret""#, "invalid_job"),
                ("file.list", #""path": "data:in", "glob": "**/*", "depth": 5"#, "ok"),
                ("file.list", #""path": "data:", "glob": "in/*""#, "read-file:data:*"),
                ("file.delete", #""path": "data:out/a", "recursive": true"#, "ok"),
                ("file.delete", #""path": "data:out/.", "recursive": true"#, "write-file:data:out"),
                ("file.copy", #""from": "data:in/a", "to": "data:out/a""#, "ok"),
                ("file.copy", #""from": "data:out/a", "to": "data:in/a""#, "write-file:data:in/a"),
                ("file.copy", #""from": "data:x", "to": "data:out/a""#, "read-file:data:x"),
                ("file.move", #""from": "data:in/a", "to": "data:out/a""#, "write-file:data:in/a"),
                ("network.download", #"\#(url), "path": "data:in/a""#, "write-file:data:in/a"),
                ("browser.visit", #"\#(url), "screenshot": {"file": "data:x"}"#, "write-file:data:x"),
                ("browser.visit", #"\#(url), "download": {"file": "data:x"}"#, "write-file:data:x"),
                ("browser.visit", #"\#(url), "page": {"sign_in": "shop"}"#, "credential:use-sign-in/shop"),
                (
                    "browser.script",
                    #""steps": [{"do": "goto", \#(url)}, {"do": "upload", "selector": "a", "files": ["data:x"]}]"#,
                    "read-file:data:x"
                ),
                ("browser.visit", #"\#(url), "pdf": {"file": "data:x"}"#, "write-file:data:x"),
                (
                    "browser.script", #""steps": [{"do": "goto", \#(url)}, {"do": "pdf", "file": "data:x"}]"#,
                    "write-file:data:x"
                ),
            ]
            for (type, payload, lacks) in cases {
                #expect(try await app.lacks(job("\(type).v1", "{\(payload)}")) == lacks, "\(type) \(payload)")
            }
            for twice in [#""path": "data:in/a", "path": "data:x""#, #""path": "data:x", "p\u0061th": "data:in/a""#] {
                #expect(try await app.post(job("file.read.v1", "{\(twice)}")).status >= 400, "\(twice)")
            }
        }
    }

    @Test("The marks of an application's type count in new jobs, changed payloads and runs of a schedule")
    func ownType() async throws {
        try await HTTPFleet.use(definitions: [Export.definition]) { web in
            let app = try await Client(
                web, "enqueue:test", "read:test", "operate", "write-file:data:out", "credential:shop-*", "command:zip")
            let allowed = #"{"sources": ["data:out/a"], "target": "data:out/b", "login": "shop-eu", "tool": "zip"}"#
            let refused = [
                (#"{"sources": ["data:out/a", "data:outer"]}"#, "read-file:data:outer"),
                (#"{"target": "data:x"}"#, "write-file:data:x"), (#"{"login": "bank"}"#, "credential:bank"),
                (#"{"tool": "zipper"}"#, "command:zipper"),
            ]
            let failed = try await web.post(#"{"type": "test.export.v1", "key": "k", "payload": {}}"#, "?wait=60")
            #expect(failed.json["state"]?.string == "discarded", "\(failed)")
            for (payload, lacks) in refused {
                #expect(try await app.lacks(job("test.export.v1", payload)) == lacks)
                for member in ["payload", "patch"] {
                    #expect(try await app.lacks(#"{"\#(member)": \#(payload)}"#, at: "/v1/jobs/test/k/retry") == lacks)
                }
                let schedule =
                    #"{"type": "test.export.v1", "key": "s", "payload": \#(payload), "cron": {"every": "@yearly"}}"#
                #expect(try await web.post(schedule).status == 202)
                #expect(try await app.lacks("{}", at: "/v1/schedules/s/run") == lacks)
            }
            let blind = try await Client(web, "enqueue:test", "operate").post("{}", to: "/v1/schedules/s/run")
            #expect(blind.isProblem(403, "read:test.export.v1") && !blind.text.contains("zipper"), "\(blind)")
            #expect(try await web.count("job") == 1)
            #expect(try await app.lacks(job("test.export.v1", allowed)) == "ok")
            #expect(try await app.lacks(#"{"patch": \#(allowed)}"#, at: "/v1/jobs/test/k/retry") == "ok")

            // A user's JWT has only the paths that it names.
            let own = job("test.export.v1", #"{"target": "data:ada/a"}"#)
            #expect(try await Client(web, token: HTTPFleet.jwt("ada", "*")).lacks(own) == "write-file:data:ada/a")
            #expect(try await Client(web, token: HTTPFleet.jwt("ada", "*", "write-file:data:ada")).lacks(own) == "ok")
        }
    }

    // MARK: Keys, groups and runs

    @Test("A token for one type cannot take a child's key, hold up a group or join a run, unless that is granted")
    func sharedNames() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            try await web.fleet.store.setMode(.fair, of: "test")
            let one = try await Client(web, "enqueue:test.work.v1")
            let whole = try await Client(web, "enqueue:test", "enqueue:gaia")
            let granted = try await Client(web, "enqueue:test.work.v1", "key:order-*", "group:customer-7", "run:may")
            let cases: [(Client, key: String, more: String, lacks: String)] = [
                (one, "order-7/0", "", "key:order-7/0"), (whole, "order-7/0", "", "key:order-7/0"),
                (one, "test/a", "", "key:test/a"), (one, "test.other.v1/a", "", "key:test.other.v1/a"),
                (one, "order-7", "", "ok"), (one, "test.work.v1/a", "", "ok"), (whole, "test/a", "", "ok"),
                (granted, "order-7/0", "", "ok"), (granted, "invoice/0", "", "key:invoice/0"),
                (one, "g1", #", "group": "customer-7""#, "group:customer-7"),
                (granted, "g1", #", "group": "customer-70""#, "group:customer-70"),
                (one, "g1", #", "group": "test.work.v1/customer-7""#, "ok"),
                (whole, "g2", #", "group": "customer-7""#, "ok"), (granted, "g3", #", "group": "customer-7""#, "ok"),
                (one, "r1", #", "run": "may""#, "run:may"), (whole, "r1", #", "run": "may""#, "run:may"),
                (one, "r1", #", "run": "test/may""#, "run:test/may"),
                (one, "r1", #", "run": "test.work.v1/may""#, "ok"),
                (whole, "r2", #", "run": "gaia/may""#, "ok"), (granted, "r3", #", "run": "may""#, "ok"),
                (
                    Client(web, token: HTTPFleet.jwt("ada", "enqueue:test.work.v1")), "a/b",
                    #", "run": "may", "group": "g""#, "ok"
                ),
                (one, "s1", #", "subject": "acme""#, "ok"), (one, "u1", #", "after": ["test/a"]"#, "read:test"),
            ]
            for (client, key, more, lacks) in cases {
                let body = workJSON(key, "a", #", "delay_ms": 86400000"# + more)
                #expect(try await client.lacks(body) == lacks, "\(body)")
            }
            #expect(try await web.count("job") == cases.count { $0.lacks == "ok" })
            let refusal = try await one.post(workJSON("order-7/1"))
            #expect(refusal.isProblem(403, "use the key 'test.work.v1/order-7/1', which needs no grant"), "\(refusal)")
            #expect(try await granted.post("{}", to: "/v1/runs/may/cancel").status == 403)
        }
    }

    @Test("A new token gets no name that its creator lacks")
    func newTokens() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            let creator = try await Client(
                web, "operate", "write-file:data:out/*", "read-file:data:in", "key:order-*", "lock:a", "credential:a*")
            let cases = [
                ("write-file:data:out/a*", 200), ("read-file:data:out/*", 200), ("read-file:data:in/a/*", 200),
                ("key:order-7/*", 200), ("lock:a", 200), ("write-file:data:out*", 403), ("write-file:data:out", 403),
                ("read-file:data:out*", 403), ("read-file:data:in*", 403), ("write-file:data:in", 403),
                ("write-file:*", 403), ("key:order*", 403), ("lock:a*", 403), ("lock:a/b", 403), ("run:order-7", 403),
                ("credential:*", 403), ("write-file:data:out/../*", 422), ("credential:a*b", 422),
            ]
            for (number, (grant, status)) in cases.enumerated() {
                let body =
                    #"{"secret": "gaia_\#(String(repeating: "a", count: 62))\#(number + 10)", "grants": ["\#(grant)"]}"#
                let answer = try await creator.post(body, to: "/v1/tokens/new-\(number)")
                #expect(answer.status == status, "\(grant): \(answer)")
            }
        }
    }
}

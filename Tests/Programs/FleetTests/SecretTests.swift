import FleetBroker
import FleetModel
import FleetStack
import FleetTestKit
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("Secrets in a fleet", .timeLimit(.minutes(30)))
struct SecretTests {
    private static let value = "hunter2-and-more"
    private static let stars = String(repeating: "*", count: value.count)

    /// A job, and a text that its record must have. `HOST` is a server that returns the headers that it gets.
    private static let jobs: [(type: String, payload: String, expected: String)] = [
        ("api.request.v1", #"{"url":"http://HOST/echo",HEADER}"#, "Bearer \(stars)"),
        ("api.request.v1", #"{"url":"http://HOST/echo",HEADER,"expected_status":[201]}"#, "Bearer \(stars)"),
        ("api.request.v1", #"{"url":"http://HOST/echo",HEADER,"file":"data:call","response":"file"}"#, "succeeded"),
        ("api.request.v1", #"{"url":"http://OTHER/echo",HEADER}"#, "secret.not-allowed"),
        ("api.request.v1", #"{"url":"http://HOST/echo","secrets":{"A":"{tokem}"}}"#, "secret.unknown"),
        ("network.download.v1", #"{"url":"http://HOST/echo",HEADER,"path":"data:download"}"#, "succeeded"),
        ("network.download.v1", #"{"url":"http://OTHER/echo",HEADER,"path":"data:no"}"#, "secret.not-allowed"),
        ("browser.visit.v1", #"{"url":"http://HOST/echo","page":{HEADER},"want":["text"]}"#, "Bearer \(stars)"),
        ("browser.visit.v1", #"{"url":"http://HOST/echo","page":{HEADER},"screenshot":{}}"#, "secret.on-page"),
        ("browser.visit.v1", #"{"url":"http://OTHER/echo","page":{HEADER}}"#, "secret.not-allowed"),
        ("process.run.v1", #"{"executable":"/usr/bin/env",VARIABLE}"#, "A=Bearer \(stars)"),
        ("process.run.v1", #"{"executable":"/usr/bin/env",VARIABLE,"output_bytes":16}"#, #""A=Bearer *******""#),
        ("process.run.v1", #"{"executable":"/usr/bin/env",VARIABLE,"expected_exit":[1]}"#, "A=Bearer \(stars)"),
        ("process.run.v1", #"{"executable":"/usr/bin/env",VARIABLE,"stdout_file":"data:program"}"#, "succeeded"),
        ("process.run.v1", #"{"executable":"/usr/bin/sort",VARIABLE}"#, "secret.not-allowed"),
        // The other host of a redirect does not get the header. It is not bound, so its answer would not be masked.
        ("api.request.v1", #"{"url":"http://HOST/to?url=http://OTHER/echo",HEADER,"follow_redirects":1}"#, "succeeded"),
        // A program prints a secret that is not bound to it.
        (
            "process.run.v1",
            #"{"executable":"/usr/bin/env","arguments":["printf","Bearer hunter%s-and-more","2"],"stdout_file":"data:unbound"}"#,
            "succeeded"
        ),
        // Each of these texts is cut in the middle of the secret.
        (
            "browser.visit.v1",
            visit(
                "console.error('x'.repeat(492) + s); alert('x'.repeat(492) + s); "
                    + "document.body.innerHTML = `<a href=/>${'x'.repeat(192)}${s}</a>`",
                #""want":["links","console_errors"]"#), "x********"
        ),
        ("browser.visit.v1", visit("throw new Error('x'.repeat(484) + s)", #""want":["text"]"#), "x********"),
        ("browser.visit.v1", visit("document.body.innerHTML = `<input value=${s}>`"), "secret.on-page"),
        ("browser.visit.v1", visit("document.body.attachShadow({mode: 'open'}).append(s)"), "secret.on-page"),
        (
            "browser.visit.v1",
            visit("document.body.innerHTML = '<iframe></iframe>'; frames[0].document.body.append(s)"), "secret.on-page"
        ),
        // A host that is not bound redirects to one that returns the secret.
        (
            "network.download.v1",
            #"{"url":"http://OTHER/to?url=http://HOST/reverse?text=erom-dna-2retnuh","path":"data:redirected"}"#,
            "succeeded"
        ),
        // A bound host puts the secret into a redirect. The other host returns what it got backwards, which no mask finds.
        (
            "network.download.v1",
            #"{"url":"http://HOST/leak?url=http://OTHER/reverse?text=",HEADER,"path":"data:leaked"}"#, "succeeded"
        ),
        (
            "browser.visit.v1",
            visit("document.body.innerHTML = `<form><input name=matches><input name=shadowRoot value=${s}></form>`"),
            "secret.on-page"
        ),
        // The job names no secret, but the page shows one.
        (
            "browser.visit.v1",
            #"{"url":"http://HOST/echo","evaluate":"document.body.append('hunter' + '2-and-more')","screenshot":{}}"#,
            "secret.on-page"
        ),
    ]

    /// Returns the payload of a browser job that runs `script`. The script can read the secret from the variable `s`.
    private static func visit(_ script: String, _ members: String = #""screenshot":{}"#) -> String {
        let start = "const s = document.body.textContent.match(/Bearer ([a-z0-9-]+)/)[1]"
        return #"{"url":"http://HOST/echo","page":{HEADER},"evaluate":"{ \#(start); \#(script); 1 }",\#(members)}"#
    }

    @Test("A secret reaches its hosts and programs, and no ledger, log or file")
    func secrets() async throws {
        let server = try Program.start(
            "python3", ["\(packageRoot)/Tests/Subsystems/APISubsystemTests/Resources/server.py"])
        defer { try? server.signal(SIGKILL) }
        try #require(await server.awaitOutput(containing: "\n", within: testTimeout))
        let port = server.capturedOutput.prefix(while: \.isNumber)
        let directory = FileManager.default.temporaryDirectory.appending(path: "gaia-secrets-\(UUID())").path
        try FileManager.default.createDirectory(atPath: "\(directory)/data", withIntermediateDirectories: true)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        try "\(Self.value)\n".write(toFile: "\(directory)/token", atomically: false, encoding: .utf8)
        let settings = [
            "GAIA_WORKER_SECRETS":
                "token=file:\(directory)/token http://127.0.0.1:\(port), other=env:GAIA_SECRET_A /usr/bin/env",
            "GAIA_SECRET_A": "hunter2-and-less", "GAIA_FILE_ROOTS": "data=\(directory)/data",
            "GAIA_API_ALLOW": "localhost,127.0.0.1", "GAIA_NETWORK_ALLOW": "localhost,127.0.0.1",
            "GAIA_BROWSER_ALLOW": "127.0.0.1",
            "GAIA_PROCESS_EXECUTABLES": "/usr/bin/env,/usr/bin/sort", "GAIA_PROCESS_VARIABLES": "A",
            "GAIA_LOG_LEVEL": "debug",
        ]
        // `gaia web` has the setting too, but not the values.
        try await HTTPFleet.use(workers: 0, settings: settings.filter { $0.key == "GAIA_WORKER_SECRETS" }) { web in
            let worker = try await web.programs.serve("worker", "worker", settings)
            for (number, job) in Self.jobs.enumerated() {
                let payload = job.payload.replacing("HOST", with: "127.0.0.1:\(port)")
                    .replacing("OTHER", with: "localhost:\(port)")
                    .replacing("HEADER", with: #""secrets":{"Authorization":"Bearer {token}"}"#)
                    .replacing("VARIABLE", with: #""secrets":{"A":"Bearer {other}"}"#)
                let type = try JobType(validating: job.type)
                try await web.fleet.enqueue([Job(type: type, key: "k\(number)", payload: Array(payload.utf8))])
                let record = try await Self.ended("k\(number)", web)
                #expect(record.contains(job.expected) && !record.contains("hunter2"), "\(record)")
            }
            let log = try await web.get("/v1/jobs/process/k11/logs").text
            #expect(log.contains("A=Bearer \(Self.stars)"), "\(log)")
            for name in ["call", "download", "program", "unbound"] {
                let text = try String(contentsOfFile: "\(directory)/data/\(name)", encoding: .utf8)
                #expect(text.contains("Bearer \(Self.stars)"), "\(text)")
            }
            for name in ["redirected", "leaked"] {
                let text = try String(contentsOfFile: "\(directory)/data/\(name)", encoding: .utf8)
                #expect(text == Self.stars, "\(name)")
            }
            #expect(!worker.capturedOutput.contains("hunter2"))
        }
    }

    @Test("A viewer sees no credential header, and cannot replace one with its mask")
    func viewers() async throws {
        let definition = Work.definition(Recorder()) { _, context -> String in
            _ = try await context.step("sign in") { ["Set-Cookie": "hunter2"] }
            throw JobFailure(.permanent, code: "no", message: "no")
        }
        try await HTTPFleet.use(definitions: [definition]) { web in
            let payload = #"{"text":"a","headers":{"Authorization":"hunter2"}}"#
            try await web.fleet.enqueue([
                Job(type: Work.type, key: "k", payload: Array(payload.utf8)),
                Job(type: Work.type, key: "dead", payload: Array(payload.dropLast().utf8)),
            ])
            #expect(try await Self.ended("k", web).contains("hunter2"))
            try await eventually("a dead letter") { try await web.fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
            let admin = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            let (status, output) = try await Program.run(
                try Program.gaia,
                ["cron", "set", "s", "--every", "0 0 29 2 *", "--type", Work.type.name, "--payload", payload],
                environment: web.programs.environment)
            try #require(status.isSuccess, "\(output)")

            let token = try await web.addToken("viewer", "view", "operate", "enqueue:*")
            for path in ["/jobs/test/k", "/jobs/test/k/steps", "/job-records?key=k", "/schedules", "/schedules/s"] {
                let text = try await web.http.send("GET", "\(web.url)/v1\(path)", authorization: "Bearer \(token)").text
                #expect(text.contains("(hidden)") && !text.contains("hunter2"), "\(path): \(text)")
                #expect(try await web.get("/v1\(path)").text.contains("hunter2"), "\(path)")
            }
            let viewer = try await admin.signedIn(token)
            for path in [
                "/job?id=test/k", "/job?id=test/k&steps=0", "/job.json?id=test/k", "/job.json?id=test/k&step=sign%20in",
                "/schedules", "/schedules?name=s", "/messages",
            ] {
                let text = try await viewer.get(path).text
                #expect(text.contains("(hidden)") && !text.contains("hunter2"), "\(path): \(text)")
            }
            for (body, status) in [(#"{"patch":{"text":"b"}}"#, 403), ("{}", 200)] {
                let answer = try await web.http.send(
                    "POST", "\(web.url)/v1/jobs/test/k/retry", body: body, authorization: "Bearer \(token)")
                #expect(answer.status == status && !answer.text.contains("hunter2"), "\(answer)")
            }
            #expect(try await web.fleet.job("k")?.payload.contains("hunter2") == true)
        }
    }

    /// Waits for the end of a job, and returns its record as JSON.
    private static func ended(_ key: String, _ web: HTTPFleet) async throws -> String {
        try await eventually("the end of \(key)") { () -> String? in
            guard let record = try await web.fleet.job(key), record.finishedAt != nil else { return nil }
            return String(decoding: record.document, as: UTF8.self)
        }
    }
}

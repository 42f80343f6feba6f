import FeatureTestKit
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import TestSupport
import Testing
import WebTestKit

@Suite("Signing in with a code or an account", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct SignInTests {
    private static let kim = "kim.o'neil+7b@school.example"
    private static let site = "https://fleet.example"

    private func browser(_ web: HTTPFleet, after answer: HTTPAnswer? = nil) -> FormClient {
        FormClient(
            http: web.http, site: web.url,
            cookie: String((answer?.header("Set-Cookie") ?? "none=1").prefix { $0 != ";" }))
    }

    /// Asks again after a 503: a sign-in waits for the lock of another one for only a second.
    private func signIn(_ client: FormClient, _ form: String) async throws -> HTTPAnswer {
        try await eventually("the database to answer") { () -> HTTPAnswer? in
            let answer = try await client.post("/sign-in", form)
            return answer.status == 503 ? nil : answer
        }
    }

    private func device(_ web: HTTPFleet, _ verb: String, _ more: String...) async throws -> String {
        let run = try await Program.run(
            Program.gaia, ["token", "device", verb, Self.kim] + more,
            environment: web.fleet.place.environment.merging(["GAIA_PAGES_URL": Self.site]) { $1 })
        try #require(run.status.isSuccess, "\(run.output)")
        return run.output
    }

    /// What a scanner reads in a QR code that was printed as text.
    private func scan(_ output: String) async throws -> String {
        var rows: [String] = []
        for line in output.split(separator: "\n") where line.hasPrefix("    ") {
            for dark in ["█▀", "█▄"] {
                rows += Array(repeating: line.map { dark.contains($0) ? "1111" : "0000" }.joined(), count: 4)
            }
        }
        let path = temporaryDirectory("qr") + ".pbm"
        try "P1 \(rows.first?.count ?? 0) \(rows.count)\n\(rows.joined(separator: "\n"))\n".write(
            toFile: path, atomically: false, encoding: .utf8)
        defer { unlink(path) }
        return try await Program.run("zbarimg", ["--quiet", "--nodbus", path]).output
    }

    @Test("A code signs in one browser for 90 days, no link does without a click, and each device can be removed")
    func codes() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
            let (store, anybody) = (web.fleet.store, browser(web))
            let laptop = try await anybody.signedIn(web.addToken(Self.kim, "view"))
            let printed = try await device(web, "add")
            let code = String(try #require(printed.firstMatch(of: /\w{4}-\w{4}-\w{4}/)).0)
            #expect(try await scan(printed).contains("\(Self.site)/sign-in#code=\(code)"))
            #expect(
                try await web.http.send("GET", web.url + "/v1/status", authorization: "Bearer \(code)").status == 401)
            #expect(
                try await FormClient(http: web.http, site: web.url, cookie: "gaia-\(web.port)=\(code)").get("/jobs")
                    .status == 303)

            let typed = "code=" + code.lowercased().replacing("-", with: "+").replacing("0", with: "o")
            async let first = signIn(anybody, typed)
            let answers = try await [signIn(anybody, typed), first].sorted { $0.status < $1.status }
            #expect(answers[0].header("Set-Cookie")?.contains("Max-Age=7776000") == true)
            #expect(answers[1].status == 403 && answers[1].text.contains("already used"))
            let tablet = browser(web, after: answers[0])
            #expect(try await tablet.get("/jobs").status == 200)
            #expect(try await tablet.get("/sign-in").text.contains("Continue as"))
            let id = try #require(try await store.devices(of: Self.kim).last).id
            #expect(try await device(web, "list", "--json").contains(id))
            _ = try await device(web, "remove", id)
            try await eventually("the tablet to be signed out") { try await tablet.get("/jobs").status == 303 }

            for _ in 0...Authenticator.sessionsMax { _ = try await store.addCode(SignInCode(), for: Self.kim) }
            #expect(try await store.devices(of: Self.kim).count == 1 + Authenticator.sessionsMax)
            #expect(try await laptop.get("/jobs").status == 200)
            let (rotated, expired) = (SignInCode(), SignInCode())
            _ = try await store.addCode(rotated, for: Self.kim)
            try await store.rotateToken(Self.kim, secret: "new", keeping: .zero)
            _ = try await store.addCode(expired, for: Self.kim, lifetime: .zero)
            for wrong in [rotated.text, expired.text, "a.typo"] {
                let answer = try await anybody.post("/sign-in", "code=\(wrong)")
                #expect(answer.status == 403 && !answer.text.contains("token"))
            }
            try await pages(web)
        }
    }

    private func pages(_ web: HTTPFleet) async throws {
        let (ada, path) = (try await web.addToken("ada", "view", "operate"), web.url + "/v1/tokens/test-admin/devices")
        #expect(try await web.http.send("DELETE", path, authorization: "Bearer \(ada)").status == 403)
        let printed = try await device(web, "add")
        let link = "/sign-in#code=" + String(try #require(printed.firstMatch(of: /\w{4}-\w{4}-\w{4}/)).0)
        try await Visitor.use(web.url) { visitor in
            // The first visit stands for the preview of a link.
            for _ in 1...2 {
                try await visitor.open("/activity", showing: "add device")
                _ = try await visitor.tab.navigate(to: web.url + link)
                try await visitor.wait("$('[name=code]')?.value")
            }
            try await visitor.click("Sign in")
            try await visitor.sees(Self.kim, in: "body > footer")

            // Any site can send the browser to such a link.
            for path in ["/jobs", "/sign-in"] {
                _ = try await visitor.tab.navigate(to: "\(web.url)\(path)#token=\(HTTPFleet.token)")
                try await visitor.wait("$('[name=code]')?.value")
                #expect(try await visitor.value("window.isSubmitted") == "undefined")
                try await visitor.open("/jobs", showing: "")
                try await visitor.sees(Self.kim, in: "body > footer")
            }
        }
    }

    /// The stranger has begun a sign-in, so only the provider can tell that the codes are junk.
    private func flood(
        by stranger: (browser: FormClient, callback: String), during visits: [(browser: FormClient, callback: String)]
    ) async throws {
        let (client, junk) = (stranger.browser, stranger.callback.replacing("code=", with: "code=junk"))
        try await withThrowingTaskGroup(of: Void.self) { group in
            defer { group.cancelAll() }
            for _ in 0..<60 {
                group.addTask { while true { _ = try await client.get(junk) } }
            }
            for visit in visits {
                let answer = try await visit.browser.get(visit.callback)
                #expect(answer.header("Location") == "/jobs")
            }
        }
    }

    @Test("An account of a real provider signs in after a click, also in a flood, and no wrong answer does", .long)
    func accounts() async throws {
        let provider = try Program.start(
            ProcessInfo.processInfo.environment["GAIA_TEST_PYTHON"] ?? "python3",
            ["\(Program.root)/Tests/Web/FleetWebTests/Resources/openid-provider.py", Self.site + "/sign-in/callback"])
        defer { try? provider.signal(SIGKILL) }
        try #require(
            try await provider.awaitOutput(containing: "is ready", within: testTimeout), "\(provider.capturedOutput)")
        let origin = String(try #require(provider.capturedOutput.firstMatch(of: #/http://127[\d.:]+/#)).0)
        let settings = [
            "GAIA_PAGES_URL": Self.site, "GAIA_OIDC_ISSUER": origin + "/o", "GAIA_OIDC_CLIENT_ID": "gaia",
            "GAIA_OIDC_CLIENT_SECRET": "a+b %&c", "GAIA_PAGES_TIMEOUT_MS": "120000",
        ]
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            func begin(from header: (String, String)) async throws -> HTTPAnswer {
                try await web.http.send(
                    "GET", web.url + "/sign-in/account?next=/jobs", authorization: nil, headers: [header])
            }
            func visit(_ claims: String = "{}") async throws -> (browser: FormClient, callback: String) {
                _ = try await web.http.send("POST", origin + "/claims", body: claims)
                let start = try await begin(from: ("Referer", web.url + "/sign-in"))
                let back = try await web.http.send("GET", start.header("Location") ?? "", authorization: nil)
                return (
                    browser(web, after: start), String(try #require(back.header("Location")).dropFirst(Self.site.count))
                )
            }
            _ = try await web.addToken(Self.kim, "view")
            #expect(try await browser(web).get("/sign-in").text.contains(Self.site + "/sign-in/account"))
            let elsewhere = [
                ("Accept", "*/*"), ("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Site", "none"),
                ("Referer", web.url + "0/sign-in"),
            ]
            for header in elsewhere {
                let answer = try await begin(from: header)
                #expect(answer.header("Location")?.hasPrefix("/sign-in?") == true && answer.header("Set-Cookie") == nil)
            }
            var visits: [(browser: FormClient, callback: String)] = []
            for _ in 0...10 { visits.append(try await visit()) }
            try await flood(by: visits[0], during: Array(visits.dropFirst()))
            for claims in ["{}", #"{"email": null}"#] {
                let (stranger, (own, callback)) = try await (visit().browser, visit(claims))
                for other in [stranger, browser(web)] { #expect(try await other.get(callback).status == 403) }
                let answer = try await own.get(callback)
                #expect(answer.header("Location") == "/jobs", "\(web.servers[0].process.capturedOutput)")
                #expect(try await browser(web, after: answer).get("/jobs").text.contains("neil+7b@"))
                #expect(try await own.get(callback).status == 403)
            }
            let flaws = [
                #""forged": 1"#, #""iss": "x""#, #""aud": "x""#, #""aud": ["gaia", "x"]"#, #""nonce": "x""#,
                #""exp": 1"#,
                #""email_verified": false"#, #""email": "test-admin""#, #""email": "pupil@school.example""#,
                #""email": "\u212Aim.o'neil+7b@school.example""#, #""email": null, "sub": "x""#,
            ]
            for flaw in flaws {
                let (own, callback) = try await visit("{\(flaw)}")
                #expect(try await own.get(callback).status == 403, "\(flaw)")
            }
            let (own, callback) = try await visit()
            _ = try await provider.stop(grace: testTimeout)
            #expect(try await own.get(callback).status == 503)
        }
    }
}

import FleetModel
import Foundation
import Synchronization
import TestSupport
import Testing

@testable import BrowserSubsystem

/// The tests of the whole program use the database.
final class SignInsInMemory: SignInStore {
    private let contents = Mutex<[String: [UInt8]]>([:])

    func content(of name: String) -> [UInt8]? { contents.withLock { $0[name] } }

    func checkSaving() {}

    func save(_ content: [UInt8], as name: String, origins: [String], seconds: Int) -> String? {
        contents.withLock { $0[name] = content }
        return "2100-01-01T00:00:00Z"
    }
}

extension BrowserTests {
    @Suite("Saved sign-ins")
    struct SignInTests {
        private static let cookie = "cookie-0123456789"

        /// - Returns: the member `page` of a job that uses the sign-in.
        private func signIn(as name: String) async throws -> String {
            let server = try await PageServer.shared.value
            let output = try await BrowserFixture.shared.steps(
                on: "set-cookie?name=session&value=\(Self.cookie)",
                """
                {"do": "goto", "url": "\(server.url("account"))"}, {"do": "click", "selector": "#remember"},
                {"do": "wait", "text": "dark"}, {"do": "goto", "url": "http://localhost:\(server.port)/small"}
                """, with: #""save_sign_in": {"name": "\#(name)", "origins": ["\#(server.url(""))"]}"#)
            #expect(output.sign_in.origins.strings == ["http://127.0.0.1:\(server.port)"])
            return #""page": {"sign_in": "\#(name)"}"#
        }

        @Test("A later job has the cookies and the storage, and a job without the name does not")
        func use() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let (page, read) = (try await signIn(as: "use"), ##"{"do": "read", "selector": "#state"}"##)
            let output = try await fixture.steps(on: "account?id=signed-in", read, with: page)
            #expect(output.steps[1].value.string == "ada@example.org dark true")
            let other = try await fixture.steps(on: "account?id=signed-in", read)
            #expect(other.steps[1].value.string == "undefined undefined false")
            #expect(
                try await server.asked("signed-in").map { $0.headers["cookie"] } == ["session=\(Self.cookie)", nil])
        }

        @Test("A result loses the members that have a cookie or a stored token")
        func withheld() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.steps(
                on: "account#token", ##"{"do": "read", "selector": "#token"}, {"do": "screenshot"}"##,
                with: try await signIn(as: "withheld"))
            #expect(output.withheld.strings == ["steps.1.value", "steps.2.screenshot"])
            let visit = try await fixture.visit(
                VisitParameters(
                    url: server.url("headers"), want: [.text, .html], page: PageOptions(signIn: "withheld")))
            #expect(visit.withheld.strings == ["text", "html"] && !visit.json.contains(Self.cookie))
            let long = try await fixture.visit(
                VisitParameters(url: server.url("account#long"), want: [.html], page: PageOptions(signIn: "withheld")))
            #expect(long.withheld.strings == ["html"] && long.html.isAbsent)
        }

        @Test("Another port of the host gets no connection, although a browser would send it the cookies")
        func bound() async throws {
            let (fixture, other) = (try BrowserFixture.shared, try LoopbackSocket.bound())
            defer { withExtendedLifetime(other) {} }
            let (page, url) = (try await signIn(as: "bound"), "http://127.0.0.1:\(other.port)/")
            for step in [##"{"do": "click", "selector": "#elsewhere"}"##, #"{"do": "goto", "url": "\#(url)"}"#] {
                let failure = try await fixture.failure(on: "account?elsewhere=\(url)", step, with: page)
                #expect(failure.code == "credential.not-allowed", "\(failure)")
            }
        }

        @Test(
            "A cookie of a whole domain does not reach its other hosts",
            arguments: [
                ("app.example.org", 443, false), ("app.example.org", 80, true), ("blog.example.org", 443, true),
                ("EXAMPLE.org", 443, true), ("bad-example.org", 443, false),
            ])
        func domains(_ host: String, _ port: Int, _ leaks: Bool) {
            let cookie = SavedSignIn.Cookie(
                name: "a", value: "b", domain: ".example.org", path: "/", httpOnly: true, secure: true)
            #expect(
                SavedSignIn(origins: ["https://app.example.org"], cookies: [cookie]).leaks(to: host, port: port)
                    == leaks)
        }

        @Test(
            "Only a whole word makes a name that of a token",
            arguments: [
                ("sidebar", false), ("author", false), ("lastAssessment", false), ("PHPSESSID", true),
                ("connect.sid", true),
                ("authState", true), ("csrftoken", true), ("API_KEY", true),
            ])
        func names(_ name: String, _ isToken: Bool) {
            #expect(SavedSignIn.isToken("collapsed", named: name) == isToken)
        }

        @Test("A stored token is withheld before it is saved, and after the site has replaced it")
        func fresh() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let page = PageCase.path("<p id=i><script>i.append(localStorage.token = crypto.randomUUID())</script>")
            let output = try await fixture.steps(
                on: page, ##"{"do": "wait", "selector": "#i"}, {"do": "screenshot"}"##,
                with: #""save_sign_in": {"name": "fresh"}"#)
            #expect(output.withheld.strings == ["steps.2.screenshot"])
            let visit = try await fixture.visit(
                VisitParameters(url: server.url(page), want: [.text], page: PageOptions(signIn: "fresh")))
            #expect(visit.withheld.strings == ["text"])
        }

        @Test("A script that saves a sign-in cannot reach another port of its host")
        func boundWhileSaving() async throws {
            let other = try LoopbackSocket.bound()
            defer { withExtendedLifetime(other) {} }
            let failure = try await BrowserFixture.shared.failure(
                on: "account?elsewhere=http://127.0.0.1:\(other.port)/",
                ##"{"do": "wait", "selector": "a"}, {"do": "click", "selector": "#elsewhere"}"##,
                with: #""save_sign_in": {"name": "port"}"#)
            #expect(failure.code == "credential.not-allowed", "\(failure)")
        }

        @Test("A sign-in that is saved in a new tab has the session storage of the first one")
        func tabs() async throws {
            let fixture = try BrowserFixture.shared
            _ = try await fixture.steps(
                on: PageCase.path(
                    "<script>sessionStorage.theme = `dark`</script><a target=_blank href=/account>Open</a>"),
                ##"{"do": "click", "selector": "a", "new_tab": true}, {"do": "wait", "selector": "#state"}"##,
                with: #""save_sign_in": {"name": "tabs"}"#)
            let output = try await fixture.steps(
                on: "account", ##"{"do": "read", "selector": "#state"}"##, with: #""page": {"sign_in": "tabs"}"#)
            #expect(output.steps[1].value.string == "undefined dark false")
        }

        @Test("A job fails if its sign-in is missing, or if there is nothing to save")
        func missing() async throws {
            let (fixture, wait) = (try BrowserFixture.shared, #"{"do": "wait", "selector": "button"}"#)
            #expect(
                try await fixture.failure(on: "account", wait, with: #""page": {"sign_in": "none"}"#).code
                    == "browser.no-sign-in")
            #expect(
                try await fixture.failure(on: "account", wait, with: #""save_sign_in": {"name": "none"}"#).code
                    == "browser.not-saved")
        }
    }
}

import FleetModel
import Foundation
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Page options")
    struct OptionTests {
        private static func options(_ change: (inout PageOptions) -> Void) -> PageOptions {
            var options = PageOptions()
            change(&options)
            return options
        }

        /// The headers that the server received, from the page /headers.
        private static func headers(_ options: PageOptions, _ url: String) async throws -> Output {
            let output = try await BrowserFixture.shared.visit(
                VisitParameters(
                    url: url, evaluate: "JSON.parse(document.getElementById('headers').textContent)", page: options))
            return output.value
        }

        @Test("The server and the page's scripts see user agent and language")
        func agent() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let options = Self.options {
                $0.userAgent = "Example/1.0 (gaia)"
                $0.locale = "de-DE"
                $0.timezone = "America/St_Johns"
            }
            let headers = try await Self.headers(options, server.url("headers"))
            #expect(headers["user-agent"].string == "Example/1.0 (gaia)")
            #expect(headers["accept-language"].string?.hasPrefix("de-DE") == true)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("small"),
                    evaluate: """
                        [navigator.userAgent, navigator.language, (1234.5).toLocaleString(),
                         Intl.DateTimeFormat().resolvedOptions().timeZone]
                        """, page: options))
            #expect(output.value.strings == ["Example/1.0 (gaia)", "de-DE", "1.234,5", "America/St_Johns"])
        }

        @Test("Setting only the language does not change the user agent")
        func language() async throws {
            let server = try await PageServer.shared.value
            let plain = try await Self.headers(PageOptions(), server.url("headers"))
            let german = try await Self.headers(Self.options { $0.locale = "de" }, server.url("headers"))
            #expect(german["user-agent"].string == plain["user-agent"].string)
            #expect(plain["user-agent"].string?.contains("Chrome/") == true)
        }

        @Test("The viewport has the given size, and a phone's has touch")
        func viewport() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("small"),
                    evaluate: "[innerWidth, innerHeight, devicePixelRatio, 'ontouchstart' in window]",
                    page: Self.options { $0.viewport = PageOptions.Viewport(width: 390, height: 844, scale: 3) }))
            #expect(output.json.hasSuffix(#""value":[390,844,3,false]}"#))
            let mobile = try await fixture.visit(
                VisitParameters(
                    url: server.url("small"), evaluate: "['ontouchstart' in window, screen.width]",
                    page: Self.options {
                        $0.viewport = PageOptions.Viewport(width: 390, height: 844, mobile: true)
                    }))
            #expect(mobile.value[0].bool == true)
            #expect(mobile.value[1].int == 390)
        }

        @Test("Cookies are sent with the first request, and deleted with the job")
        func cookies() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let options = Self.options {
                $0.cookies = [
                    PageOptions.Cookie(name: "session", value: "abc", url: server.url("")),
                    PageOptions.Cookie(name: "theme", value: "dark", domain: "127.0.0.1", path: "/"),
                ]
            }
            let sent = try await Self.headers(options, server.url("headers"))["cookie"].string
            #expect(sent?.split(separator: "; ").sorted() == ["session=abc", "theme=dark"])
            let visits = "[document.getElementById('mine').textContent, localStorage.visits]"
            let first = try await fixture.visit(
                VisitParameters(url: server.url("cookies"), evaluate: visits, page: options))
            #expect(first.value[0].string?.contains("theme=dark") == true)
            for _ in 0..<3 {
                let next = try await fixture.visit(VisitParameters(url: server.url("cookies"), evaluate: visits))
                #expect(next.value.strings == ["", "1"])
            }
        }

        @Test("Headers go only to the job's own origin, also with redirects and images")
        func headersOfTheJob() async throws {
            let server = try await PageServer.shared.value
            let options = Self.options { $0.headers = ["X-Secret": "s3cret", "Accept-Language": "fr"] }
            let own = try await Self.headers(options, server.url("headers?id=own-headers"))
            #expect(own["x-secret"].string == "s3cret")
            #expect(own["accept-language"].string == "fr")
            #expect(own["user-agent"].string?.contains("Chrome/") == true)
            // Another origin: the same server with another name.
            let other = "http://localhost:\(server.port)/headers?id=other-headers"
            let output = try await BrowserFixture.shared.visit(
                VisitParameters(
                    url: server.url("redirect?to=\(other)"),
                    evaluate: "JSON.parse(document.getElementById('headers').textContent)", page: options))
            #expect(output.final_url.string == other)
            #expect(output.value["x-secret"].isAbsent)
            #expect(output.value["user-agent"].string?.contains("Chrome/") == true)
        }

        @Test(
            "Headers follow a redirect within the origin, but do not come back from another one",
            arguments: [true, false])
        func headersAfterRedirects(_ leavesOrigin: Bool) async throws {
            let server = try await PageServer.shared.value
            let end = server.url("headers?id=back-\(leavesOrigin)")
            let middle =
                leavesOrigin ? "http://localhost:\(server.port)/redirect?to=\(end)" : server.url("redirect?to=\(end)")
            let output = try await BrowserFixture.shared.visit(
                VisitParameters(
                    url: server.url("redirect?to=\(middle)"),
                    evaluate: "JSON.parse(document.getElementById('headers').textContent)",
                    page: Self.options { $0.headers = ["X-Secret": "s3cret"] }))
            #expect(output.final_url.string == end)
            #expect(output.value["x-secret"].string == (leavesOrigin ? nil : "s3cret"))
        }

        @Test("An option value that the browser does not know fails the job", arguments: ["timezone", "locale"])
        func unknown(_ name: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let options = Self.options {
                if name == "timezone" { $0.timezone = "Mars/Olympus" } else { $0.locale = "zzzzzzzz-99999999" }
            }
            let failure = try await fixture.failure(VisitParameters(url: server.url("small"), page: options))
            #expect(failure.code == "browser.bad-option")
            #expect(failure.kind == .permanent)
            #expect(failure.message.contains("page.\(name)"))
        }

        @Test(
            "Dialogs are answered as the job says, and reported",
            arguments: [
                (PageOptions.DialogAnswer?.none, "[false,null]"), (.dismiss, "[false,null]"),
                (.accept, #"[true,"nobody"]"#),
            ])
        func dialogs(_ answer: PageOptions.DialogAnswer?, _ answers: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("alerts"), evaluate: "document.getElementById('answers').textContent",
                    page: Self.options { $0.dialogs = answer }))
            #expect(output.value.string == answers)
            #expect(output.report.dialogs_total.int == 3)
            #expect(output.report.dialogs[0].type.string == "alert")
            #expect(output.report.dialogs[0].message.string == "first")
            #expect(output.report.dialogs[1].accepted.bool == (answer == .accept))
        }

        @Test("Endless alerts end when the job times out, and the error mentions them", .long)
        func storm() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            try await withRisingLimit(from: .seconds(4), until: "an error that mentions the dialogs") { limit in
                let failure = try await fixture.failure(
                    VisitParameters(url: server.url("alert-storm"), timeoutMilliseconds: Int(limit.milliseconds)))
                #expect(failure.code == "browser.timeout")
                return failure.message.contains("dialogs")
            }
            #expect(try await fixture.visit(VisitParameters(url: server.url("small"))).status.int == 200)
        }
    }
}

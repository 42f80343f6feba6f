import FleetModel
import Foundation
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserFixture {
    /// Runs a script that opens a page of the test server and then runs the steps.
    ///
    /// - Parameters:
    ///   - steps: as JSON, without the brackets of their array.
    ///   - members: further members of the payload, as JSON.
    func steps(on page: String, _ steps: String, with members: String? = nil) async throws -> Output {
        let url = try await PageServer.shared.value.url(page)
        let payload = """
            {"timeout_ms": 1200000, "step_timeout_ms": 240000, \(members.map { "\($0)," } ?? "")
             "steps": [{"do": "goto", "url": "\(url)"}, \(steps)]}
            """
        return try await run(ScriptParameters.type, Array(payload.utf8))
    }

    func failure(on page: String, _ steps: String, with members: String? = nil) async throws -> JobFailure {
        try await failure { try await self.steps(on: page, steps, with: members) }
    }
}

extension BrowserTests {
    @Suite("A step checks its own result")
    struct StepResultTests {
        @Test("Each kind of field has the typed text afterwards")
        func typed() async throws {
            let fields: [(selector: String, members: String, content: String)] = [
                ("#date", #""text": "2026-03-15""#, "2026-03-15"), ("#time", #""text": "13:05""#, "13:05"),
                ("#moment", #""text": "2026-03-15 13:05""#, "2026-03-15T13:05"),
                ("#month", #""text": "2026-03""#, "2026-03"), ("#colour", ##""text": "#FF8800""##, "#ff8800"),
                ("#range", #""text": "7""#, "7"), ("#number", #""text": "-1.5""#, "-1.5"),
                ("#email", #""text": ".org""#, "ada@a-very-long-name-of-a-domain.example.org"),
                ("#long", #""text": "!""#, "an old text that is longer than its field!"),
                ("#long", #""text": "", "clear": true"#, ""), ("#unlocked", #""text": "a""#, "a"),
                ("#phone", #""text": "5551", "expect": "(555) 1""#, "(555) 1"),
                ("#stubborn", #""text": "a", "verify": false"#, ""), ("#first", #""text": "a\tb""#, "a"),
                ("#second", #""text": "c""#, "bc"), ("#editor", #""text": " é""#, "Old words é"),
                ("#editor", #""text": "a", "clear": true"#, "a"),
            ]
            let steps = fields.map {
                #"{"do": "type", "selector": "\#($0.selector)", \#($0.members)}, {"do": "read", "selector": "\#($0.selector)"}"#
            }
            let output = try await BrowserFixture.shared.steps(on: "fields", steps.joined(separator: ","))
            #expect(fields.indices.map { output.steps[2 + 2 * $0].value.string } == fields.map(\.content))
        }

        @Test(
            "A field that cannot take the text fails the step before it has an effect",
            arguments: [
                ("#date", "15.03.2026", "YYYY-MM-DD"), ("#range", "11", "a number that it allows"),
                ("#short", "12345", "at most 4"), ("#size", "Large", "use the step select"),
                ("#ticked", "yes", "use the step check"),
            ])
        func refused(_ selector: String, _ text: String, _ reason: String) async throws {
            let failure = try await BrowserFixture.shared.failure(
                on: "fields", #"{"do": "type", "selector": "\#(selector)", "text": "\#(text)"}"#)
            #expect(failure.code == "browser.not-typed" && failure.kind == .permanent, "\(failure)")
            #expect(failure.message.contains(reason) && !failure.message.contains(" \(text)"))
        }

        @Test(
            "A text that does not arrive fails the step", .long,
            arguments: [
                ("#readonly", "xyz", "read-only"), ("#number", "1x5", "does not have the typed text"),
                ("#phone", "5551", "'expect'"), ("#stubborn", "xyz", "does not have the typed text"),
                ("#thief", "xyz", "does not have the typed text"), ("#plain", "xyz", "would go to input#first"),
            ])
        func lost(_ selector: String, _ text: String, _ reason: String) async throws {
            let failure = try await BrowserFixture.shared.failure(
                on: "fields",
                ##"{"do": "click", "selector": "#first"}, {"do": "type", "selector": "\##(selector)", "text": "\##(text)"}"##
            )
            #expect(failure.code == "browser.not-typed" && failure.message.contains(reason), "\(failure)")
        }

        @Test("A checkbox gets a click only if it needs one")
        func check() async throws {
            let output = try await BrowserFixture.shared.steps(
                on: "fields",
                """
                {"do": "check", "selector": "#label"}, {"do": "check", "selector": "#label"},
                {"do": "check", "selector": "#ticked", "checked": false},
                {"do": "evaluate", "expression": "[box.checked, ticked.checked].join()"}
                """)
            #expect(output.steps[4].value.string == "true,false")
        }

        @Test(
            "A choice that the page undoes, and a form that the browser does not send, fail the step", .long,
            arguments: [
                (##"{"do": "select", "selector": "#fixed", "values": ["L"]}"##, "browser.not-chosen"),
                (##"{"do": "select", "selector": "#size", "values": ["XL"]}"##, "browser.no-option"),
                (##"{"do": "check", "selector": "#stuck"}"##, "browser.not-chosen"),
                (##"{"do": "check", "selector": "#radio", "checked": false}"##, "browser.no-option"),
                (##"{"do": "click", "selector": "#send"}"##, "browser.invalid-form"),
                (##"{"do": "press", "selector": "#needed", "key": "Enter"}"##, "browser.invalid-form"),
            ])
        func undone(_ step: String, _ code: String) async throws {
            let failure = try await BrowserFixture.shared.failure(on: "fields", step)
            #expect(failure.code == code, "\(failure)")
        }

        @Test(
            "A click fails if it causes something that the step has not asked for",
            arguments: [
                ("#attachment", "download"), ("#slow", "download"), ("#in-frame", "download"),
                ("#tab", "tab"), ("#visible", "file-chooser"), ("#confirm", "dialog"),
            ])
        func surprises(_ selector: String, _ code: String) async throws {
            let failure = try await BrowserFixture.shared.failure(
                on: "surprises", #"{"do": "click", "selector": "\#(selector)"}"#)
            #expect(failure.code == "browser.unexpected-\(code)" && failure.kind == .unsafe, "\(failure)")
        }

        @Test("A download that begins after its click fails the script too")
        func lateDownload() async throws {
            let failure = try await BrowserFixture.shared.failure(
                on: "surprises", ##"{"do": "click", "selector": "#fetched"}, {"do": "wait", "text": "Saved"}"##)
            #expect(failure.code == "browser.unexpected-download", "\(failure)")
        }

        @Test("The expression of a visit fails in the same way")
        func visit() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let failure = try await fixture.failure(
                VisitParameters(url: server.url("surprises"), evaluate: "slow.click()"))
            #expect(failure.code == "browser.unexpected-download", "\(failure)")
        }

        @Test("What a job ignores is only reported")
        func ignored() async throws {
            let steps = ["#attachment", "#tab", "#visible", "#confirm"].map {
                #"{"do": "click", "selector": "\#($0)"}"#
            }
            let output = try await BrowserFixture.shared.steps(
                on: "surprises", steps.joined(separator: ","),
                with: #""page": {"dialogs": "dismiss", "ignore": ["downloads", "new_tabs", "file_choosers"]}"#)
            let report = output.report
            #expect(
                [report.denied_downloads, report.popups, report.ignored_file_choosers, report.dialogs_total].map(\.int)
                    == [1, 1, 1, 1])
        }

        @Test("A step reports the status of the page that it opens, and can fail for it")
        func status() async throws {
            let (fixture, step) = (try BrowserFixture.shared, ##"{"do": "click", "selector": "#broken"}"##)
            let output = try await fixture.steps(on: "surprises", step, with: #""fail_on_status": false"#)
            #expect(output.steps[1].status.int == 500)
            #expect(
                try await fixture.failure(on: "surprises", step).code
                    == "browser.status-500")
        }

        @Test("The tab stays open until the requests of the last click have ended")
        func lastClick() async throws {
            _ = try await BrowserFixture.shared.steps(
                on: "surprises?id=last-click", ##"{"do": "click", "selector": "#late"}"##)
            #expect(try await PageServer.shared.value.asked("last-click").count { $0.method == "POST" } == 1)
        }

        @Test("A script follows a new tab, which has the job's options, and returns from it")
        func newTab() async throws {
            let output = try await BrowserFixture.shared.steps(
                on: "surprises",
                """
                {"do": "click", "selector": "#tab", "new_tab": true}, {"do": "read", "selector": "#headers"}, {"do": "close_tab"},
                {"do": "click", "selector": "#window", "new_tab": true}, {"do": "click", "selector": "#close"}, {"do": "close_tab"}
                """, with: #""page": {"headers": {"X-Job": "mine"}, "user_agent": "Agent", "locale": "de-DE"}"#)
            let headers = try Output(try #require(output.steps[2].value.string))
            #expect(headers["x-job"].string == "mine" && headers["user-agent"].string == "Agent")
            #expect(output.steps[1].status.int == 200 && output.report.popups.int == 0)
            #expect(output.title.string == "Done")
        }
    }
}

import FleetModel
import Foundation
import Synchronization
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Scripts")
    struct ScriptTests {
        @Test("A script fills in a form, sends it, and reads the result")
        func form() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("form"),
                .type(selector: "#name", text: "Ada Größe+1!", clear: true),
                .type(selector: "#words", text: "two\nlines", clear: false),
                .select(selector: "#colour", values: ["Green"]),
                .select(selector: "#many", values: ["one", "three"]),
                .click(selector: "label:has(#agree)", count: 1),
                .evaluate(expression: "[document.getElementById('keys').textContent, document.body.dataset.changes]"),
                .click(selector: "#send", count: 1),
                .wait(.text("Received")),
                .evaluate(
                    expression:
                        "Object.fromEntries([...document.querySelectorAll('dd')].map(d => [d.id, d.textContent]))"))
            let fields = output.steps[9].value
            #expect(fields.name.string == "Ada Größe+1!")
            #expect(fields.words.string == "two\r\nlines" || fields.words.string == "two\nlines")
            #expect(fields.colour.string == "g")
            #expect(fields.many.string == "three")
            #expect(fields.agree.string == "yes")
            #expect(output.title.string == "Received")
            #expect(output.steps[4].values.strings == ["one", "three"])
            // Key events like those of a keyboard, and trusted.
            let keys = try #require(output.steps[6].value[0].string)
            #expect(keys.contains("A/KeyA/true"))
            #expect(keys.contains(" / /true") || keys.contains(" /Space/true"))
            #expect(!keys.contains("false"))
            #expect(output.steps[6].value[1].string == "1")
            let posted = try await server.asked("form").filter { $0.method == "POST" }
            // Another test sends the same form.
            #expect(posted.contains { $0.fields?["name"] == "Ada Größe+1!" })
        }

        @Test("A script waits for elements that appear late, move, or are outside the viewport")
        func actionable() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("actions"), .click(selector: "#moving", count: 1), .click(selector: "#late", count: 1),
                .click(selector: "#far", count: 1), .click(selector: "#twice", count: 2),
                .wait(.selector("#gone", .hidden)), .wait(.text("The text is here.")),
                .evaluate(expression: "document.getElementById('log').textContent.trim().split(' ')"))
            #expect(
                output.steps[7].value.strings == [
                    "click:moving:true", "click:late:true", "click:far:true", "click:twice:true", "click:twice:true",
                    "dblclick:twice:true",
                ])
        }

        @Test("If the page moves something in the way, the click is repeated", .long)
        func obstacle() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("actions"), .click(selector: "#dodging", count: 1),
                .evaluate(expression: "document.getElementById('log').textContent.trim()"))
            #expect(output.steps[2].value.string == "click:dodging:true")
        }

        @Test("An element that always moves away is not clicked, nor is anything under it", .long)
        func elusiveElement() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            try await withRisingLimit(from: .seconds(2), until: "an error that says that it moves") { limit in
                let steps = [
                    ScriptStep(action: .goto(url: server.url("actions") + "#shy", until: .load, selector: nil)),
                    ScriptStep(
                        action: .click(selector: "#shy", count: 1), timeoutMilliseconds: Int(limit.milliseconds)),
                ]
                let failure = try await fixture.failure(ScriptParameters(steps: steps))
                #expect(failure.message.contains("step 2 of 2: click #shy"), "\(failure)")
                return failure.message.contains("does not stop moving")
            }
        }

        @Test(
            "If an element cannot be clicked, the step fails with the reason", .long,
            arguments: [
                ("#off", "disabled"), ("#covered", "covered by div#cover"), ("#never", "is not visible"),
                ("#nowhere", "no element"),
            ])
        func notReady(_ selector: String, _ reason: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            try await withRisingLimit(from: .seconds(3), until: "an error that says '\(reason)'") { limit in
                let failure = try await fixture.failure(
                    ScriptParameters(steps: [
                        ScriptStep(action: .goto(url: server.url("actions"), until: .load, selector: nil)),
                        ScriptStep(
                            action: .click(selector: selector, count: 1), timeoutMilliseconds: Int(limit.milliseconds)),
                    ]))
                #expect(failure.message.contains("step 2 of 2: click \(selector)"))
                // Nothing was clicked.
                #expect(failure.kind == .transient)
                guard failure.message.contains(reason) else { return false }
                #expect(failure.code == (selector == "#nowhere" ? "browser.no-element" : "browser.not-ready"))
                return true
            }
        }

        @Test("Keys are pressed in the focused element or in a given one")
        func press() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("form"), .press(key: "End", selector: "#name"), .press(key: "x", selector: nil),
                .evaluate(expression: "document.getElementById('name').value"),
                .press(key: "Control+A", selector: nil), .press(key: "Backspace", selector: nil),
                .evaluate(expression: "document.getElementById('name').value"),
                .press(key: "Enter", selector: "#name"),
                .evaluate(expression: "document.title"))
            #expect(output.steps[3].value.string == "oldx")
            #expect(output.steps[6].value.string == "")
            // Enter sends the form, and the step waits for the next page.
            #expect(output.steps[8].value.string == "Received")
        }

        @Test("Steps work in frames of the same and of another origin")
        func frames() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            for frame in ["#own", "#other"] {
                let output = try await fixture.script(
                    ScriptParameters(steps: [
                        ScriptStep(action: .goto(url: server.url("frames"), until: .load, selector: nil)),
                        ScriptStep(action: .click(selector: "#press", count: 1), frame: frame),
                        ScriptStep(action: .type(selector: "#field", text: "in a frame", clear: false), frame: frame),
                        ScriptStep(
                            action: .evaluate(
                                expression: """
                                    [document.title, document.getElementById('press').textContent,
                                     document.getElementById('field').value]
                                    """), frame: frame),
                    ]))
                #expect(output.steps[3].value.strings == ["Inner", "pressed true", "in a frame"], "\(frame)")
            }
        }

        @Test("A page scrolls to an element")
        func scroll() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("actions"), .scroll(selector: "#far"), .evaluate(expression: "scrollY"))
            #expect(try #require(output.steps[2].value.int) > 2_000)
        }

        @Test("Pop-ups that a job ignores are closed and counted, and the page stays open")
        func popups() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            var parameters = BrowserFixture.parameters(
                server.url("popups"),
                ["#open", "#blank", "#noopener"].map { .click(selector: $0, count: 1) } + [
                    .evaluate(expression: "document.title")
                ])
            parameters.page = PageOptions(ignore: [.newTabs])
            let output = try await fixture.script(parameters)
            #expect(output.report.popups.int == 5)
            #expect(output.steps[4].value.string == "Pop-ups")
        }

        @Test(
            "A step that opens no other page does not wait for one", .long,
            arguments: [
                "#part", "#script", "#empty", "#mail", "#same", "#stays",
            ])
        func nowhere(_ selector: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("nowhere"), .click(selector: selector, count: 1), .evaluate(expression: "document.title"))
            #expect(output.steps[2].value.string == "Nowhere")
        }

        @Test("A page that asks before it closes is left, and the dialog is reported")
        func beforeunload() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.script(
                server.url("beforeunload"), .type(selector: "#field", text: "changed", clear: false),
                .click(selector: "#leave", count: 1), .evaluate(expression: "document.title"))
            #expect(output.steps[3].value.string == "A small page with a script")
            #expect(output.report.dialogs[0].type.string == "beforeunload")
            #expect(output.report.dialogs[0].accepted.bool == true)
        }

        @Test("Progress is reported for each step, without typed text")
        func progress() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let notes = Mutex<[JobProgress]>([])
            _ = try await fixture.script(
                BrowserFixture.parameters(
                    server.url("form") + "?token=secret", [.type(selector: "#name", text: "secret", clear: true)]),
                report: { note in notes.withLock { $0.append(note) } })
            let told = notes.withLock { $0 }
            #expect(told.map(\.fraction) == [0, 0.5, 1])
            #expect(told[1].note == "step 2 of 2: type #name")
            #expect(!told.contains { $0.note?.contains("secret") == true })
        }
    }
}

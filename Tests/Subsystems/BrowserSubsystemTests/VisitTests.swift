import FleetModel
import Foundation
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Visits")
    struct VisitTests {
        @Test("A visit returns title, text, HTML, links, status, and the value of an expression")
        func results() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("small"), want: [.text, .html, .links], evaluate: "answer"))
            #expect(output.title.string == "A small page with a script")
            #expect(output.status.int == 200)
            #expect(output.final_url.string == server.url("small"))
            let text = try #require(output.text.text.string)
            #expect(text.contains("grüne words"))
            #expect(!text.contains("Nobody sees this"))
            #expect(output.text.bytes.int == text.utf8.count)
            let html = try #require(output.html.text.string)
            #expect(html.hasPrefix("<!DOCTYPE html>\n<html lang=\"en\">"))
            #expect(html.contains("Nobody sees this"))
            #expect(output.links_total.int == 2)
            #expect(output.links[1].url.string == "https://example.org/elsewhere")
            #expect(output.links[1].text.string == "link elsewhere")
            #expect(output.json.hasSuffix(#""value":{"number":42,"list":[1,"two",null]}}"#))
            #expect(output.report.popups.int == 0)
            #expect(try #require(output.duration_ms.int) > 0)
        }

        @Test("A visit returns only what was requested")
        func minimal() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(VisitParameters(url: server.url("small")))
            for name in ["text", "html", "links", "value", "screenshot", "pdf"] {
                #expect(output[name].isAbsent, "\(name)")
            }
        }

        @Test("Redirects are followed, and the output has the final URL")
        func redirect() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let once = "redirect?status=307&to=/small?once"
            let output = try await fixture.visit(VisitParameters(url: server.url("redirect?to=/\(once)")))
            #expect(output.final_url.string == server.url("small?once"))
        }

        @Test("If a script opens another page, the output is about the last one")
        func movesOn() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("moves-on"), waitUntil: .networkIdle, want: [.text]))
            #expect(output.final_url.string == server.url("small?moved"))
        }

        @Test("A status of 400 or higher fails the job, unless it asks for that page", arguments: [404, 503])
        func status(_ status: Int) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let url = server.url("status?status=\(status)")
            let output = try await fixture.visit(VisitParameters(url: url, want: [.text], failOnStatus: false))
            #expect(output.status.int == status)
            #expect(output.text.text.string?.contains("It is \(status).") == true)
            let failure = try await fixture.failure(VisitParameters(url: url))
            #expect(failure.code == "browser.status-\(status)")
            #expect(failure.kind == (status == 404 ? .permanent : .transient))
            var retried = VisitParameters(url: url)
            retried.retryStatus = [status]
            #expect(try await fixture.failure(retried).kind == .transient)
        }

        @Test(
            "With Retry-After, the job is retried after that time",
            arguments: [429, 503, 403])
        func retryAfter(_ status: Int) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let failure = try await fixture.failure(
                VisitParameters(url: server.url("status?status=\(status)&after=40"), failOnStatus: true))
            #expect(failure.code == "browser.status-\(status)")
            #expect(failure.kind == .throttled(retryAfter: .seconds(40)))
        }

        @Test("A visit waits for an element that appears late")
        func selector() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("actions"), selector: "#late", evaluate: "document.getElementById('late').hidden"))
            #expect(output.value.bool == false)
        }

        @Test("A page counts as idle when its requests have finished")
        func quiet() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            // On a busy machine the page can pause between its requests for so long that it counts as idle.
            try await eventually("a visit that waits for both requests") {
                let output = try await fixture.visit(
                    VisitParameters(
                        url: server.url("quiet"), waitUntil: .networkIdle,
                        evaluate: "document.getElementById('count').textContent"))
                return output.value.string == "2"
            }
        }

        @Test(
            "A condition that is never met fails after the timeout", .long,
            arguments: [
                ("never", VisitParameters.WaitCondition.load, nil), ("never", .domContentLoaded, nil),
                ("never-quiet", .networkIdle, nil), ("silent", .load, nil), ("small", .selector, "#nowhere"),
                ("loop", .load, nil),
            ] as [(String, VisitParameters.WaitCondition, String?)])
        func timeout(_ page: String, _ condition: VisitParameters.WaitCondition, _ selector: String?) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let code = selector == nil ? "browser.timeout" : "browser.no-element"
            try await withRisingLimit(from: .milliseconds(1_500), until: code) { limit in
                let failure = try await fixture.failure(
                    VisitParameters(
                        url: server.url(page), waitUntil: condition, selector: selector,
                        timeoutMilliseconds: Int(limit.milliseconds)))
                #expect(failure.kind == .transient)
                return failure.code == code
            }
        }

        @Test("Console errors, uncaught exceptions and failed requests are returned if requested")
        func console() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("console"), waitUntil: .networkIdle, want: [.consoleErrors]))
            let errors = output.report.console_errors.strings
            #expect(errors.contains { $0.hasPrefix("it is broken") })
            #expect(errors.contains { $0.contains("missing is not defined") })
            #expect(errors.contains { $0.contains("rejected") })
            #expect(errors.contains { $0.contains("404") && $0.contains("nothing-here") })
            #expect(!errors.contains { $0.contains("no error") })
            #expect(output.report.console_errors_total.int == errors.count)
        }

        @Test(
            "An expression that throws, or whose value is too large, fails the job",
            arguments: [
                ("nothing.at.all", "browser.exception"), ("throw 'words'", "browser.exception"),
                ("Promise.reject(new Error('no'))", "browser.exception"), ("'x'.repeat(200000)", "browser.too-large"),
                ("(", "browser.exception"),
            ])
        func evaluation(_ expression: String, _ code: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let failure = try await fixture.failure(VisitParameters(url: server.url("small"), evaluate: expression))
            #expect(failure.code == code)
            #expect(failure.kind == .permanent)
        }

        @Test(
            "A value is returned unchanged; values that JSON does not have are null",
            arguments: [
                ("9007199254740993n.toString()", #""9007199254740993""#), ("1e21", "1e+21"), ("0.1", "0.1"),
                ("new Date(0)", #""1970-01-01T00:00:00.000Z""#), ("10n", #""10""#),
                ("[new Map([[1, 2n]]), new Set([3]), {}]", #"[{"1":"2"},[3],{}]"#), ("({a: [1n]})", #"{"a":["1"]}"#),
                ("undefined", "null"), ("NaN", "null"), ("new Promise(r => setTimeout(r, 5, 'late'))", #""late""#),
            ])
        func values(_ expression: String, _ json: String) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(VisitParameters(url: server.url("small"), evaluate: expression))
            #expect(output.json.hasSuffix("\"value\":\(json)}"), "\(output.json)")
        }

        @Test("A page that replaces browser functions cannot falsify the output")
        func hostile() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let output = try await fixture.visit(
                VisitParameters(url: server.url("hostile"), selector: "#target", want: [.text]))
            #expect(output.text.text.string?.contains("what is really there") == true)
            #expect(output.status.int == 200)
        }

        @Test("A page of many megabytes goes completely into a file, and the output stays small")
        func big() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let megabytes = isLongRun ? 50 : 3
            let output = try await fixture.visit(
                VisitParameters(
                    url: server.url("big?mb=\(megabytes)"), waitUntil: .domContentLoaded, timeoutMilliseconds: 240_000,
                    want: [.html]))
            #expect(output.json.utf8.count < 5_000)
            let bytes = try #require(output.html.bytes.int)
            #expect(bytes > megabytes * 980_000)
            let content = try fixture.content(try #require(output.html.file.path.string))
            #expect(content.count == bytes)
            let text = String(decoding: content, as: UTF8.self)
            #expect(!text.contains("\u{FFFD}"))
            #expect(text.hasSuffix("</body></html>"))
        }

        @Test("If the disk is full, a page with a screenshot is not opened", .enabled(if: SmallDisk.isAvailable))
        func fullDisk() async throws {
            try await SmallDisk.with(megabytes: 4) { disk in
                try disk.fill()
                try await BrowserFixture.with(files: disk.path) { fixture in
                    // Nothing listens there, so opening the page would give another error.
                    let failure = try await fixture.failure(
                        VisitParameters(url: "http://127.0.0.1:1/", screenshot: ScreenshotOptions()))
                    #expect((failure.kind, failure.code) == (.transient, "file.no-space"))
                }
            }
        }

        @Test("Without a writable root, a job that needs a file fails and says what to do")
        func noPlace() async throws {
            let server = try await PageServer.shared.value
            try await BrowserFixture.with(hasRoot: false) { fixture in
                for parameters in [
                    VisitParameters(url: server.url("small"), screenshot: ScreenshotOptions()),
                    VisitParameters(url: server.url("big?mb=1"), want: [.text]),
                ] {
                    let failure = try await fixture.failure(parameters)
                    #expect(failure.code == "browser.no-file-root")
                    #expect(failure.kind == .permanent)
                    #expect(failure.message.contains("file.roots"))
                }
                #expect(try await fixture.visit(VisitParameters(url: server.url("small"))).status.int == 200)
            }
        }
    }
}

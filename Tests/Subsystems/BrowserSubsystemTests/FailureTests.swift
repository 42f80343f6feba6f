import DevTools
import FleetModel
import Foundation
import Outbound
import TestSupport
import Testing

@testable import BrowserSubsystem

extension BrowserTests {
    @Suite("Failures")
    struct FailureTests {
        @Test(
            "A script that fails after a step with an effect is unsafe, unless it can be repeated",
            arguments: [(ScriptParameters.Retry?.none, true), (.never, true), (.always, false)])
        func unsafe(_ retry: ScriptParameters.Retry?, _ isUnsafe: Bool) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            var parameters = BrowserFixture.parameters(
                server.url("actions"), [.click(selector: "#moving", count: 1), .click(selector: "#nowhere", count: 1)],
                retry: retry)
            try await withRisingLimit(from: .seconds(1), until: "browser.no-element") { limit in
                parameters.steps[2].timeoutMilliseconds = Int(limit.milliseconds)
                let failure = try await fixture.failure(parameters)
                #expect(failure.kind == (isUnsafe ? .unsafe : .transient))
                #expect(failure.message.contains("step 3 of 3"))
                return failure.code == "browser.no-element"
            }
        }

        @Test("A failed step has a screenshot")
        func screenshot() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            var parameters = BrowserFixture.parameters(server.url("tall"), [.click(selector: "#nowhere", count: 1)])
            parameters.steps[1].timeoutMilliseconds = 500
            // The screenshot has a fixed time limit, and is left out on a machine that is too slow.
            let failure = try await eventually("a failure with a screenshot") {
                let failure = try await fixture.failure { try await fixture.script(parameters, key: "failed/step") }
                return failure.message.contains("screenshot: ") ? failure : nil
            }
            #expect(failure.message.contains("step 2 of 2: click #nowhere"), "\(failure)")
            let path = try #require(failure.message.split(separator: "screenshot: ").last.map(String.init))
            let pixels = try await Picture(path: try fixture.file(path)).pixels([(600, 500)])
            #expect(pixels == [[255, 0, 0]], "\(failure)")
        }

        @Test("If the claim is lost, a script runs no step with an effect")
        func claim() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            await #expect(throws: JobFailure.self) {
                _ = try await fixture.script(
                    BrowserFixture.parameters(server.url("form") + "?claim", [.press(key: "Enter", selector: "#name")]),
                    confirm: { throw ClaimLost("another has it") })
            }
            // The form always posts to the same address, so only the referrer tells the tests apart.
            #expect(try await server.asked("form").allSatisfy { $0.headers["referer"]?.hasSuffix("?claim") != true })
        }

        @Test("A crashed page fails only its own job, which sends a command or waits", arguments: [true, false])
        func crash(sendsCommand: Bool) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            async let neighbour = fixture.visit(VisitParameters(url: server.url("slow?ms=1500")))
            let use = TabRequirements(
                options: PageOptions(), urls: [], countsConsoleErrors: false, watchesRequests: false, limit: testTimeout
            )
            let inside = try #require(fixture.subsystem.access)
            do {
                _ = try await inside.withPage(use, JobCredentials(store: inside.credentials)) { tabs in
                    let page = tabs.page
                    _ = try await tabs.open(server.url("small"), until: .load, selector: nil, in: page)
                    page.session.post("Page.crash")
                    if sendsCommand {
                        _ = try await page.evaluate("globalThis.kept = new Promise(() => {})", in: page.top)
                    } else {
                        try await page.watch.wait(until: page.deadline, for: "nothing happens") { _ in .notYet }
                    }
                }
                Issue.record("the page responded after its crash")
            } catch let failure as JobFailure {
                #expect(failure.code == "browser.crashed")
                #expect(failure.kind == .transient)
            }
            #expect(try await neighbour.title.string == "Slow")
        }

        @Test("An endless loop ends when its job times out, and its tab is closed")
        func loop() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            var parameters = BrowserFixture.parameters(
                server.url("loop-later"), [.click(selector: "#loop", count: 1)], retry: .always)
            // If the time is over before the click, the error is about the element.
            try await withRisingLimit(from: .seconds(3), until: "browser.timeout") { limit in
                parameters.steps[1].timeoutMilliseconds = Int(limit.milliseconds)
                let failure = try await fixture.failure(parameters)
                return failure.code == "browser.timeout"
            }
            #expect(try await fixture.visit(VisitParameters(url: server.url("small"))).status.int == 200)
        }

        @Test("A cancelled job ends at once")
        func cancelled() async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let url = server.url("silent?id=cancelling")
            let job = Task { try await fixture.visit(VisitParameters(url: url)) }
            try await eventually("the page is requested", within: testTimeout * 4) {
                try await !server.asked("cancelling").isEmpty
            }
            job.cancel()
            let result = await job.result
            #expect(throws: JobFailure(CancellationError())) { _ = try result.get() }
        }

        @Test(
            "Each kind of unreachable page has its own error",
            arguments: [
                ("CLOSED", "browser.connection", JobFailure.Kind.transient),
                ("http://nowhere.invalid/", "browser.dns", .transient),
                ("ATTACHMENT", "browser.unexpected-download", .permanent),
            ])
        func unreachable(_ url: String, _ code: String, _ kind: JobFailure.Kind) async throws {
            let (fixture, server) = (try BrowserFixture.shared, try await PageServer.shared.value)
            let port = try LoopbackSocket.bound()
            defer { withExtendedLifetime(port) {} }
            let real =
                switch url {
                case "CLOSED": "http://127.0.0.1:\(port.port)/"
                case "ATTACHMENT": server.url("attachment")
                default: url
                }
            let failure = try await fixture.failure(VisitParameters(url: real))
            #expect(failure.code == code, "\(failure)")
            #expect(failure.kind == kind)
        }
    }
}

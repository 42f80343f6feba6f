import AddressPolicy
import BrowserPool
import DevTools
import FleetModel
import FleetTestKit
import TestSupport
import Testing

/// A person who uses the dashboard in Chromium, in a window that is 400 pixels wide.
package struct Visitor: Sendable {
    package let tab: BrowserTab
    package let site: String

    /// Signs in with a link, as `gaia up` prints it.
    package static func use(
        _ site: String, token: String = HTTPFleet.token, home: String = "Overview",
        isolation: isolated (any Actor)? = #isolation,
        _ body: (Visitor) async throws -> Void
    ) async throws {
        var settings = BrowserPoolSettings()
        settings.instancesMax = 1
        settings.tabsMax = 1
        settings.warmTabs = 0
        settings.startTimeout = testTimeout
        settings.commandTimeout = testTimeout
        settings.checkTimeout = testTimeout
        settings.addresses = try AddressPolicy(allowing: ["127.0.0.1"])
        let pool = try BrowserPool(settings)
        do {
            try await pool.withTab(within: testTimeout) { tab in
                let visitor = Visitor(tab: tab, site: site)
                try await visitor.resize(width: 400)
                let source = """
                    for (const name of ["error", "securitypolicyviolation"]) {
                      addEventListener(name, (event) => sessionStorage.problem = event.message ?? event.violatedDirective);
                    }
                    addEventListener("submit", () => window.isSubmitted = true);
                    var $ = (selector) => document.querySelector(selector);
                    """
                _ = try await tab.session.send("Page.addScriptToEvaluateOnNewDocument", ["source": source])
                try await visitor.open("/#token=\(token)", showing: home)
                try await body(visitor)
                #expect(try await visitor.value("sessionStorage.problem ?? ''") == "" && tab.activity.dialogCount == 0)
            }
        } catch {
            await pool.close()
            throw error
        }
        await pool.close()
    }

    private func quoted(_ text: String) -> String { JSONValue.string(text).text() }

    /// The value of a JavaScript expression as text, once the page has loaded.
    @discardableResult
    package func value(_ expression: String) async throws -> String {
        try await eventually("a page for \(expression)") { () -> String? in
            let script =
                "document.readyState === 'complete' ? (async () => String(await (\(expression))))() : undefined"
            do {
                let answer = try await tab.session.evaluate(script)
                try #require(answer.exception == nil, "\(expression)")
                return try answer.value?.decode(String.self)
            } catch let error as DevToolsError {
                // The browser refuses while it goes to the next page.
                guard case .refused = error.reason else { throw error }
                return nil
            }
        }
    }

    package func wait(_ condition: String) async throws {
        do {
            try await eventually(condition) { try await value("Boolean(\(condition))") == "true" }
        } catch let error as WaitTimeout {
            throw WaitTimeout("\(error); the page says: \(try await value("document.body.innerText"))")
        }
    }

    package func sees(_ text: String, in selector: String = "main") async throws {
        try await wait("!window.isLeft && $(\(quoted(selector)))?.textContent.includes(\(quoted(text)))")
    }

    /// Also checks that the page is small, fits the window, and has no element that a job has smuggled in.
    /// After a link with a token, it clicks "Sign in".
    package func open(_ path: String, showing text: String, bytesMax: Int = 75_000) async throws {
        try await value("window.isLeft = true")
        _ = try await tab.navigate(to: site + path)
        if path.contains("#token=") {
            try await wait("!window.isLeft && $('[name=code]')?.value")
            try await value("window.isLeft = true")
            try await click("Sign in")
        }
        try await sees(text)
        let flaws = try await value(
            """
            [performance.getEntriesByType("navigation")[0].decodedBodySize > \(bytesMax) && "large",
             document.documentElement.scrollWidth > innerWidth && "wide", $("main script, main img") && "markup",
             document.body.textContent.includes("\\u202e") && "reordered"].filter(Boolean)
            """)
        #expect(flaws == "", "\(path)")
    }

    package func fill(_ name: String, _ text: String) async throws {
        try await value("$('main [name=\"\(name)\"]:not([type=hidden])').value = \(quoted(text))")
    }

    package func press(_ key: String, text: String? = nil, code: Int? = nil) async throws {
        let entered = text ?? key
        try await tab.session.send(
            "Input.dispatchKeyEvent", ["type": "keyDown", "key": key, "text": entered, "windowsVirtualKeyCode": code])
    }

    package func resize(width: Int) async throws {
        try await tab.session.send(
            "Emulation.setDeviceMetricsOverride",
            ["width": width, "height": 600, "deviceScaleFactor": 1, "mobile": false])
    }

    /// Clicks the first button whose title starts like this, in the open dialog or else in the page.
    package func click(_ title: String) async throws {
        try await wait(
            """
            [...($("dialog[open]") ?? document).querySelectorAll("button:not(dialog:not([open]) *)")]
              .filter((button) => button.textContent.startsWith(\(quoted(title)))).some((button) => !button.click())
            """)
    }

    /// Clicks a button, answers the question, and waits for the page with the outcome.
    package func act(_ title: String, asks: Bool = true, _ outcome: String) async throws {
        try await value("window.isLeft = true")
        try await click(title)
        if asks { try await click("Yes, ") }
        try await sees(outcome, in: "#outcome")
    }

    /// Clicks a button, and closes the dialog that it opens.
    package func dismiss(after title: String, _ text: String) async throws {
        try await click(title)
        try await sees(text, in: "dialog[open]")
        try await value("$('dialog [data-close]').click()")
    }
}

/// A client of the dashboard that runs no scripts.
package struct FormClient: Sendable {
    package let http: HTTPClient
    package var site: String
    package var cookie: String

    package init(http: HTTPClient, site: String, cookie: String = "none=1") {
        (self.http, self.site, self.cookie) = (http, site, cookie)
    }

    package func get(_ path: String) async throws -> HTTPAnswer {
        try await http.send("GET", site + path, authorization: nil, headers: [("Cookie", "other=1; \(cookie)")])
    }

    package func post(_ path: String, _ form: String, from headers: [(String, String)]? = nil) async throws
        -> HTTPAnswer
    {
        try await http.send(
            "POST", site + path, body: form, authorization: nil, contentType: "application/x-www-form-urlencoded",
            headers: [("Cookie", cookie)] + (headers ?? [("Origin", site)]))
    }

    package func signedIn(_ token: String) async throws -> FormClient {
        let answer = try await eventually("the database to answer") { () -> HTTPAnswer? in
            let answer = try await post("/sign-in", "token=\(token)")
            return answer.status == 503 ? nil : answer
        }
        let header = try #require(answer.header("Set-Cookie"), "\(answer)")
        #expect(header.contains("HttpOnly; SameSite=Lax"))
        return FormClient(http: http, site: site, cookie: String(header.prefix { $0 != ";" }))
    }
}

import BrowserPool
import DevTools
import FleetModel

/// Applies the job's options to a page, before it opens a URL.
extension OpenPage {
    /// Each tab of the job needs this.
    func setUp() async throws {
        // The browser runs commands in order, so there is no need to wait for these.
        session.post("Page.setLifecycleEventsEnabled", ["enabled": true])
        if use.watchesRequests {
            // The browser need not keep response bodies for later commands.
            session.post("Network.enable", ["maxTotalBufferSize": 0, "maxResourceBufferSize": 0, "maxPostDataSize": 1])
        }
        if use.countsConsoleErrors {
            session.post("Runtime.enable")
            session.post("Log.enable")
        }
        try await applyLook()
    }

    /// - Returns: a subscription that adds the job's headers and guards its passwords until it is cancelled; nil if it has neither.
    func interceptRequests(_ trusted: TrustedRequests) async throws -> EventSubscription? {
        let headers = use.options.headers ?? [:]
        if headers.isEmpty, use.signIn == nil { return nil }
        return try await HeaderInjector.open(tab, headers, trusted, signIn: use.signIn, deadline)
    }

    private func applyLook() async throws {
        let options = use.options
        if let viewport = options.viewport {
            let (scale, isMobile) = (viewport.scale ?? 1, viewport.mobile ?? false)
            try await send(
                "Emulation.setDeviceMetricsOverride",
                ["width": viewport.width, "height": viewport.height, "deviceScaleFactor": scale, "mobile": isMobile])
            if isMobile { try await send("Emulation.setTouchEmulationEnabled", ["enabled": true]) }
        }
        if options.userAgent != nil || options.locale != nil {
            let agent = options.userAgent ?? tab.userAgent
            try await send("Emulation.setUserAgentOverride", ["userAgent": agent, "acceptLanguage": options.locale])
        }
        if let locale = options.locale {
            // ICU uses underscores.
            let name = locale.split(separator: "-").joined(separator: "_")
            try await setOption("page.locale", locale, with: "Emulation.setLocaleOverride", ["locale": name])
        }
        if let timezone = options.timezone {
            try await setOption(
                "page.timezone", timezone, with: "Emulation.setTimezoneOverride", ["timezoneId": timezone])
        }
    }

    /// The tabs of a job share their cookies, so only the first needs this.
    func applyCookies() async throws {
        guard let cookies = use.options.cookies, !cookies.isEmpty else { return }
        let all = cookies.map { cookie -> DevToolsParameters in
            [
                "name": cookie.name, "value": cookie.value, "url": cookie.url, "domain": cookie.domain,
                "path": cookie.path, "secure": cookie.secure, "httpOnly": cookie.httpOnly, "sameSite": cookie.sameSite,
            ]
        }
        try await setOption("page.cookies", "one of them", with: "Network.setCookies", ["cookies": all])
        let kept = Set(try await self.cookies().map(\.name))
        guard let dropped = cookies.first(where: { !kept.contains($0.name) }) else { return }
        throw JobFailure(
            .permanent, code: "browser.bad-option",
            message:
                "'page.cookies': the browser has dropped '\(dropped.name.prefix(80))'; check its 'domain', 'path' and 'secure'"
        )
    }

    /// Headers and sign-ins are bound to origins as the job writes them. A browser rewrites some hosts, such as `127.1`.
    func checkOrigins() async throws {
        guard use.options.headers?.isEmpty == false || use.newSignIn != nil else { return }
        let urls = use.urls + (use.newSignIn?.origins ?? [])
        let origins = try await call("originsOf", [.array(urls.map { .string($0) })], in: top, as: [String].self)
        for (url, origin) in zip(urls, origins) where !origin.isEmpty && PageURL.origin(url) != origin {
            throw JobFailure(
                .permanent, code: "browser.bad-option",
                message: "headers and sign-ins need a URL as the browser writes it; use \(origin.prefix(300)) "
                    + "in place of \(PageURL.origin(url)?.prefix(300) ?? "")")
        }
    }

    /// Reports an option that the browser refuses as an error in the parameters.
    private func setOption(_ name: String, _ value: String, with method: String, _ parameters: DevToolsParameters)
        async throws
    {
        do { try await send(method, parameters) } catch let error as DevToolsError {
            guard case .refused(_, let message) = error.reason else { throw error }
            // A new tab can share its process with the first one, and then has its locale and time zone already.
            // Chromium says so only in its text.
            if message.contains("already in effect") { return }
            throw JobFailure(
                .permanent, code: "browser.bad-option", message: "'\(name)': the browser refused \(value): \(message)")
        }
    }
}

/// Adds headers to requests, but only for certain origins. A header can be a secret, and a page also loads images from third
/// parties, or redirects to them. A request that was at another origin does not get them back, because that origin chose its URL.
///
/// It uses a separate session with the tab, because the pool already intercepts requests in the tab's first session.
enum HeaderInjector {
    struct Header: Encodable, Sendable {
        var name: String
        var value: String
    }

    /// Adds headers from now on, until the subscription ends.
    ///
    /// - Parameter signIn: can block requests.
    static func open(
        _ tab: BrowserTab, _ headers: [String: String], _ trusted: TrustedRequests, signIn: SignIn?,
        _ deadline: Deadline
    ) async throws -> EventSubscription {
        let session = try await tab.session.connection.attach(to: tab.targetID, within: try deadline.remaining())
        let subscription = session.observe([RequestStopped.method]) { message in
            // Without its id, the request cannot be continued. It ends with the page.
            guard let stopped = try? message.decode(RequestStopped.self) else { return }
            guard signIn?.allows(stopped) ?? true else {
                return session.post(
                    "Fetch.failRequest", ["requestId": stopped.requestId, "errorReason": "BlockedByClient"])
            }
            let all = Self.headers(of: stopped.request, headers, isTrusted: trusted.admit(stopped))
            session.post("Fetch.continueRequest", ["requestId": stopped.requestId, "headers": all])
        }
        // Intercept all requests, because a redirected request keeps the headers that were added before.
        let patterns = [["urlPattern": "*"]]
        try await session.send("Fetch.enable", ["patterns": patterns], within: try deadline.remaining())
        return subscription
    }

    static func headers(
        of request: RequestStopped.Request, _ added: [String: String], isTrusted: Bool
    ) -> [Header] {
        let names = Set(added.keys.map { $0.lowercased() })
        var headers = request.headers.filter { !names.contains($0.key.lowercased()) }
        if isTrusted { headers.merge(added) { _, mine in mine } }
        return headers.map { Header(name: $0.key, value: $0.value) }.sorted { $0.name < $1.name }
    }
}

import DevTools
import EgressProxy
import SystemThreads

/// A page in its own browser context, lent to one job.
///
/// It has its own cookies, storage, cache and permissions, which are deleted with it. The page connects to the network only through the
/// tab's own listener. The pool answers dialogs. It denies downloads and closes new tabs, unless the job has asked for them. All that is
/// recorded in ``activity``. A new tab that the job takes is a `BrowserTab` too, which shares these things with the first.
package final class BrowserTab: Sendable {
    /// The page's session. `Page` and `Fetch` are enabled; the job enables other domains itself.
    package let session: DevToolsSession
    package let targetID: String
    /// The number of the lease's first tab in its pool.
    let number: Int
    let group: TabGroup

    /// Schemes that jobs cannot open. Chromium already keeps scripts of web pages from opening them; this list is for navigation
    /// over the DevTools protocol.
    static let localSchemes = [
        "file", "filesystem", "chrome", "chrome-untrusted", "chrome-search", "devtools", "view-source",
        "chrome-extension",
    ]

    init(number: Int, session: DevToolsSession, targetID: String, group: TabGroup) {
        (self.number, self.session, self.targetID, self.group) = (number, session, targetID, group)
    }

    package var contextID: String { group.contextID }
    /// The browser's User-Agent header.
    package var userAgent: String { group.userAgent }

    /// The browser's session. Other jobs use the same browser, so send only commands for this tab's context.
    package var browser: DevToolsSession { session.connection.browser }

    /// The tab's connections, including failed ones.
    package var egress: EgressReport { group.listener.report }

    /// Refuses further connections to some hosts and ports.
    package func blockConnections(where isBlocked: @escaping @Sendable (_ host: String, _ port: UInt16) -> Bool) {
        group.listener.block(where: isBlocked)
    }

    package var activity: TabActivity { group.activity }

    /// Calls `body` after each change of ``activity``, in place of an earlier closure. It must return quickly.
    package func onActivity(_ body: @escaping @Sendable () -> Void) { group.change { $0.onActivity = body } }

    /// Navigates to a URL with the scheme `http`, `https` or `data`, or to `about:blank`.
    ///
    /// - Returns: when the navigation is committed or has failed, not when the page is loaded.
    /// - Throws: ``BrowserPoolError/Reason/schemeRefused``, ``DevToolsError``.
    package func navigate(to url: String, within limit: Duration? = nil) async throws -> Page.Navigation {
        guard Self.isAllowed(url) else {
            group.metrics.blockedNavigation()
            throw BrowserPoolError(.schemeRefused, "jobs can open only http, https and data URLs, and about:blank")
        }
        return try await session.send("Page.navigate", ["url": url], as: Page.Navigation.self, within: limit)
    }

    /// Checks how the text starts. Rejects text that the browser could interpret differently, because browsers ignore some spaces
    /// and control characters in a URL.
    static func isAllowed(_ url: String) -> Bool {
        guard url.unicodeScalars.allSatisfy({ $0.value > 0x20 || $0 == " " }), url.first != " " else { return false }
        let lower = url.prefix(12).lowercased()
        return ["http://", "https://", "data:"].contains { lower.hasPrefix($0) } || lower == "about:blank"
            || url.lowercased().hasPrefix("about:blank#")
    }

    // MARK: Downloads

    /// Lets the browser save the next download, which then appears in ``TabActivity/download``. A larger one is cancelled.
    package func allowDownload(into directory: ExchangeDirectory, bytesMax: Int64) async throws(DevToolsError) {
        group.change { ($0.downloadBytesMax, $0.activity.download) = (bytesMax, nil) }
        // With this behavior, the file's name is the id of the download, so the page cannot choose it.
        try await setDownloads("allowAndName", path: directory.downloads)
    }

    package func denyDownloads() async throws(DevToolsError) {
        group.change { ($0.downloadBytesMax, $0.activity.download) = (nil, nil) }
        try await setDownloads("deny", path: nil)
    }

    private func setDownloads(_ behavior: String, path: String?) async throws(DevToolsError) {
        try await browser.send(
            "Browser.setDownloadBehavior",
            ["behavior": behavior, "browserContextId": contextID, "downloadPath": path, "eventsEnabled": true])
    }

    // MARK: New tabs

    /// Keeps the next tab that a page opens. Its opener can be blocked until the new tab runs, so wait for it in another task.
    ///
    /// - Returns: gets the tab, which has not sent a request yet. Set it up, and call ``resume()`` or ``closePopup()``.
    package func expectPopup() -> OneShot<BrowserTab> {
        let popup = OneShot<BrowserTab>()
        group.change { $0.wantedPopup = popup }
        return popup
    }

    /// After this call, new tabs are closed again.
    package func expectNoPopup() { group.change { $0.wantedPopup = nil } }

    /// Lets a new tab load its page.
    package func resume() async throws {
        try await enableEvents()
        try await session.send("Runtime.runIfWaitingForDebugger")
    }

    /// Closes a tab that a page has opened.
    package func closePopup() {
        // If it were closed while it waits, its opener would stay blocked. So it runs, but its requests are never continued.
        session.post("Fetch.enable", ["patterns": [["urlPattern": "*"]]])
        session.post("Runtime.runIfWaitingForDebugger")
        browser.post("Target.closeTarget", ["targetId": targetID])
    }

    // MARK: Called by the pool

    /// Starts to answer dialogs, block local schemes, record the page's activity and detect crashes.
    func enableEvents() async throws {
        let methods = [
            Page.JavaScriptDialogOpening.method, Page.FrameAttached.method, Page.WindowOpen.method,
            Page.FileChooserOpened.method, Fetch.RequestPaused.method, Inspector.TargetCrashed.method,
        ]
        let observer = session.observe(methods) { [weak self] in self?.take($0) }
        group.change { $0.observers.append(observer) }
        group.noteFrame(targetID)
        async let page = session.send("Page.enable")
        async let choosers = session.send("Page.setInterceptFileChooserDialog", ["enabled": true])
        let patterns: [[String: String]] = Self.localSchemes.map { ["urlPattern": "\($0):*"] }
        try await session.send("Fetch.enable", ["patterns": patterns])
        _ = try await (page, choosers)
    }

    // `try?`: each case says what happens if its event cannot be decoded.
    private func take(_ event: DevToolsEventMessage) {
        switch event.method {
        case Page.JavaScriptDialogOpening.method:
            // The dialog is answered in any case, or the page would stay blocked.
            let opening = try? event.decode(Page.JavaScriptDialogOpening.self)
            let (isAccepted, text) = (group.noteDialog(opening), opening?.defaultPrompt)
            session.post("Page.handleJavaScriptDialog", ["accept": isAccepted, "promptText": text])
        case Page.FrameAttached.method:
            // A job that waits for a download from an unknown frame times out.
            if let frame = try? event.decode(Page.FrameAttached.self) { group.noteFrame(frame.frameId) }
        case Page.WindowOpen.method:
            // The tab then has no known URL.
            let url = try? event.decode(Page.WindowOpen.self).url
            group.change { $0.activity.popupURL = url }
        case Page.FileChooserOpened.method:
            // The chooser then has no known input.
            let input = try? event.decode(Page.FileChooserOpened.self).backendNodeId
            group.change { $0.activity.fileChoosers.append(input) }
        case Fetch.RequestPaused.method:
            // The request then stays paused, and so blocked.
            guard let paused = try? event.decode(Fetch.RequestPaused.self) else { return }
            group.metrics.blockedNavigation()
            session.post("Fetch.failRequest", ["requestId": paused.requestId, "errorReason": "BlockedByClient"])
        default: group.onCrash()
        }
    }
}

import DevTools
import EgressProxy
import Glibc
import ProcessRunner
import Synchronization

/// One browser: its process, its connection and its tabs.
final class BrowserInstance: Sendable {
    /// What all browsers of a pool share.
    struct Environment: Sendable {
        var settings: BrowserPoolSettings
        var executable: String
        var authorities: Authorities?
        var account: Account?
        var runner: ProcessRunner
        var shell: ExecutableFile
        var proxy: EgressProxy
        var metrics: BrowserMetrics
    }

    private struct State {
        /// By browser context. The tab is nil while its page is being opened.
        var tabs: [String: BrowserTab?] = [:]
        var observers: [EventSubscription] = []
        var userAgent = ""
        var processID: Int32?
        var refusal: BrowserPoolError?
    }

    private struct Version: DevToolsAnswer, Decodable { var userAgent: String }
    private struct CreatedContext: DevToolsAnswer, Decodable { var browserContextId: String }
    private struct CreatedTarget: DevToolsAnswer, Decodable { var targetId: String }
    private struct Processes: DevToolsAnswer, Decodable { var processInfo: [Process] }

    private struct Process: Decodable, Sendable {
        /// `browser`, `renderer`, `GPU`, or the name of a service.
        var type: String
        var id: Int32
    }

    let number: Int
    let connection: DevToolsConnection
    private let environment: Environment
    private let command: ProcessCommand
    private let state = Mutex(State())

    /// Moves the socket to the descriptors that Chromium expects, and executes Chromium.
    private static let launch = #"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#

    /// Creates the connection; ``run()`` starts the browser.
    init(_ number: Int, profile: String, _ environment: Environment) throws {
        self.number = number
        self.environment = environment
        var ends: [Int32] = [-1, -1]
        guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0 else {
            throw BrowserPoolError(
                .launchFailed, "cannot create a socket for the browser; raise the limit of open files")
        }
        let channel = InheritedSocket(adopting: ends[1])
        let settings = environment.settings
        connection = DevToolsConnection(
            adopting: ends[0], limits: DevToolsLimits(commandTimeout: settings.commandTimeout))
        command = ProcessCommand(
            environment.shell,
            [
                "-c", (environment.authorities == nil ? "" : Authorities.command + " && ") + Self.launch,
                environment.executable,
            ]
                + BrowserArguments.list(settings, executable: environment.executable, profile: profile),
            environment: BrowserArguments.environment(profile: profile), channel: channel,
            timeout: settings.instanceAgeMax * 2, grace: .zero, account: environment.account, memoryPressureScore: 500)
    }

    // MARK: The process

    /// Runs the browser until all its processes have ended, and returns the reason. Cancelling kills it.
    func run() async -> BrowserPoolError {
        let reason: BrowserPoolError
        do {
            let end = try await environment.runner.run(command)
            reason = Self.explained(end)
        } catch {
            reason = BrowserPoolError(.launchFailed, "the browser could not be started: \(error)")
        }
        connection.close(reason.message)
        return reason
    }

    private static func explained(_ end: ProcessEnd) -> BrowserPoolError {
        let words = String(decoding: end.error.bytes, as: UTF8.self)
        // Chromium has no exit status for this cause, only its text.
        if words.contains("No usable sandbox") || words.contains("no-sandbox is not supported") {
            return BrowserPoolError(
                .notSandboxed,
                "Chromium's sandbox does not work on this machine; allow user namespaces, or set browser.sandbox to off"
            )
        }
        let lines = words.split(separator: "\n").filter { !$0.contains("dbus") }
        let last = lines.last.map { ": \($0.suffix(300))" } ?? ""
        return BrowserPoolError(.launchFailed, "the browser exited (\(end.status))\(last)")
    }

    /// Waits until it responds, and configures it.
    func start() async throws {
        let browser = connection.browser
        let settings = environment.settings
        let version = try await browser.send("Browser.getVersion", as: Version.self, within: settings.startTimeout)
        let observers = [
            browser.observe([Target.AttachedToTarget.method]) { [weak self] in self?.takeNewPage($0) },
            browser.observe([Browser.DownloadWillBegin.method, Browser.DownloadProgress.method]) { [weak self] in
                self?.takeDownload($0)
            },
        ]
        state.withLock { state in
            state.userAgent = version.userAgent
            state.observers = observers
        }
        // Each new page waits for us. So a job can give its options to a new tab before that sends a request.
        try await browser.send(
            "Target.setAutoAttach",
            ["autoAttach": true, "waitForDebuggerOnStart": true, "flatten": true, "filter": [["type": "page"]]])
        for path in settings.extensions { try await loadExtension(path) }
        let processes = try await browser.send("SystemInfo.getProcessInfo", as: Processes.self).processInfo
        state.withLock { $0.processID = processes.first { $0.type == "browser" }?.id }
    }

    private func loadExtension(_ path: String) async throws {
        do throws(DevToolsError) {
            // The browser context of a tab counts as incognito.
            try await connection.browser.send(
                "Extensions.loadUnpacked", ["path": path, "enableInIncognito": true],
                within: environment.settings.startTimeout)
        } catch {
            if case .refused(_, let message) = error.reason {
                let advice = "check that it is valid, and that the browsers' user can read it"
                state.withLock {
                    $0.refusal = BrowserPoolError(
                        .launchFailed, "browser.extensions: \(path) cannot be loaded (\(message)); \(advice)")
                }
            }
            throw error
        }
    }

    /// Why we have ended it during its start, if it has refused a setting.
    var refusal: BrowserPoolError? { state.withLock { $0.refusal } }

    /// Checks that it responds.
    ///
    /// - Throws: ``DevToolsError`` if it does not respond in time.
    func check() async throws(DevToolsError) {
        try await connection.browser.send("Browser.getVersion", within: environment.settings.checkTimeout)
    }

    /// The id of the browser's main process; nil until it has started.
    var processID: Int32? { state.withLock { $0.processID } }

    // MARK: Tabs

    /// Opens a page in a new browser context. Its cookies, storage, cache and permissions are kept in memory only.
    func openTab(_ number: Int, onCrash: @escaping @Sendable () -> Void) async throws -> BrowserTab {
        let settings = environment.settings
        let metrics = environment.metrics
        let listener = try environment.proxy.openListener(
            policy: settings.addresses, limits: settings.egress, onRefusal: { metrics.refusedConnection() })
        var context: String?
        do {
            let browser = connection.browser
            // With this bypass list, even connections to this machine use the proxy.
            let contextID = try await browser.send(
                "Target.createBrowserContext",
                ["proxyServer": listener.proxyServer, "proxyBypassList": "<-loopback>", "disposeOnDetach": true],
                as: CreatedContext.self
            ).browserContextId
            context = contextID
            state.withLock { $0.tabs[contextID] = .some(nil) }
            async let downloads = browser.send(
                "Browser.setDownloadBehavior",
                ["behavior": "deny", "browserContextId": contextID, "eventsEnabled": true])
            let targetID = try await browser.send(
                "Target.createTarget", ["url": "about:blank", "browserContextId": contextID], as: CreatedTarget.self
            ).targetId
            let session = try await connection.attach(to: targetID)
            let group = TabGroup(
                browser, contextID: contextID, userAgent: state.withLock { $0.userAgent }, listener: listener,
                metrics: metrics, onCrash: onCrash)
            let tab = BrowserTab(number: number, session: session, targetID: targetID, group: group)
            try await tab.enableEvents()
            _ = try await downloads
            state.withLock { $0.tabs[contextID] = tab }
            return tab
        } catch {
            listener.close()
            if let context {
                _ = state.withLock { $0.tabs.removeValue(forKey: context) }
                connection.browser.post("Target.disposeBrowserContext", ["browserContextId": context])
            }
            throw error
        }
    }

    /// Closes a page without running its unload handlers, and deletes its browser context.
    ///
    /// - Throws: ``DevToolsError`` if the browser fails to.
    func close(_ tab: BrowserTab) async throws(DevToolsError) {
        tab.group.detach()
        _ = state.withLock { $0.tabs.removeValue(forKey: tab.contextID) }
        try await connection.browser.send("Target.disposeBrowserContext", ["browserContextId": tab.contextID])
    }

    /// Passes a pop-up to its lease. Any other page is one of ours, and can run.
    private func takeNewPage(_ message: DevToolsEventMessage) {
        // `try?`: if the event cannot be decoded, the page waits until its context is deleted.
        guard let event = try? message.decode(Target.AttachedToTarget.self), event.waitingForDebugger else { return }
        let (session, info) = (connection.session(event.sessionId), event.targetInfo)
        if case .some(.some(let tab)) = state.withLock({ $0.tabs[info.browserContextId ?? ""] }),
            tab.targetID != info.targetId
        {
            let popup = BrowserTab(number: tab.number, session: session, targetID: info.targetId, group: tab.group)
            return tab.group.notePopup(popup)
        }
        session.post("Runtime.runIfWaitingForDebugger")
    }

    private func takeDownload(_ message: DevToolsEventMessage) {
        let groups = state.withLock { $0.tabs.values.compactMap { $0?.group } }
        // `try?`: if the event cannot be decoded, a job that waits for the download times out.
        if message.method == Browser.DownloadWillBegin.method {
            guard let event = try? message.decode(Browser.DownloadWillBegin.self) else { return }
            for group in groups { group.note(event) }
        } else if let event = try? message.decode(Browser.DownloadProgress.self) {
            for group in groups { group.note(event) }
        }
    }
}

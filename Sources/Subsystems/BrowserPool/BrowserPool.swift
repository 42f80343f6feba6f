import DevTools
import EgressProxy
import Glibc
import Metrics
import ProcessRunner
import RootedFiles

/// # BrowserPool
///
/// A pool of Chromium browsers, which lends tabs to jobs.
///
/// ```
///  withTab ──▶ PoolState (pure: assigns tabs, and decides what to open, recycle and end)
///                 │ actions
///                 ▼
///              PoolCore ── BrowserInstance: ProcessRunner ──▶ Chromium ──▶ renderers …   all end with this process
///                 │           │ DevToolsConnection (a socket, no port)
///                 │           └─ BrowserTab: a page in its own browser context ──▶ EgressListener ──▶ network
///                 └─ checks responsiveness, memory and age ──▶ replaces browsers that are too large or old, hang or crash
/// ```
///
/// Each tab is used once. Its browser context, and so everything that the job leaves behind, is deleted with it. Chromium never
/// shares a process between contexts, so reusing a tab would save nothing. Instead, tabs for the next jobs are opened in advance
/// and kept warm. A browser serves many tabs, and is recycled after a number of leases, when it uses too much memory, or when it
/// is too old.
package final class BrowserPool: Sendable {
    package let settings: BrowserPoolSettings
    /// The user that browsers run as; nil for this process's own user.
    package let account: Account?
    private let core: PoolCore
    /// Ends after ``close()``, or when the pool is released.
    private let work: Task<Void, Never>

    /// Checks the settings and the machine, and deletes what killed workers left behind. The first lease starts the first
    /// browser.
    ///
    /// - Throws: ``BrowserPoolError`` with the reason `badSetting`, `launchFailed` or `notSandboxed`.
    package init(_ settings: BrowserPoolSettings, metrics factory: any MetricsFactory = MetricsSystem.factory)
        throws(BrowserPoolError)
    {
        let (account, executable, authorities) = try Self.check(settings)
        self.settings = settings
        self.account = account
        let shell: ExecutableFile
        do throws(ExecutableFile.Problem) { shell = try ExecutableFile(path: "/bin/sh") } catch {
            throw BrowserPoolError(.launchFailed, "/bin/sh cannot be executed")
        }
        let profiles = try ProfileDirectories(in: settings.profileParent)
        try profiles.removeLeftovers()
        let environment = BrowserInstance.Environment(
            settings: settings, executable: executable, authorities: authorities, account: account,
            // Check rarely: a browser has many processes, and the pool itself checks their memory.
            runner: ProcessRunner(watch: .seconds(30)), shell: shell,
            proxy: EgressProxy(user: account?.userID ?? geteuid()), metrics: BrowserMetrics(factory))
        let core = PoolCore(
            environment, profiles: profiles, threads: FileThreads(named: "browser-files", count: 1))
        self.core = core
        work = Task { await core.run() }
    }

    deinit { core.close() }

    /// Lends a tab at `about:blank` while `body` runs, and closes it in the background afterwards, whatever state it is in.
    ///
    /// - Parameters:
    ///   - acceptsDialogs: whether to answer alert, confirm and prompt with "OK", and not with "Cancel". Prompts then return their
    ///     default text. Dialogs on leaving a page (beforeunload) are always accepted.
    ///   - limit: how long to wait for a tab. First come, first served.
    /// - Throws: ``BrowserPoolError``, or what `body` throws.
    package func withTab<Value: Sendable>(
        acceptsDialogs: Bool = true, within limit: Duration, isolation: isolated (any Actor)? = #isolation,
        _ body: (BrowserTab) async throws -> Value
    ) async throws -> Value {
        let tab = try await core.lease(within: limit)
        defer { core.release(tab) }
        tab.group.change { $0.acceptsDialogs = acceptsDialogs }
        return try await body(tab)
    }

    /// Creates a directory for the uploads and downloads of one job. Pass it to ``remove(_:)`` afterwards.
    package func makeExchangeDirectory() async throws -> ExchangeDirectory {
        try await core.threads.run { [parent = core.profiles.path, account, threads = core.threads] in
            try ExchangeDirectory(in: parent, owner: account, threads: threads)
        }
    }

    /// Runs on the caller's thread, because a cancelled task could not queue the work. What cannot be deleted now goes with the pool.
    package func remove(_ exchange: ExchangeDirectory) {
        do { try core.profiles.remove(exchange) } catch { core.environment.metrics.crashed(.removal) }
    }

    package var status: BrowserPoolStatus { core.status }

    /// Ends all browsers, and so the jobs that use them. Returns when their processes and files are gone.
    package func close() async {
        core.close()
        await work.value
    }

    /// Process ids of the browsers, for tests that kill them.
    package var browserProcesses: [Int32] { core.processes }

    // MARK: Checks

    /// Returns why a pool with these settings cannot work on this machine: a missing browser, no sandbox, or an invalid setting.
    /// Returns nil if it can. Starts nothing.
    package static func problem(_ settings: BrowserPoolSettings) -> BrowserPoolError? {
        do throws(BrowserPoolError) { _ = try check(settings) } catch { return error }
        return nil
    }

    /// - Returns: the user that browsers run as, their program, and the authorities that they trust too.
    private static func check(_ settings: BrowserPoolSettings) throws(BrowserPoolError) -> (
        Account?, String, Authorities?
    ) {
        func require(_ condition: Bool, _ message: String) throws(BrowserPoolError) {
            if !condition { throw BrowserPoolError(.badSetting, message) }
        }
        try require((1...100).contains(settings.instancesMax), "browser.instances must be 1 to 100")
        try require((1...10_000).contains(settings.tabsMax), "browser.tabs must be 1 to 10,000")
        try require((0...settings.tabsMax).contains(settings.warmTabs), "browser.warm_tabs must be 0 to browser.tabs")
        try require(settings.profileParent.hasPrefix("/"), "browser.profile_parent must be an absolute path")
        for path in settings.extensions {
            try require(
                path.hasPrefix("/") && !path.contains(","), "browser.extensions must have absolute paths without commas"
            )
            try require(
                access("\(path)/manifest.json", R_OK) == 0, "browser.extensions: \(path) has no readable manifest.json")
        }
        let account: Account?
        do { account = try ProgramAccounts(settings.user).next() } catch {
            throw BrowserPoolError(.badSetting, "browser.user: \(error)")
        }
        let executable = try BrowserExecutable.located(settings)
        if settings.sandbox == .required, let problem = SandboxCheck.problem(isRoot: geteuid() == 0 && account == nil) {
            throw BrowserPoolError(.notSandboxed, problem)
        }
        guard let caFile = settings.caFile else { return (account, executable, nil) }
        return (account, executable, try Authorities(file: caFile))
    }
}

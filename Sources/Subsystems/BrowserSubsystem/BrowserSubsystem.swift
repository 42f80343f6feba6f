import BrowserPool
import FleetModel
import Metrics
import Outbound
import ProcessRunner
import RootedFiles
import Roots

/// # BrowserSubsystem
///
/// Jobs that open web pages in real browsers: visits and scripts. It has their parameters and handlers. The worker takes care
/// of queues, claims and retries, and ``BrowserPool`` of browsers and tabs.
///
/// ```
///  browser.visit.v1  ──▶ VisitRun ──┐                   ┌─ BrowserPool    a new tab with its own cookies and proxy
///  browser.script.v1 ──▶ ScriptRun ─┴─▶ BrowserAccess ──┼─ PageWatch      tracks the state of the page by its events
///                          │                            ├─ OpenPage       opens, reads, clicks, types (Page.js)
///                          │                            ├─ JobTabs        compares what an action caused with what was asked
///                          │                            ├─ SavedSignIn    cookies and storage, kept by a SignInStore
///                          │                            └─ ResultWriter   writes large results to files under a root
///                          └─ failed ──▶ JobFailure `browser.…`; unsafe after an effect that must not be repeated
/// ```
///
/// A worker has one `BrowserSubsystem` with one pool. The first job starts the first browser.
package struct BrowserSubsystem: NoticeSource {
    /// Nil if this instance only describes its job types.
    let access: BrowserAccess?
    private let settings: BrowserSettings

    /// - Parameters:
    ///   - roots: where to read uploads.
    ///   - signIns: keeps saved sign-ins. If nil, jobs that save or use one fail.
    ///   - results: where to write downloads, screenshots, PDFs and long texts. If nil, jobs with such results fail.
    ///   - factory: where the metrics go.
    /// - Throws: `BrowserPoolError` for an invalid setting, or if the machine has no browser or no sandbox.
    package init(
        _ settings: BrowserSettings = BrowserSettings(), roots: Roots? = nil, results: ResultFiles?,
        signIns: (any SignInStore)? = nil,
        credentials: CredentialStore = CredentialStore(), metrics factory: any MetricsFactory = MetricsSystem.factory
    ) throws(BrowserPoolError) {
        self.settings = settings
        access = BrowserAccess(
            pool: try BrowserPool(settings.pool, metrics: factory), settings: settings, roots: roots, results: results,
            signIns: signIns,
            credentials: credentials, metrics: BrowserMetrics(factory))
    }

    /// Creates an instance that only describes its job types. This works even on machines without a browser. Its jobs fail.
    package init(describing settings: BrowserSettings) {
        self.settings = settings
        access = nil
    }

    /// The job types of this subsystem.
    package var definitions: [JobDefinition] { [visit, script].map(\.showingAllButText) }

    /// The current browsers and tabs.
    package var status: BrowserPoolStatus { access?.pool.status ?? BrowserPoolStatus() }

    /// The number of tabs, because each job needs one.
    package var slotLimit: Int? {
        min(settings.pool.tabsMax, settings.pool.instancesMax * settings.pool.tabsPerInstanceMax)
    }

    /// Warns if a page that breaks out of Chromium's sandbox could read the worker's memory. It could if browsers and worker run
    /// as the same user and the kernel has no Landlock.
    package var typedNotices: [SubsystemNotice] {
        guard let access, access.pool.account == nil, ProcessIsolation.current == .none else { return [] }
        return [SubsystemNotice.sharedUser]
    }

    /// The resources in use, once a browser has been started.
    package var resourceSummary: String? {
        let pool = status
        guard pool.instances > 0 || pool.instanceCrashes > 0 else { return nil }
        let crashes = pool.tabCrashes + pool.instanceCrashes
        return
            "\(pool.instances) browsers (\(pool.processes) processes, \(pool.memoryBytes / 1_000_000) MB), "
            + "\(pool.tabs) tabs: \(pool.leased) leased, \(pool.warm) ready; \(pool.waiting) jobs waiting"
            + (crashes > 0 ? "; \(crashes) crashes since the start" : "")
    }

    /// Stops the browsers, and the jobs that use them.
    package func close() async { await access?.pool.close() }

    /// Extra time for waiting for a tab and for writing results, in addition to the job's own limit.
    private var margin: Duration { settings.leaseWait + .seconds(30) }

    private var visit: JobDefinition {
        JobDefinition(
            VisitParameters.self, summary: "opens a web page in a browser; returns text, links, a screenshot and so on",
            timeout: .milliseconds(VisitParameters.timeoutMillisecondsMax) + margin
        ) { (parameters: VisitParameters, context: JobContext) -> VisitOutput in
            try await perform(.visit, context) {
                try await VisitRun(parameters: parameters, access: $0, writer: $1, credentials: $2).run()
            }
        }
    }

    private var script: JobDefinition {
        JobDefinition(
            ScriptParameters.self,
            summary: "runs steps in a browser: open, click, type, read; returns the result of each",
            timeout: .milliseconds(ScriptParameters.timeoutMillisecondsMax) + margin
        ) { (parameters: ScriptParameters, context: JobContext) -> ScriptOutput in
            try await perform(.script, context) {
                try await ScriptRun(parameters: parameters, access: $0, writer: $1, credentials: $2).run()
            }
        }
    }

    private func perform<Output>(
        _ job: BrowserMetrics.Job, _ context: JobContext,
        _ body: (BrowserAccess, ResultWriter, JobCredentials) async throws -> Output
    ) async throws -> Output {
        guard let access else {
            throw JobFailure(.transient, code: "browser.launch", message: "this process only describes browser jobs")
        }
        return try await access.metrics.measuring(job) {
            try await access.run(context) { try await body(access, $0, $1) }
        }
    }
}

import BrowserPool
import DevTools
import EgressProxy
import FleetModel
import Outbound
import RootedFiles
import SubsystemKit

/// What a job needs from its tab.
struct TabRequirements: Sendable {
    var options: PageOptions
    /// The URLs that the job opens. Only their origins get the job's headers.
    let urls: [String]
    let countsConsoleErrors: Bool
    /// Whether to follow the page's requests, for `network_idle` or for its Retry-After header.
    let watchesRequests: Bool
    /// The time limit for everything in the tab.
    let limit: Duration
    /// Nil if the job types no password.
    var signIn: SignIn?
}

/// Gives a job a new page with its options, and reports what the page did.
struct BrowserAccess: Sendable {
    let pool: BrowserPool
    let settings: BrowserSettings
    let results: ResultFiles?
    let credentials: CredentialStore
    let metrics: BrowserMetrics

    /// If a page opened more dialogs than this, a timeout mentions them, since they can be the cause.
    private static let dialogsToMention = 10

    /// Runs a job with its credentials.
    func run<Output>(_ context: JobContext, _ body: (ResultWriter, JobCredentials) async throws -> Output) async throws
        -> Output
    {
        try await credentials.withCredentials { credentials in
            let writer = ResultWriter(results: results, context: context, metrics: metrics)
            do {
                return try await credentials.renewingTokens { try await body(writer, credentials) }
            } catch let error as FileError {
                throw JobFailure(error)
            }
        }
    }

    /// Runs `body` with a new page, and closes it afterwards.
    ///
    /// - Returns: the value of `body`, and a report of what else the page did.
    func withPage<Value: Sendable>(
        _ use: TabRequirements, _ credentials: JobCredentials,
        _ body: (OpenPage) async throws -> Value
    ) async throws -> (Value, PageReport) {
        var use = use
        let own = use.options.headers ?? [:]
        let added = try await credentials.pageHeaders(
            use.options.credentials, for: Set(use.urls.compactMap(PageURL.origin)), beside: Array(own.keys))
        use.options.headers = own.merging(added) { $1 }
        do {
            let accepts = use.options.dialogs == .accept
            return try await pool.withTab(acceptsDialogs: accepts, within: settings.leaseWait) { tab in
                try await self.use(tab, use, credentials.used, body)
            }
        } catch {
            throw JobFailure.explaining(error)
        }
    }

    private func use<Value: Sendable>(
        _ tab: BrowserTab, _ use: TabRequirements, _ secrets: UsedSecrets,
        _ body: (OpenPage) async throws -> Value
    ) async throws -> (Value, PageReport) {
        let page = OpenPage(tab, use, secrets: secrets)
        defer { page.watch.end() }
        do {
            let headers = try await page.setUp()
            defer { headers?.cancel() }
            let value = try await body(page)
            return (value, report(page))
        } catch {
            let failure = JobFailure.explaining(error)
            guard let failure = failure as? JobFailure, failure.code == "browser.timeout",
                tab.dialogCount > Self.dialogsToMention
            else { throw failure }
            throw JobFailure(
                failure.kind, code: failure.code,
                message: "\(failure.message); the page opened \(tab.dialogCount) dialogs")
        }
    }

    private func report(_ page: OpenPage) -> PageReport {
        let (tab, options) = (page.tab, page.use.options)
        var report = PageReport()
        report.dialogs = tab.dialogs.prefix(PageReport.dialogsMax).map { dialog in
            PageReport.Dialog(
                type: dialog.type, message: page.secrets.prefix(PageReport.textCharactersMax, of: dialog.message),
                accepted: dialog.type == "beforeunload" || options.dialogs == .accept)
        }
        report.dialogsTotal = tab.dialogCount
        report.popups = tab.popupCount
        for failure in tab.egress.failures where report.refusedHosts.count < PageReport.refusedHostsMax {
            switch failure.reason {
            case .refused: break
            case .proxy(let failure) where failure.kind == .refused: break
            default: continue
            }
            let host = String(failure.host.prefix(PageReport.textCharactersMax))
            if !report.refusedHosts.contains(host) { report.refusedHosts.append(host) }
        }
        let errors = page.watch.page.consoleErrors
        report.consoleErrors = errors?.first
        report.consoleErrorsTotal = errors?.total
        return report
    }
}

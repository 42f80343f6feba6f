import BrowserPool
import DevTools
import EgressProxy
import FleetModel
import Outbound
import RootedFiles
import Roots
import SubsystemKit

/// What a job needs from its tab.
struct TabRequirements: Sendable {
    var options: PageOptions
    /// The URLs that the job opens. Only their origins get the job's headers.
    let urls: [String]
    let countsConsoleErrors: Bool
    /// Whether to follow the page's requests, for `network_idle`, for its Retry-After header, or for the effects of actions.
    let watchesRequests: Bool
    /// The time limit for everything in the tab.
    let limit: Duration
    /// Nil if the job types no password.
    var signIn: SignIn?
    /// That of `page.sign_in`.
    var savedSignIn: SavedSignIn?
    /// That of `save_sign_in`.
    var newSignIn: SignInOptions?
    /// The `retry_status` of a visit.
    var retriedStatuses: [Int]?
}

/// Gives a job a new page with its options, and reports what the page did.
struct BrowserAccess: Sendable {
    let pool: BrowserPool
    let settings: BrowserSettings
    let roots: Roots?
    let results: ResultFiles?
    let signIns: (any SignInStore)?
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
        _ body: (JobTabs) async throws -> Value
    ) async throws -> (Value, PageReport) {
        var use = use
        let own = use.options.headers ?? [:]
        let added = try await credentials.pageHeaders(
            use.options.credentials, for: Set(use.urls.compactMap(PageURL.origin)), beside: Array(own.keys))
        use.options.headers = own.merging(added) { $1 }
        if let name = use.options.signIn {
            use.savedSignIn = try await signIn(named: name, for: use.urls)
            for secret in use.savedSignIn?.secrets ?? [] { credentials.protect(secret) }
        }
        do {
            let accepts = use.options.dialogs == .accept
            return try await pool.withTab(acceptsDialogs: accepts, within: settings.leaseWait) { tab in
                try await self.use(tab, use, credentials, body)
            }
        } catch {
            throw JobFailure.explaining(error)
        }
    }

    private func use<Value: Sendable>(
        _ tab: BrowserTab, _ use: TabRequirements, _ credentials: JobCredentials,
        _ body: (JobTabs) async throws -> Value
    ) async throws -> (Value, PageReport) {
        let tabs = JobTabs(tab, use, credentials)
        defer { tabs.end() }
        do {
            try await tabs.setUp()
            let value = try await body(tabs)
            return (value, tabs.report)
        } catch {
            let (failure, dialogs) = (JobFailure.explaining(error), tab.activity.dialogCount)
            guard let failure = failure as? JobFailure, failure.code == "browser.timeout",
                dialogs > Self.dialogsToMention
            else { throw failure }
            throw JobFailure(
                failure.kind, code: failure.code, message: "\(failure.message); the page opened \(dialogs) dialogs")
        }
    }

    /// Runs `body` with a directory for uploads and downloads, if the job needs one, and deletes it afterwards.
    func withExchange<Value>(if isNeeded: Bool, _ body: (ExchangeDirectory?) async throws -> Value) async throws
        -> Value
    {
        guard isNeeded else { return try await body(nil) }
        let exchange = try await pool.makeExchangeDirectory()
        defer { pool.remove(exchange) }
        return try await body(exchange)
    }
}

import FleetDoctor
import FleetModel
import FleetStore
import FleetWeb
import Logging
import PostgresClient
import ServiceLifecycle
import Synchronization

/// The pages of `gaia web`. It connects to the database and the broker only while somebody looks at them.
package final class Dashboard: Pages, Service {
    /// The paths for signed-in users.
    enum Route: String {
        case overview = "/"
        case jobs = "/jobs"
        case job = "/job"
        case jobDocument = "/job.json"
        case failures = "/failures"
        case failure = "/failure"
        case messages = "/messages"
        case workers = "/workers"
        case types = "/types"
        case enqueue = "/enqueue"
        case schedules = "/schedules"
        case limits = "/limits"
        case locks = "/locks"
        case services = "/services"
        case activity = "/activity"
        case liveToken = "/live-token"
        case action = "/action"
        case classes = "/classes"
        case classroom = "/class"
        case learner = "/learner"
        case classToken = "/class-token"
        case answer = "/answer"

        /// A route that is not named here is closed to teachers.
        func isOpen(to role: DashboardUser.Role) -> Bool {
            switch self {
            case .classes, .classroom, .learner, .classToken, .answer: role == .teacher || role == .operator
            default: role == .viewer || role == .operator
            }
        }
    }

    /// How long connections and the chart's history outlast the last request.
    private static let idleTime: Duration = .seconds(120)
    private static let connections = 2
    private static let formBytesMax = 256 << 10
    private static let signInBytesMax = 8 << 10

    let http: HTTPConfiguration
    let settings: DashboardSettings
    let pool: OnDemand<PostgresPool>
    let watch: OnDemand<FleetWatch>
    let definitions: @Sendable () async throws -> [JobDefinition]
    /// Only one request at a time reads dead-lettered messages. A second one would not see them.
    let isReadingMessages = Atomic(false)
    private let signIn: SignIn
    private let logger: Logger

    /// - Parameters:
    ///   - subsystems: those whose queues must exist.
    ///   - definitions: the job types whose payloads this program can check.
    package init(
        _ http: HTTPConfiguration, _ settings: DashboardSettings, management: ManagementAddress?, subsystems: [String],
        logger: Logger, definitions: @escaping @Sendable () async throws -> [JobDefinition]
    ) throws {
        (self.http, self.settings, self.definitions, self.logger) = (http, settings, definitions, logger)
        var servers = DoctorConfiguration(
            amqp: http.amqp, database: http.database, management: management, subsystems: subsystems)
        servers.amqp.connectionName = "\(http.name) dashboard"
        servers.database.applicationName = "\(http.name) dashboard"
        watch = OnDemand(idleTime: Self.idleTime) { [servers] in FleetWatch(servers) }

        var database = FleetStore.keyed(servers.database)
        // The statements have optional filters, so the right index depends on the values.
        database.sessionSettings["plan_cache_mode"] = "force_custom_plan"
        database.poolSize = Self.connections
        database.acquireTimeout = settings.timeout
        database.statementTimeout = settings.timeout
        pool = OnDemand(idleTime: Self.idleTime + settings.timeout) { [database] in
            PostgresPool(configuration: database, logger: logger)
        }
        signIn = SignIn(http.token, session: settings.session, pool: pool)
    }

    package func run() async throws {
        await withDiscardingTaskGroup { group in
            group.addTask { await self.watch.run { await $0.run() } }
            group.addTask {
                await self.pool.run { pool in
                    do { try await pool.run() } catch {
                        self.logger.error("the dashboard cannot use the database: \(error)")
                    }
                }
            }
            // Cancellation ends the wait too.
            try? await gracefulShutdown()
            group.cancelAll()
        }
    }

    package func serves(_ path: String) -> Bool {
        Route(rawValue: path) != nil || path == "/sign-in" || path == "/sign-out" || Assets.files[path] != nil
    }

    package func answer(_ request: PageRequest, readForm: (Int) async throws -> [String: String]) async throws
        -> PageResponse
    {
        var user: DashboardUser?
        do {
            guard let route = Route(rawValue: request.path) else { return try await answerAnybody(request, readForm) }
            user = try await signIn.user(
                of: request, fromMemory: route == .overview && watch.current?.isLedgerAway == true)
            guard let user else {
                return .redirect(
                    to: address("/sign-in", ["next": request.isPost ? "" : address(request.path, request.query)]))
            }
            let fields = request.isPost ? try await readForm(Self.formBytesMax) : request.query
            let context = PageContext(dashboard: self, user: user, route: route, fields: fields)
            if route == .overview, user.role == .teacher { return try await context.teacherHome() }
            guard route.isOpen(to: user.role) else {
                throw PageError(
                    "This page is not for a \(user.role.rawValue). Sign in with another token.", status: 403)
            }
            guard request.isPost else { return try await context.show() }
            return try await route == .answer ? context.answerAlert() : context.act()
        } catch let error as PageError {
            return error.page.response(for: user, status: error.status)
        } catch let error as PostgresError where DatabaseFault.isData(error) {
            return PageError("The database refused a value: \(error.message)").page.response(for: user, status: 422)
        } catch let error as PostgresError {
            let advice = request.isPost ? "Check whether the action happened before you repeat it." : "Try again soon."
            var page = PageError(
                "The database did not answer. \(advice) \(user == nil ? "" : error.description)", status: 503
            ).page
            page.refresh = request.isPost ? 0 : 5
            return page.response(for: user, status: 503)
        }
    }

    private func answerAnybody(_ request: PageRequest, _ readForm: (Int) async throws -> [String: String]) async throws
        -> PageResponse
    {
        if let file = Assets.files[request.path] {
            var response = PageResponse(file.text, type: file.type)
            // During an upgrade, the page can come from a process of another release.
            response.isImmutable = request.query["v"] == Assets.version
            return response
        }
        guard request.isPost else { return SignIn.page(next: Self.ownPage(request.query["next"])).response(for: nil) }
        let form = try await readForm(Self.signInBytesMax)
        if request.path == "/sign-out" { return .redirect(to: "/sign-in", cookie: signIn.removal) }
        let cookie = try await signIn.cookie(for: form["token"] ?? "", isSecure: request.isSecure)
        return .redirect(to: Self.ownPage(form["next"]), cookie: cookie)
    }

    /// The address if it is one of our pages, or else the overview. So no link can redirect to another site.
    static func ownPage(_ address: String?) -> String {
        guard let address, address.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }),
            Route(rawValue: String(address.prefix { $0 != "?" })) != nil
        else { return "/" }
        return address
    }
}

import FleetConfiguration
import FleetDoctor
import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetWeb

/// What all visitors of the pages about the engine share. It watches the fleet only while somebody looks at them.
final class Dashboard: Sendable {
    let servers: DoctorConfiguration
    let settings: FleetConfiguration
    let watch: OnDemand<FleetWatch>

    init(_ http: HTTPConfiguration, _ settings: FleetConfiguration) throws {
        var servers = DoctorConfiguration(
            amqp: http.amqp, database: http.database, management: try settings.management(fallback: http.amqp),
            subsystems: settings.features.subsystems, parts: try settings.statusParts())
        servers.amqp.connectionName = "\(http.name) dashboard"
        servers.database.applicationName = "\(http.name) dashboard"
        (self.servers, self.settings) = (servers, settings)
        watch = OnDemand(idleTime: Site.idleTime) { [servers] in FleetWatch(servers) }
    }

    var part: PagePart {
        var part = PagePart(routes: routes)
        func action(_ verb: String, _ prepare: @escaping @Sendable (DashboardPages) async throws -> Action) {
            part.actions[verb] = { try await prepare(self.pages($0)) }
        }
        /// An action that needs no more than an operation and a fixed question.
        func operation<Request: ChangingOperation>(
            _ verb: String, asking question: String? = nil,
            _ request: @escaping @Sendable (DashboardPages) throws -> Request
        ) {
            action(verb) { pages in Action(try request(pages), in: pages.operations, question: question) }
        }
        operation("cancel", asking: "Cancel this job? If it has steps, it stops its children and runs its undos.") {
            CancelJob(try $0.identity(), reason: "cancelled by \($0.user.name)")
        }
        operation("run now", asking: "Run this job now, before its time?") { RunJobNow(try $0.identity()) }
        operation("skip", asking: "Let the group go on without this job?") { SkipJob(try $0.identity()) }
        operation("resume") { Resume($0["scope"]) }
        operation("pause schedule") { PauseSchedule($0["schedule"], true) }
        operation("resume schedule") { PauseSchedule($0["schedule"], false) }
        operation("run schedule", asking: "Create a job of this schedule now? Its next tick stays.") {
            RunSchedule($0["schedule"])
        }
        action("remove schedule") { pages in
            // The schedule's own page is gone afterwards.
            Action(
                RemoveSchedule(pages["schedule"]), in: pages.operations,
                question: "Remove this schedule? Jobs that it has created still run.",
                destination: address("/schedules", pages["after"].isEmpty ? [:] : ["after": pages["after"]]))
        }
        operation("open limit", asking: "Open this limit before its time? Jobs use it again at once.") {
            OpenLimit($0["limit"])
        }
        operation("remove limit", asking: "Remove this limit? Jobs then run without it.") { RemoveLimit($0["limit"]) }
        action("enqueue") { try await $0.enqueue() }
        action("set schedule") { try await $0.setSchedule() }
        action("signal") { try $0.signal() }
        action("retry") { try await $0.retry() }
        action("resolve") { try $0.resolve() }
        action("drop") { try $0.drop() }
        action("start bulk action") { try $0.startBulkAction() }
        action("continue bulk action") { try await $0.continueBulkAction() }
        action("stop bulk action") { $0.stopBulkAction() }
        action("retry messages") { try $0.retryMessages() }
        action("drop messages") { try $0.dropMessages() }
        action("cancel run") { $0.cancelRun() }
        action("retry run") { try await $0.retryRun() }
        action("pause") { $0.pause() }
        action("set limit") { try $0.setLimit() }
        part.background = { await self.watch.run { await $0.run() } }
        return part
    }

    private var routes: [PageRoute] {
        func page(
            _ path: String, menu: String? = nil, needs: Grant = .view,
            _ build: @escaping @Sendable (DashboardPages) async throws -> WebPage
        ) -> PageRoute {
            PageRoute(path, menu: menu, needs: .grant(needs), page: { try await build(self.pages($0)) })
        }
        var jobs = page("/jobs", menu: "Jobs") { try await $0.jobsPage() }
        jobs.header =
            "<form action='/jobs' role='search'><input id='find' name='key' aria-label='Find a job' placeholder='Find a job: key, or start*'></form>"
        return [
            page("/", menu: "Overview") { await $0.overviewPage() },
            jobs,
            page("/job") { try await $0.jobPage() },
            page("/enqueue", needs: .operate) { try await $0.enqueuePage() },
            page("/bulk") { try await $0.bulkPage() },
            PageRoute("/bulk-count", needs: .grant(.operate), post: { try await self.pages($0).countBulkAction() }),
            page("/runs", menu: "Runs") { try await $0.runsPage() },
            page("/run") { try await $0.runPage() },
            page("/failures", menu: "Failures") { try await $0.failuresPage() },
            page("/failure") { try await $0.failurePage() },
            page("/problems") { await $0.problemsPage() },
            page("/messages") { try await $0.messagesPage() },
            page("/backlog", menu: "Backlog") { try await $0.backlogPage() },
            page("/workers", menu: "Workers") { await $0.workersPage() },
            page("/worker") { try await $0.workerPage() },
            page("/types", menu: "Types") { try await $0.typesPage() },
            page("/type") { try await $0.historyPage() },
            page("/schedules", menu: "Schedules") { try await $0.schedulesPage() },
            page("/schedule-form", needs: .operate) { try await $0.scheduleFormPage() },
            page("/limits", menu: "Limits") { try await $0.limitsPage() },
            page("/activity", menu: "Activity") { try await $0.activityPage() },
            PageRoute("/job.json", needs: .grant(.view), get: { try await self.pages($0).jobDocument() }),
            PageRoute("/job.log", needs: .grant(.view), get: { try await self.pages($0).wholeLog() }),
        ]
    }

    private func pages(_ context: PageContext) -> DashboardPages { DashboardPages(context: context, dashboard: self) }
}

/// Each file in `Pages` adds pages and their actions.
struct DashboardPages: PageBuilder {
    let context: PageContext
    let dashboard: Dashboard

    var operations: OperationContext { OperationContext(context, dashboard.settings, amqp: dashboard.servers.amqp) }
}

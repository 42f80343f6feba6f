import FleetConfiguration
import FleetDoctor
import FleetHost
import FleetModel
import FleetPages
import FleetWeb
import Synchronization

/// What all visitors of the pages about the engine share. It watches the fleet only while somebody looks at them.
final class Dashboard: Sendable {
    let setup: PageSetup
    let settings: FleetConfiguration
    let watch: OnDemand<FleetWatch>
    /// Only one request at a time reads dead-lettered messages. A second one would not see them.
    let isReadingMessages = Atomic(false)

    init(_ setup: PageSetup, _ settings: FleetConfiguration) {
        (self.setup, self.settings) = (setup, settings)
        var servers = DoctorConfiguration(
            amqp: setup.http.amqp, database: setup.http.database, management: setup.management,
            subsystems: setup.subsystems, parts: setup.status)
        servers.amqp.connectionName = "\(setup.http.name) dashboard"
        servers.database.applicationName = "\(setup.http.name) dashboard"
        watch = OnDemand(idleTime: Site.idleTime) { [servers] in FleetWatch(servers) }
    }

    var part: PagePart {
        var part = PagePart(routes: routes)
        part.assets = ["/events.js": Asset(EmbeddedText.events_js, type: "text/javascript")]
        func action(_ verb: String, _ prepare: @escaping @Sendable (DashboardPages) async throws -> Action) {
            part.actions[verb] = { try await prepare(self.pages($0)) }
        }
        action("enqueue") { try await $0.enqueue() }
        action("cancel") { try $0.cancel() }
        action("signal") { try $0.signal() }
        action("run now") { try $0.runNow() }
        action("retry") { try await $0.retry() }
        action("resolve") { try $0.resolve() }
        action("skip") { try $0.skip() }
        action("drop") { try $0.drop() }
        action("start bulk action") { try $0.startBulkAction() }
        action("continue bulk action") { try await $0.continueBulkAction() }
        action("stop bulk action") { $0.stopBulkAction() }
        action("retry messages") { try $0.retryMessages() }
        action("drop messages") { try $0.dropMessages() }
        action("cancel run") { $0.cancelRun() }
        action("retry run") { try await $0.retryRun() }
        action("pause") { $0.pause() }
        action("resume") { $0.resume() }
        action("pause schedule") { $0.pauseSchedule(true) }
        action("resume schedule") { $0.pauseSchedule(false) }
        action("add schedule") { try await $0.addSchedule() }
        action("run schedule") { $0.runSchedule() }
        action("remove schedule") { $0.removeSchedule() }
        action("set limit") { try $0.setLimit() }
        action("open limit") { $0.openLimit() }
        action("remove limit") { $0.removeLimit() }
        action("release lock") { $0.releaseLock() }
        action("add token") { try await $0.addToken() }
        action("add device") { try await $0.addDevice() }
        action("remove device") { try await $0.removeDevice() }
        action("rotate token") { try await $0.rotateToken() }
        action("remove token") { try await $0.removeToken() }
        action("revoke JWTs") { try $0.revokeUser() }
        part.background = { await self.watch.run { await $0.run() } }
        return part
    }

    private var routes: [PageRoute] {
        let overview = PageRoute(
            "/", menu: "Overview", needs: .grant(.view), page: { await self.pages($0).overviewPage() })
        var jobs = PageRoute("/jobs", menu: "Jobs", needs: .grant(.view), page: { try await self.pages($0).jobsPage() })
        jobs.header =
            "<form action='/jobs' role='search'><input id='find' name='key' aria-label='Find a job' placeholder='Find a job'></form>"
        return [
            overview, jobs,
            PageRoute("/job", needs: .grant(.view), page: { try await self.pages($0).jobPage() }),
            PageRoute("/bulk", needs: .grant(.view), page: { try await self.pages($0).bulkPage() }),
            PageRoute("/bulk-count", needs: .grant(.operate), post: { try await self.pages($0).countBulkAction() }),
            PageRoute("/runs", menu: "Runs", needs: .grant(.view), page: { try await self.pages($0).runsPage() }),
            PageRoute("/run", needs: .grant(.view), page: { try await self.pages($0).runPage() }),
            PageRoute(
                "/failures", menu: "Failures", needs: .grant(.view), page: { try await self.pages($0).failuresPage() }),
            PageRoute("/failure", needs: .grant(.view), page: { try await self.pages($0).failurePage() }),
            PageRoute("/problems", needs: .grant(.view), page: { await self.pages($0).problemsPage() }),
            PageRoute("/messages", needs: .grant(.view), page: { try await self.pages($0).messagesPage() }),
            PageRoute(
                "/backlog", menu: "Backlog", needs: .grant(.view), page: { try await self.pages($0).backlogPage() }),
            PageRoute("/workers", menu: "Workers", needs: .grant(.view), page: { await self.pages($0).workersPage() }),
            PageRoute("/types", menu: "Types", needs: .grant(.view), page: { try await self.pages($0).typesPage() }),
            PageRoute("/type", needs: .grant(.view), page: { try await self.pages($0).historyPage() }),
            PageRoute("/enqueue", needs: .grant(.operate), page: { try await self.pages($0).enqueuePage() }),
            PageRoute(
                "/schedules", menu: "Schedules", needs: .grant(.view),
                page: { try await self.pages($0).schedulesPage() }),
            PageRoute("/limits", menu: "Limits", needs: .grant(.view), page: { try await self.pages($0).limitsPage() }),
            PageRoute("/locks", menu: "Locks", needs: .grant(.view), page: { try await self.pages($0).locksPage() }),
            PageRoute(
                "/activity", menu: "Activity", needs: .grant(.view), page: { try await self.pages($0).activityPage() }),
            PageRoute(
                "/tokens", menu: "Tokens", needs: .grant(.operate), page: { try await self.pages($0).tokensPage() }),
            PageRoute("/devices", needs: .grant(.operate), page: { try await self.pages($0).devicesPage() }),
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

    var operations: OperationContext {
        var operations = OperationContext(
            settings: dashboard.settings, store: store, caller: user, amqp: dashboard.setup.http.amqp)
        operations.access = access
        return operations
    }
}

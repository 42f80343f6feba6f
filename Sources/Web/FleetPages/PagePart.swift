import FleetModel
import FleetOperator
import FleetStatus
import FleetStore
import FleetWeb

/// What a feature adds to the pages of `gaia web`.
package struct PagePart: Sendable {
    package var routes: [PageRoute]
    /// What operators can do, by verb. The verb appears in the record of actions.
    package var actions: [String: @Sendable (PageContext) async throws -> Action] = [:]
    /// Files that pages load, by path. They need no sign-in.
    package var assets: [String: Asset] = [:]
    /// Describes the feature's own workers in tables of workers; returns nil for others.
    package var workerCells: (@Sendable (PageContext, WorkerRecord, LedgerSnapshot, _ isBrief: Bool) -> WorkerCells?)?
    /// A section for the page of a job whose payload the user can see.
    package var jobSection: (@Sendable (PageContext, JobRecord) async throws -> HTML)?
    /// Whether Activity must hide the target of one of the feature's actions from this user.
    package var hidesTarget: (@Sendable (PageContext, OperatorAction) -> Bool)?
    /// The path of a JavaScript module with which pages follow events. It exports `connect`; see `pages.js`.
    package var eventModule: String?
    /// Runs as long as the pages are served.
    package var background: (@Sendable () async -> Void)?

    package init(routes: [PageRoute] = []) { self.routes = routes }
}

/// A path for signed-in users.
package struct PageRoute: Sendable {
    package typealias Handler = @Sendable (PageContext) async throws -> PageResponse

    let path: String
    let menu: String?
    let needs: Need
    let get: Handler
    /// Nil for most routes: changes to the fleet are an ``Action``.
    let post: Handler?
    /// Is shown beside the menu on all pages, to those who can open this one.
    package var header: HTML = ""
    /// Where `/` leads if this is the first entry of a user's menu. Without it, `/` leads to this page.
    package var start: (@Sendable (PageContext) async throws -> String)?

    /// A page in the common frame.
    ///
    /// - Parameter menu: the title of its entry in the menu, if it has one.
    package init(
        _ path: String, menu: String? = nil, needs: Need,
        page: @escaping @Sendable (PageContext) async throws -> WebPage
    ) {
        (self.path, self.menu, self.needs, post) = (path, menu, needs, nil)
        get = { try await $0.show(page($0)) }
    }

    /// Any other response.
    package init(
        _ path: String, needs: Need,
        get: @escaping Handler = { _ in .redirect(to: "/") }, post: Handler? = nil
    ) {
        (self.path, self.menu, self.needs, self.get, self.post) = (path, nil, needs, get, post)
    }

    func isOpen(to user: Caller) -> Bool { (try? user.require(needs)) != nil }
}

package struct Asset: Sendable {
    let text, type: String

    package init(_ text: String, type: String) { (self.text, self.type) = (text, type) }
}

/// A worker's row in a table, as far as a feature knows better than the engine.
package typealias WorkerCells = (work: HTML, buttons: HTML)

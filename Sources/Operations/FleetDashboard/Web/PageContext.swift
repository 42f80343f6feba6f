import FleetModel
import FleetStore
import FleetWeb

/// One request of a signed-in user. Each file in `Pages` adds pages and their actions.
struct PageContext: Sendable {
    /// The most rows of a list that has further pages.
    static let rowsMax = 50

    let dashboard: Dashboard
    let user: DashboardUser
    let route: Dashboard.Route
    /// The query of a GET request, or the form of a POST request.
    let fields: [String: String]

    var store: FleetStore { FleetStore(pool: dashboard.pool.use()) }
    var settings: DashboardSettings {
        var settings = dashboard.settings
        // The payloads of these jobs are data about learners.
        if !isOperator { settings.hiddenTypes += ["memory", "usability"] }
        return settings
    }
    var isOperator: Bool { user.role == .operator }

    /// Empty if the field is missing.
    subscript(name: String) -> String { fields[name] ?? "" }

    /// Nil if the field is empty.
    func number<Number: LosslessStringConvertible & Comparable>(_ name: String, _ range: ClosedRange<Number>) throws
        -> Number?
    {
        if self[name].isEmpty { return nil }
        guard let number = Number(self[name]), range.contains(number) else {
            throw PageError("'\(name)' must be a number from \(range.lowerBound) to \(range.upperBound).")
        }
        return number
    }

    func show() async throws -> PageResponse {
        let page: WebPage
        switch route {
        case .overview: page = await overviewPage()
        case .jobs: page = try await jobsPage()
        case .job: page = try await jobPage()
        case .failures: page = try await failuresPage()
        case .failure: page = try await failurePage()
        case .messages: page = try await messagesPage()
        case .workers: page = await workersPage()
        case .types: page = try await typesPage()
        case .enqueue: page = try await enqueuePage()
        case .schedules: page = try await schedulesPage()
        case .limits: page = try await limitsPage()
        case .locks: page = try await locksPage()
        case .services: page = try await servicesPage()
        case .activity: page = try await activityPage()
        case .classes: page = try await classesPage()
        case .classroom: page = try await classPage()
        case .learner: page = try await learnerPage()
        case .classToken: return try await classToken()
        case .jobDocument: return try await jobDocument()
        case .liveToken: return try liveToken()
        case .action, .answer: return .redirect(to: "/")
        }
        // Teachers must not read the outcomes of operators' actions.
        if route.isOpen(to: .teacher) {
            let answer = self["answered"]
            return page.response(
                for: user, outcome: Self.answerOutcomes[answer], tone: answer == "stale" ? .warning : .good)
        }
        // The address has only the id of the action, so a link cannot make the page say something else.
        guard let id = Int64(self["done"]) else { return page.response(for: user) }
        return page.response(for: user, outcome: try await store.actions(through: id, atMost: 1).first?.outcome)
    }

    /// A button for an action; nothing for viewers.
    ///
    /// - Parameter inputs: fields before the button.
    func button(
        _ title: String, _ verb: Verb, _ values: [String: String] = [:], isPrimary: Bool = false, inputs: HTML = ""
    ) -> HTML {
        guard isOperator else { return "" }
        // Each button repeats it, so it must be short.
        let kept = fields.filter {
            route == .job ? $0.key == "id" : ["group", "name", "after"].contains($0.key) && $0.value.utf8.count <= 200
        }
        let back = address(route.rawValue, kept)
        return """
            <form method='post' action='/action'>\(HTML.hidden(values.merging(["verb": verb.rawValue, "back": back]) { $1 }))\
            \(inputs)<button\(if: isPrimary, " class='primary'")>\(title)</button></form>
            """
    }

    /// A heading with a field that narrows the page's lists; see ``matches(_:)``.
    func headingWithFilter(_ title: String) -> HTML {
        """
        <header><h1>\(title)</h1><form action='\(route.rawValue)'>\
        <input type='search' name='name' value='\(self["name"])' aria-label='Filter by name' placeholder='Filter by name'></form></header>
        """
    }

    func matches(_ name: String) -> Bool {
        self["name"].isEmpty || name.lowercased().contains(self["name"].lowercased())
    }

    /// Text that comes from a job, unless its type is hidden.
    func content(_ text: String, of type: String, max: Int) -> HTML {
        settings.hides(type) ? .concealed : "\(text, max: max)"
    }
}

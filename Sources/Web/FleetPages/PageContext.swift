import FleetModel
import FleetStore
import FleetWeb

/// One request of a signed-in user.
package struct PageContext: PageBuilder {
    package let site: Site
    package let user: PageUser
    let path: String
    /// The query of a GET request, or the form of a POST request.
    package let fields: [String: String]

    package var context: PageContext { self }

    /// Puts the page into the frame, with the outcome of the action that led here.
    func show(_ page: WebPage, showsActions: Bool) async throws -> PageResponse {
        var page = page
        // The address has only the id of the action, so a link cannot make the page say something else.
        if showsActions, let id = Int64(self["done"]) {
            page.outcome = try await store.actions(through: id, atMost: 1).first?.outcome.map { ($0, .good) }
        }
        return page.response(site, for: user)
    }
}

/// Conform to this to write pages and actions. It provides the request's fields, the user, the store and common components.
package protocol PageBuilder: Sendable {
    var context: PageContext { get }
}

extension PageBuilder {
    /// The most rows of a list that has further pages.
    package static var rowsMax: Int { 50 }
    /// A removed token keeps getting events for this long.
    private static var eventTokenSeconds: Double { 300 }

    package var site: Site { context.site }
    package var user: PageUser { context.user }
    package var fields: [String: String] { context.fields }
    package var store: FleetStore { FleetStore(pool: site.pool.use()) }
    package var settings: PageSettings {
        var settings = site.settings
        if !isOperator { settings.hiddenTypes += site.privateTypes }
        return settings
    }
    package var isOperator: Bool { user.role == .operator }

    /// Empty if the field is missing.
    package subscript(name: String) -> String { fields[name] ?? "" }

    /// Nil if the field is empty.
    package func number<Number: LosslessStringConvertible & Comparable>(_ name: String, _ range: ClosedRange<Number>)
        throws
        -> Number?
    {
        if self[name].isEmpty { return nil }
        guard let number = Number(self[name]), range.contains(number) else {
            throw PageError("'\(name)' must be a number from \(range.lowerBound) to \(range.upperBound).")
        }
        return number
    }

    /// The response for a script that wants to follow the events of a topic.
    package func eventToken(for topic: String) throws -> PageResponse {
        guard let token = site.events?.token else {
            throw PageError("This fleet has no events for browsers.", status: 404)
        }
        let end = Double(WallClock.milliseconds) / 1_000 + Self.eventTokenSeconds
        return PageResponse(token("page-\(user.id)", topic, end), type: "text/plain")
    }

    /// A button for an action; nothing for viewers.
    ///
    /// - Parameter inputs: fields before the button.
    package func button(
        _ title: String, _ verb: String, _ values: [String: String] = [:], isPrimary: Bool = false, inputs: HTML = ""
    ) -> HTML {
        guard isOperator else { return "" }
        // Each button repeats it, so it must be short.
        let kept = fields.filter {
            context.path == "/job"
                ? $0.key == "id" : ["group", "name", "after"].contains($0.key) && $0.value.utf8.count <= 200
        }
        let back = address(context.path, kept)
        return """
            <form method='post' action='/action'>\(HTML.hidden(values.merging(["verb": verb, "back": back]) { $1 }))\
            \(inputs)<button\(if: isPrimary, " class='primary'")>\(title)</button></form>
            """
    }

    /// A heading with a field that narrows the page's lists; see ``matches(_:)``.
    package func headingWithFilter(_ title: String) -> HTML {
        """
        <header><h1>\(title)</h1><form action='\(context.path)'>\
        <input type='search' name='name' value='\(self["name"])' aria-label='Filter by name' placeholder='Filter by name'></form></header>
        """
    }

    package func matches(_ name: String) -> Bool {
        self["name"].isEmpty || name.lowercased().contains(self["name"].lowercased())
    }

    /// Text that comes from a job, unless its type is hidden.
    package func content(_ text: String, of type: String, max: Int) -> HTML {
        settings.hides(type) ? .concealed : "\(text, max: max)"
    }
}

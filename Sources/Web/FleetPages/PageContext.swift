import FleetModel
import FleetOperator
import FleetStore
import FleetWeb

/// One request of a signed-in user.
package struct PageContext: PageBuilder {
    package let site: Site
    package let user: Caller
    let path: String
    let requestID: ChangeID?
    /// The query of a GET request, or the form of a POST request.
    package let fields: [String: String]

    package var context: PageContext { self }

    /// Puts the page into the frame, with the outcome of the action that led here.
    package func show(_ page: WebPage) async throws -> PageResponse {
        var page = page
        // The address has only the id of the action, so a link cannot make the page say something else.
        if user.has(.view), let id = Int64(self["done"]) {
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

    package var site: Site { context.site }
    package var user: Caller { context.user }
    package var fields: [String: String] { context.fields }
    package var store: FleetStore { FleetStore(pool: site.pool.use()) }
    package var settings: PageSettings { site.settings }
    package var access: JobAccess { settings.access(of: user, privateTypes: site.privateTypes, isPage: true) }
    package var isOperator: Bool { user.has(.operate) }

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

    /// A button for an action; nothing for viewers.
    ///
    /// - Parameter inputs: fields before the button.
    package func button(
        _ title: String, _ verb: String, _ values: [String: String] = [:], isPrimary: Bool = false, inputs: HTML = ""
    ) -> HTML {
        guard isOperator else { return "" }
        // Each button repeats it, so it must be short.
        let names = JobFilter.fieldNames + ["group", "name", "after"]
        let kept = fields.filter {
            ["/job", "/worker"].contains(context.path)
                ? $0.key == "id" : names.contains($0.key) && $0.value.utf8.count <= 200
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

    /// A free text that comes from a job, if the caller can read its type. The script does not convert the times in it.
    package func content(_ text: String, of type: String, max: Int) -> HTML {
        access.hidesTexts(type) ? .concealed : viewable(text, of: type, max: max)
    }

    /// The same for what viewers see too, such as a subject or a masked payload.
    package func viewable(_ text: String, of type: String, max: Int) -> HTML {
        access.hides(type) ? .concealed : "<samp>\(text, max: max)</samp>"
    }
}

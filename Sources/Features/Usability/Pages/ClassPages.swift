import FleetPages
import FleetStore
import FleetWeb
import PostgresClient

/// The pages for teachers. All their data comes through ``classrooms``, which knows the user's `class:` grants.
struct ClassPages: PageBuilder {
    private static let classesMax = 100
    /// What a page says after an answer. The address has only the key.
    private static let answerOutcomes = [
        "acknowledged": "You are on it.", "helped": "Saved as helped.",
        "false_alarm": "Saved as a false alarm.", "undo": "Your answer was taken back.",
        "stale": "Nothing was saved, because this alert has changed in the meantime.",
    ]

    static func part(detects: Bool) -> PagePart {
        let needs = Need.scoped("class")
        func route(
            _ path: String, menu: String? = nil, _ build: @escaping @Sendable (ClassPages) async throws -> WebPage
        ) -> PageRoute {
            PageRoute(path, menu: menu, needs: needs) { context in
                var page = try await build(Self(context: context, detects: detects))
                let answer = context["answered"]
                page.outcome = answerOutcomes[answer].map { ($0, answer == "stale" ? .warning : .good) }
                if ["helped", "false_alarm"].contains(answer), let alert = Int64(context["alert"]) {
                    let query = context.fields.filter { $0.key != "answered" && $0.key != "alert" }
                    page.undo = .undo(alert, back: address(path, query))
                }
                page.script = "classroom"
                return page
            }
        }
        var list = route("/classes", menu: "Classes") { try await $0.classesPage() }
        list.start = { try await Self(context: $0, detects: detects).startPage() }
        var part = PagePart(routes: [
            list,
            route("/class") { try await $0.classPage() },
            route("/learner") { try await $0.learnerPage() },
            PageRoute("/answer", needs: needs, post: { try await Self(context: $0, detects: detects).answerAlert() }),
        ])
        part.assets = [
            "/classroom.css": Asset(EmbeddedText.classroom_css, type: "text/css"),
            "/classroom.js": Asset(EmbeddedText.classroom_js, type: "text/javascript"),
        ]
        return part
    }

    let context: PageContext
    /// See `usability.detection`.
    let detects: Bool

    /// Without it, a class without alerts would look as if all were well.
    private var detectionNotice: HTML {
        detects ? "" : .notice(.note, "<b>Detection is off.</b> You see only the learners who ask for help.")
    }

    private var seesAll: Bool { user.has(Grant("class", "*")) }
    private var classrooms: Classrooms {
        Classrooms(pool: site.pool.use(), classes: seesAll ? nil : user.scopes(of: "class"))
    }

    private func classroom(_ id: String, _ view: Classroom.View) async throws -> Classroom {
        try user.require(Grant("class", id))
        guard let room = try await classrooms.read(id, view) else {
            throw PageError("There is no such class. Choose one under Classes.", status: 404)
        }
        return room
    }

    func startPage() async throws -> String {
        let (entries, total) = try await classrooms.list(matching: "", atMost: 1)
        return total == 1 ? address("/class", ["id": entries[0].id]) : "/classes"
    }

    func classesPage() async throws -> WebPage {
        let (entries, total) = try await classrooms.list(matching: self["name"], atMost: Self.classesMax)
        let advice: HTML = "A class appears when its learners start to work."
        let table = HTML.table(
            ["Class", "Teacher", "#Here", "#Struggling", "Alerts"], entries, empty: "No classes found. \(advice)"
        ) { entry in
            let waiting = entry.waiting - entry.escalated
            return [
                "<a href='\(address("/class", ["id": entry.id]))'>\(entry.title, max: 100)</a>",
                "\(entry.teacher ?? "", max: 100) \(if: entry.teacher == nil, .badge("no teacher", .warning))",
                "\(entry.present)",
                "\(entry.struggling)",
                """
                \(if: entry.escalated > 0, .badge("\(entry.escalated) waiting too long", .bad)) \
                \(if: waiting > 0, .badge("\(waiting) waiting", .warning))\(if: entry.waiting == 0, "none")
                """,
            ]
        }
        let rest: HTML =
            "<p class='hint'>The \(entries.count) most urgent of \(total) classes. Use the filter to find others.</p>"
        return WebPage(
            title: "Classes", menu: "/classes", refresh: 5,
            content:
                "\(headingWithFilter("Classes"))\(detectionNotice)<section>\(table)\(if: total > entries.count, rest)</section>"
        )
    }

    func classPage() async throws -> WebPage {
        if self["view"] == "history" { return try await historyPage() }
        if self["view"] == "earlier" { return try await snapshotPage() }
        let room = try await classroom(self["id"], .now)
        return WebPage(
            title: room.title, menu: "/classes", refresh: 5,
            content: """
                \(room.heading(view: ""))\(detectionNotice)<div class='split'>\(room.feed)\
                <div>\(room.grid(of: room.learnerCount))\(room.notices)\(room.heatMap)</div></div>
                """)
    }

    private func historyPage() async throws -> WebPage {
        let before = try number("before", 1...Int64.max) ?? .max
        let room = try await classroom(self["id"], .history(before: before, alertsMax: Self.rowsMax))
        let back = room.link(["view": "history", "before": self["before"]])
        let older = room.link(["view": "history", "before": String(room.alerts.last?.id ?? 1)])
        let alerts: HTML = """
            <ol class='history'>\(for: room.alerts, { room.entry($0, back: back) })</ol>\
            \(if: room.alerts.isEmpty, "<p class='empty'>There are no alerts.</p>")\
            \(if: room.alerts.count == Self.rowsMax, "<a class='button' rel='next' href='\(older)'>Older alerts</a>")
            """
        return WebPage(
            title: room.title, menu: "/classes", refresh: 5,
            content: """
                \(room.heading(view: "history"))<div class='split even'>\
                \(HTML.section("Alerts", aside: "the latest first", alerts))\(room.satisfaction)</div>
                """)
    }

    private func snapshotPage() async throws -> WebPage {
        let seconds = try number("at", 0...Int64(9_999_999_999))
        let time = seconds.map { PostgresTimestamp(microsecondsSinceUnixEpoch: $0 * 1_000_000 + 999_999) }
        let room = try await classroom(self["id"], .snapshot(time ?? .distantFuture))
        let steps: [HTML] = [-10, -1, 1, 10].filter { $0 < 0 || room.nextSnapshot != nil }.map { (minutes: Int) in
            // There are no snapshots between lessons, so a step forward goes at least to the next one.
            let at = max(room.at.seconds + 60 * minutes, minutes > 0 ? room.nextSnapshot?.seconds ?? 0 : 0)
            let link = room.link(["view": "earlier", "at": String(at)])
            return "<a class='button' href='\(link)'>\(abs(minutes)) min \(minutes < 0 ? "earlier" : "later")</a>"
        }
        let snapshot: HTML = """
            <header><h2>The class at \(HTML.clock(room.at.iso8601))</h2><div>\(for: steps, { $0 })</div></header>\
            \(room.grid(of: room.learners.count))\(room.heatMap)
            """
        let none: HTML =
            "<p class='empty'>Once learners have worked, you can see here how the class was doing earlier.</p>"
        return WebPage(
            title: room.title, menu: "/classes",
            content: "\(room.heading(view: "earlier"))\(room.learners.isEmpty ? none : snapshot)")
    }

    func learnerPage() async throws -> WebPage {
        let room = try await classroom(self["class"], .learner(self["id"]))
        guard let learner = room.learners.first else {
            throw PageError("This class has no such learner. Choose one on the page of the class.", status: 404)
        }
        let alerts: HTML = """
            <ol class='history'>\(for: room.alerts, { room.entry($0, back: room.link(learner: learner.id)) })</ol>\
            \(if: room.alerts.isEmpty, "<p class='empty'>There are no alerts.</p>")
            """
        return WebPage(
            title: room.title, menu: "/classes", refresh: 5,
            content: """
                <header><div><h1>\(learner.name, max: 200)</h1><span class='badge \(learner.state.rawValue)'>\
                \(learner.word)</span>\(with: learner.reason, { "<span class='hint'>\($0)</span>" })</div>\
                <a class='button' href='\(room.link([:]))'>Back to the class</a></header>\
                <div class='split even'>\(HTML.section("Latest alerts", alerts))\(room.timeline)</div>
                """)
    }

    /// It is no ``Action``: the record of actions would outlast the deletion of a learner. The alert itself says who answered.
    func answerAlert() async throws -> PageResponse {
        guard self["note"].unicodeScalars.count <= Classroom.noteLengthMax else {
            throw PageError("A note can have at most \(Classroom.noteLengthMax) characters. Shorten it.")
        }
        guard let id = Int64(self["alert"]),
            let result = try await classrooms.answer(id, self["answer"], by: user.name, note: self["note"])
        else { throw PageError("You have no such alert. Reload the page.", status: 404) }
        let next = site.ownPage(fields["back"] ?? address("/class", ["id": result.classID]))
        return .redirect(
            to:
                "\(next)\(next.contains("?") ? "&" : "?")answered=\(result.isChanged ? self["answer"] : "stale")&alert=\(id)"
        )
    }
}

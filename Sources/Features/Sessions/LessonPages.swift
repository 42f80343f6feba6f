import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetPages
import FleetStore
import FleetWeb

/// The lessons, and the tasks of one that are not done.
struct LessonPages: PageBuilder {
    private static let lessonsMax = 20
    /// The most tasks that are counted for each lesson in the list, and on its own page.
    private static let countedMax = (list: 500, page: 5_000)

    let context: PageContext

    static func part(_ settings: FleetConfiguration) -> PagePart {
        let page = PageRoute(
            "/lessons", menu: "Lessons", needs: .grant(.view),
            page: { try await Self(context: $0).page(OperationContext($0, settings)) })
        var part = PagePart(routes: [page])
        func action(_ verb: String, closed: Bool, cancel: Bool = false, asking question: String?) {
            part.actions[verb] = { page in
                try await Action(
                    checking: SetLesson(name: page["lesson"], closed: closed, cancel: cancel),
                    in: OperationContext(page, settings), question: question)
            }
        }
        action("open lesson", closed: false, asking: nil)
        action(
            "close lesson", closed: true,
            asking: "Close this lesson? New tasks for it are refused. Those that wait or run go on.")
        action(
            "close and cancel lesson", closed: true, cancel: true,
            asking: "Close this lesson, and cancel its tasks that wait or run?")
        part.hidesTarget = { $1.targetKind == .lesson && Self(context: $0).isHidden }
        return part
    }

    /// The names of lessons and the titles of tasks come from payloads.
    private var isHidden: Bool { access.hides(SessionTask.type.name) }

    private func page(_ operations: OperationContext) async throws -> WebPage {
        let content: HTML
        if isHidden {
            content = "<header><h1>Lessons</h1></header><section><p class='empty'>\(HTML.concealed)</p></section>"
        } else if self["name"].isEmpty {
            content = try await list()
        } else {
            content = try await details(of: operations.lesson(self["name"], counting: Self.countedMax.page))
        }
        return WebPage(title: "Lessons", menu: "/lessons", refresh: 5, content: content)
    }

    private func list() async throws -> HTML {
        let counted = Self.countedMax.list
        let found = try await store.lessons(after: self["after"], atMost: Self.lessonsMax + 1, counting: counted)
        let shown = Array(found.prefix(Self.lessonsMax))
        let table = HTML.table(
            ["Lesson", "State", "Tasks", ""], shown, empty: "There are no lessons. A task can name one in its payload.",
            bytesMax: .max
        ) { lesson in
            [
                """
                <a href='\(address("/lessons", ["name": lesson.name]))'><b>\(lesson.name, max: 200)</b></a>\
                <small>\(lesson.title, max: 200)</small>
                """, Self.state(of: lesson), Self.counts(of: lesson, counted), toggle(lesson),
            ]
        }
        let next = found.count > shown.count ? shown.last.map { address("/lessons", ["after": $0.name]) } : nil
        return """
            <header><h1>Lessons</h1><a href='/questions'>Open questions</a></header>
            <section>\(table)\(with: next, { "<footer><a class='button' rel='next' href='\($0)'>More</a></footer>" })</section>
            """
    }

    private func details(of lesson: LessonRecord) async throws -> HTML {
        let counted = Self.countedMax.page
        let tasks = try await store.tasks(ofLesson: lesson.name, atMost: Self.rowsMax, counting: counted)
        let table = HTML.table(["Task", "Stage", "Session or reason"], tasks, empty: "No tasks are left.") { task in
            [
                "\(HTML.link(to: task.job))<small>\(task.title, max: 200)</small>",
                .badge(task.stage, Self.tone(of: task.stage)), "\(task.detail.withoutCommand, max: 300)",
            ]
        }
        let more: HTML = "<p class='hint'>These are the first \(Self.rowsMax). Those that need a person come first.</p>"
        let cancel = button(
            lesson.closed ? "Cancel tasks" : "Close and cancel", "close and cancel lesson", ["lesson": lesson.name])
        let canCancel =
            user.has(.cancelTasks)
            && (lesson.tasks == counted || lesson.running + lesson.waiting + lesson.stuck > 0)
        let rest = HTML.section(
            "Tasks that are not done", aside: "<a href='/workers'>Show sessions</a>",
            "\(table)\(if: tasks.count == Self.rowsMax, more)")
        return """
            <header><h1>\(lesson.name, max: 400) \(Self.state(of: lesson))</h1><div>\(toggle(lesson))\(if: canCancel, cancel)</div></header>
            \(HTML.section("Progress", aside: "\(lesson.title, max: 400)", Self.counts(of: lesson, counted)))\(rest)
            """
    }

    private static func state(of lesson: LessonRecord) -> HTML {
        lesson.closed ? .badge("closed", .note) : .badge("open", .active)
    }

    private static func tone(of stage: String) -> Tone { stage == "stuck" ? .warning : Tone(state: stage) }

    private static func counts(of lesson: LessonRecord, _ counted: Int) -> HTML {
        let stages = [
            ("done", lesson.done), ("running", lesson.running), ("waiting", lesson.waiting), ("stuck", lesson.stuck),
            ("discarded", lesson.discarded), ("cancelled", lesson.cancelled),
        ]
        let badges: [HTML] = stages.filter { $0.1 > 0 }.map { "\(HTML.badge("\($0.1) \($0.0)", tone(of: $0.0))) " }
        let cut: HTML = "<small>Only \(counted) tasks were checked.</small>"
        return "\(for: badges, { $0 })\(if: badges.isEmpty, "No tasks")\(if: lesson.tasks == counted, cut)"
    }

    private func toggle(_ lesson: LessonRecord) -> HTML {
        let name = ["lesson": lesson.name]
        return lesson.closed ? button("Open", "open lesson", name) : button("Close", "close lesson", name)
    }
}

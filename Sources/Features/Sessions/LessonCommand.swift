import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel

/// `gaia lesson set|list|show|close|open`
struct LessonCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "lesson", abstract: "Manage lessons, the groups of tasks that sessions work on.",
        subcommands: [Change.self, List.self, Show.self, Close.self, Open.self])

    private static func table(_ lessons: [LessonRecord]) -> PrintableText {
        Terminal.table(
            ["lesson", "state", "done", "running", "waiting", "stuck", "discarded", "cancelled", "title"],
            lessons.map { lesson in
                let counts = [
                    lesson.done, lesson.running, lesson.waiting, lesson.stuck, lesson.discarded, lesson.cancelled,
                ]
                return [lesson.name, lesson.closed ? "closed" : "open"] + counts.map(Terminal.grouped) + [lesson.title]
            })
    }

    struct Change: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Create a lesson, or change its title. A closed lesson stays closed.",
            discussion: "A task can also name a lesson that you have not created.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The name that its tasks use.", transform: shortName)
        var name: String
        @Option(help: "What it is about.")
        var title: String?

        func run() async throws {
            let isClosed = try await settings.load().perform(SetLesson(name: name, title: title)).closed
            Terminal.advise(
                isClosed
                    ? "the lesson \(name) stays closed; to open it: \(shell: "gaia lesson open \(name)")"
                    : "the lesson \(name) is open")
        }
    }

    struct Open: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "open", abstract: "Open a closed lesson again.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lesson's name.")
        var name: String

        func run() async throws {
            _ = try await settings.load().perform(SetLesson(name: name, closed: false))
            Terminal.print("the lesson \(name) is open")
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the lessons and count their tasks.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let loaded = try settings.load()
            var (lessons, page): ([LessonRecord], [LessonRecord]) = ([], [])
            repeat {
                page = try await loaded.perform(ListLessons(after: page.last?.name)).lessons
                lessons += page
            } while page.count == ListLessons.pageSize
            try format.print(lessons, or: lessons.isEmpty ? "there are no lessons" : table(lessons))
        }
    }

    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show",
            abstract: "Show a lesson's progress and its first \(ShowLesson.tasksMax) unfinished tasks.",
            discussion:
                "A task is stuck if it cannot go on without a person, for example because no session can take it.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lesson's name.")
        var name: String
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let view = try await settings.load().perform(ShowLesson(name: name))
            if format.json { return Terminal.print(try Terminal.json(view)) }
            Terminal.print(table([view.lesson]))
            if view.tasks.isEmpty { return }
            let rows = view.tasks.map { [$0.key, $0.stage, $0.title, $0.detail] }
            Terminal.print("\n" + Terminal.table(["task", "stage", "title", "session or reason"], rows))
        }
    }

    struct Close: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "close", abstract: "Close a lesson.",
            discussion:
                "New tasks for it fail with the code lesson.closed. Tasks that wait or run go on, unless you pass --cancel."
        )

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lesson's name.")
        var name: String
        @Flag(help: "Also cancel its tasks that wait or run.")
        var cancel = false

        func run() async throws {
            let loaded = try settings.load()
            var (count, hasMore) = (0, true)
            while hasMore {
                let answer = try await loaded.perform(SetLesson(name: name, closed: true, cancel: cancel))
                (count, hasMore) = (count + answer.cancelled, answer.more)
                if hasMore { Progress.shared.show("\(count) tasks cancelled …") }
            }
            Progress.shared.clear()
            Terminal.print("the lesson \(name) is closed")
            if cancel { Terminal.print("\(count) tasks were cancelled") }
        }
    }
}

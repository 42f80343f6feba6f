import ArgumentParser
import FleetConfiguration
import FleetHost
import FleetModel
import FleetStore

/// `gaia lesson set|list|show|close|open`
struct LessonCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "lesson", abstract: "Manage lessons, the groups of tasks that sessions work on.",
        subcommands: [SetLesson.self, List.self, Show.self, Close.self, Open.self])

    /// The most tasks to print.
    private static let pageSize = 100

    private static func find(_ name: String, _ store: FleetStore) async throws -> LessonRecord {
        if let lesson = try await store.lessons(named: [name]).first { return lesson }
        throw ProcessFailure(.notFound, "there is no lesson '\(name)'; to see all: gaia lesson list")
    }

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

    struct SetLesson: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "set", abstract: "Create a lesson, or change its title. A closed lesson stays closed.",
            discussion: "A task can also name a lesson that you have not created.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The name that its tasks use.", transform: shortName)
        var name: String
        @Option(help: "What it is about.")
        var title: String?

        func run() async throws {
            try await settings.withLedger("gaia lesson") { store in
                let isClosed = try await store.recordCommand("set lesson", on: name) {
                    try await store.putLesson(name, title: title)
                }
                Terminal.print(
                    isClosed
                        ? "the lesson \(name) stays closed; to open it: \(shell: "gaia lesson open \(name)")"
                        : "the lesson \(name) is open")
            }
        }
    }

    struct Open: AsyncParsableCommand {
        static let configuration = CommandConfiguration(commandName: "open", abstract: "Open a closed lesson again.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lesson's name.")
        var name: String

        func run() async throws {
            try await settings.withLedger("gaia lesson") { store in
                _ = try await find(name, store)
                try await store.recordCommand("open lesson", on: name) {
                    try await store.putLesson(name, isClosed: false)
                }
                Terminal.print("the lesson \(name) is open")
            }
        }
    }

    struct List: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "list", abstract: "List the lessons and count their tasks.")

        @OptionGroup var settings: SettingsOptions
        @OptionGroup var format: OutputFormat

        func run() async throws {
            let lessons = try await settings.withLedger("gaia lesson") { try await $0.lessons() }
            try format.print(lessons, or: lessons.isEmpty ? "there are no lessons" : table(lessons))
        }
    }

    struct Show: AsyncParsableCommand {
        static let configuration = CommandConfiguration(
            commandName: "show",
            abstract: "Show a lesson's progress and its first \(pageSize) unfinished tasks.",
            discussion:
                "A task is stuck if it cannot go on without a person, for example because no session can take it.")

        @OptionGroup var settings: SettingsOptions
        @Argument(help: "The lesson's name.")
        var name: String
        @OptionGroup var format: OutputFormat

        private struct View: Encodable {
            let lesson: LessonRecord
            let tasks: [TaskRecord]
        }

        func run() async throws {
            try await settings.withLedger("gaia lesson") { store in
                let view = View(
                    lesson: try await find(name, store), tasks: try await store.tasks(ofLesson: name, atMost: pageSize))
                if format.json { return Terminal.print(try Terminal.json(view)) }
                Terminal.print(table([view.lesson]))
                if view.tasks.isEmpty { return }
                let rows = view.tasks.map { [$0.key, $0.stage, $0.title, $0.detail] }
                Terminal.print("\n" + Terminal.table(["task", "stage", "title", "session or reason"], rows))
            }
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
            try await settings.withLedger("gaia lesson") { store in
                _ = try await find(name, store)
                let verb = cancel ? "close and cancel lesson" : "close lesson"
                try await store.recordCommand(verb, on: name) { try await store.putLesson(name, isClosed: true) }
                Terminal.print("the lesson \(name) is closed")
                if cancel { Terminal.print("\(try await cancelTasks(store)) tasks were cancelled") }
            }
        }

        private func cancelTasks(_ store: FleetStore) async throws -> Int {
            defer { Progress.shared.clear() }
            var (count, hasMore) = (0, true)
            while hasMore {
                let batch = try await store.cancelTasks(ofLesson: name, atMost: 1_000)
                (count, hasMore) = (count + batch.count, batch.hasMore)
                Progress.shared.show("\(count) tasks cancelled …")
            }
            return count
        }
    }
}

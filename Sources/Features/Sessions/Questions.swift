import FleetConfiguration
import FleetHost
import FleetModel
import FleetOperations
import FleetOperator
import FleetPages
import FleetStatus
import FleetStore
import FleetWeb
import HTTPTypes
import PostgresClient
import PullWorkersFeature

/// What a session has asked a person about a task.
package struct Question: Codable, Sendable {
    package let number: Int
    /// The task's key and title.
    package let task, title: String
    /// The session that has asked. It can be gone.
    package let session: String
    /// `open`, `answered`, `withdrawn`, or `ended` if its task has ended without the answer.
    package let state: String
    package let ageMs: Int
    package let question: String
    package let answer: String?

    /// Without the question and its answer, unless the caller can read tasks.
    fileprivate func shown(to access: JobAccess) -> Question {
        func shown(_ text: String?) -> String? { access.shown(text, of: SessionTask.type.name) }
        return Question(
            number: number, task: task, title: access.hides(SessionTask.type.name) ? "" : title, session: session,
            state: state, ageMs: ageMs,
            question: shown(question) ?? ViewerMask.hidden, answer: shown(answer))
    }

    var job: JobIdentity { JobIdentity(subsystem: SessionTask.type.subsystem, key: task) }
    var age: String { Format.span(Double(ageMs) / 1_000) }
}

extension Question {
    /// From a row of `SQL.questionList`.
    init(
        number: Int, task: String, title: String, session: String, state: String, age: Duration, question: String,
        answer: String?
    ) {
        self.init(
            number: number, task: task, title: title, session: session, state: state, ageMs: Int(age.milliseconds),
            question: question, answer: answer)
    }
}

extension FleetStore {
    /// The open questions of all tasks, or all questions of one task. The oldest comes first.
    package func questions(ofTask key: String? = nil, atMost limit: Int = 1_000) async throws -> [Question] {
        try await pool.execute(SQL.questionList(key: key, limit: limit))
    }

    func openQuestionCount() async throws -> Int { Int(try await pool.execute(SQL.questionCount())) }

    /// Stores the answer to an open question, and returns its task.
    ///
    /// - Throws: a ``Problem`` that says why the question takes no answer.
    @discardableResult
    package func answer(question number: Int, with text: String) async throws -> JobIdentity {
        let row = try await pool.execute(SQL.questionAnswer(number: Int64(number), answer: text))
        guard let key = row.task else {
            throw Problem(
                .notFound,
                "there is no question \(number); its task may have been deleted, erased or given a new payload")
        }
        let task = JobIdentity(subsystem: SessionTask.type.subsystem, key: key)
        guard let refusal = row.refusal else { return task }
        throw Problem(
            .conflict, code: "question_closed",
            "your answer to question \(number) of \(task) was not delivered: \(refusal)")
    }
}

extension OperationContext {
    /// Questions, answers and the names of lessons are content of tasks.
    func requireTasks() throws {
        if access.hides(SessionTask.type.name) {
            throw Problem(.forbidden, "tasks are hidden for you, and so are their questions and lessons")
        }
    }
}

struct ListQuestions: FleetOperation {
    struct Answer: Codable, Sendable { let questions: [Question] }

    static let endpoint = Endpoint(
        .get, "/v1/questions", needs: .grant(.view), .workers,
        "List the 1,000 oldest open questions of tasks, or all questions of one task.",
        members: ["task": "The task's key, or `session/KEY`."], errors: [404])
    let task: String?

    func run(in context: OperationContext) async throws -> Answer {
        try context.requireTasks()
        guard let task else {
            return Answer(questions: try await context.store.questions().map { $0.shown(to: context.access) })
        }
        let subsystem = SessionTask.type.subsystem
        let key = JobIdentity(task).flatMap { $0.subsystem == subsystem ? $0.key : nil } ?? task
        guard try await context.job(subsystem, key).record != nil else {
            throw Problem(.notFound, "there is no task '\(key)'")
        }
        return Answer(questions: try await context.store.questions(ofTask: key).map { $0.shown(to: context.access) })
    }
}

struct AnswerQuestion: ChangingOperation {
    struct Answer: Codable, Sendable { let task: String }

    static let endpoint = Endpoint(
        .post, "/v1/questions/{number}/answer", needs: .grant(.operate), .workers,
        "Answer an open question. Only attempts of its task get the answer, in whichever session they run.",
        members: [
            "number": .string("The question's number.", pattern: "^[0-9]{1,18}$"),
            "text": .string("Your answer.", length: 1...PullLimit.note, pattern: #"^[^\u0000]+$"#),
        ], statuses: [409: "`question_closed`: it has an answer, was withdrawn, or its task has ended."], errors: [404])
    let number, text: String

    /// The first answer counts, whenever it was sent. So no request is late.
    var change: Change { Change("answer", on: "question \(number)") { $0.scope = nil } }

    func run(in context: OperationContext) async throws -> Answer {
        guard let number = Int(number) else {
            throw Problem.badRequest("name the question by its number; to see the open ones: gaia session questions")
        }
        guard (1...PullLimit.note).contains(text.unicodeScalars.count), !text.utf8.contains(0) else {
            throw Problem(.unprocessableContent, "an answer must have 1 to \(PullLimit.note) characters, and no NUL")
        }
        return Answer(task: try await context.store.answer(question: number, with: text).description)
    }

    func outcome(of answer: Answer) -> String? {
        "The answer is stored with \(answer.task). The session that works on this task gets it."
    }
}

/// The open questions, each with a field for its answer.
struct QuestionsPage: PageBuilder {
    let context: PageContext

    func page() async throws -> WebPage {
        let type = SessionTask.type.name
        let questions = try await store.questions(atMost: Self.rowsMax)
        let input: HTML = "<input name='text' aria-label='Your answer' placeholder='Your answer' required>"
        let table = HTML.table(["Task", "Question"], questions, empty: "No question is open.", bytesMax: .max) {
            asked in
            let form = button("Answer", "answer", ["question": "\(asked.number)"], isPrimary: true, inputs: input)
            return [
                """
                \(HTML.link(to: asked.job))<small>\(viewable(asked.title, of: type, max: 200))</small>\
                <small>Asked by \(asked.session, max: 120), \(asked.age) ago</small>
                """, "<blockquote>\(content(asked.question, of: type, max: 12_000))\(form)</blockquote>",
            ]
        }
        let more: HTML = "<p class='hint'>These are the oldest \(Self.rowsMax).</p>"
        return WebPage(
            title: "Questions", menu: "/lessons", refresh: 2,
            content: """
                <header><h1>Questions</h1></header>
                <section>\(table)\(if: questions.count == Self.rowsMax, more)</section>
                """)
    }

    func answer(_ settings: FleetConfiguration) -> Action {
        Action(
            AnswerQuestion(number: self["question"], text: self["text"]),
            in: OperationContext(context, settings),
            question: "Send your answer? The session acts on it, and you cannot take it back.")
    }
}

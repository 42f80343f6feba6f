import FleetConfiguration
import FleetModel
import FleetWeb
import PullWorkersFeature

/// What sessions add to the pull protocol. `Schema/session-tables.sql` names their SQL functions.
extension SessionsFeature: PullPlugin {
    package var pullType: JobDefinition { SessionTask.definition }

    package func chooser(_ settings: FleetConfiguration) throws -> PullChooser {
        SessionTask.chooser(affinityWait: try settings.settings(SessionSettings.self).affinityWait)
    }

    package var pullMembers: PullMembers {
        PullMembers(
            profile: [
                "capabilities": .array(of: .workerName, count: 0...100),
                "lesson": .workerName.described("A session's own lesson."),
                "hours": .array(of: .lessonHours, count: 0...100),
                "zone": .string("The time zone of `hours`. The default is UTC.", format: "time-zone"),
            ],
            report: [
                "question": .string(
                    "Only for a task: ask a person. Until the answer, the claim does not expire. A repeat asks nothing new, another text replaces an open question, and an empty one withdraws it."
                )
            ],
            claim: .init(
                required: [
                    "notes": .array(
                        of: .object(required: ["session": .string(), "note": .string()]),
                        "For a task, the last 20 notes of the sessions that worked on it.")
                ], optional: ["briefing": .briefing.orNull], blank: ["notes": .array([]), "briefing": .null]),
            renewal: .init(required: ["questions": .questions], blank: ["questions": .array([])]))
    }

    package func readProfile(_ registration: DocumentFields, into profile: inout PullProfile) throws {
        profile.capabilities = try registration.names("capabilities") ?? []
        profile.lesson = try registration.name("lesson")
        profile.zone = try registration.name("zone") ?? profile.zone
        profile.hours = try (registration.list("hours") ?? []).map { json in
            let entry = try DocumentFields(json, of: "an entry of 'hours'", known: JSONSchema.lessonHours.memberNames)
            return try PullProfile.Hours(
                lesson: entry.required("lesson", entry.name), from: entry.time("from"), to: entry.time("to"))
        }
    }

    package func readReport(_ job: DocumentFields) throws -> ReportAddition? {
        try job.note("question").map { ReportAddition(question: $0) }
    }
}

/// The setting of sessions. It is in the section of pull workers.
struct SessionSettings: SettingGroup {
    var affinityWait: Duration = .seconds(5)

    static let settings: [Setting<SessionSettings>] = [
        .duration(
            "pull.affinity_wait_ms", \.affinityWait, 0...3_600_000,
            "How long a task is reserved for the sessions that prefer its lesson.")
    ]
}

extension ReportAddition {
    /// Asks a person about a task. An empty question withdraws the open one.
    package init(question: String) {
        self.init(
            ["question": .string(question)],
            refusal: "only a task can have a 'question'; let any other job wait for a signal")
    }
}

/// What a session says about itself when it registers.
extension PullProfile {
    /// The hours of the day when a session prefers a lesson.
    package struct Hours: Sendable, Codable, Equatable {
        package var lesson: String
        /// `HH:MM`. If `to` is not later than `from`, it is on the next day.
        package var from, to: String

        package init(lesson: String, from: String, to: String) {
            (self.lesson, self.from, self.to) = (lesson, from, to)
        }
    }

    package var capabilities: [String] {
        get { additions["capabilities"]?.array?.compactMap(\.string) ?? [] }
        set { additions["capabilities"] = .array(newValue.map { .string($0) }) }
    }

    /// A session's own lesson.
    package var lesson: String? {
        get { additions["lesson"]?.string }
        set { additions["lesson"] = newValue.map { .string($0) } }
    }

    package var hours: [Hours] {
        get {
            (additions["hours"]?.array ?? []).map {
                Hours(lesson: $0["lesson"]?.string ?? "", from: $0["from"]?.string ?? "", to: $0["to"]?.string ?? "")
            }
        }
        set {
            additions["hours"] = .array(
                newValue.map {
                    .object(["lesson": .string($0.lesson), "from": .string($0.from), "to": .string($0.to)])
                })
        }
    }

    /// The time zone of ``hours``.
    package var zone: String {
        get { additions["zone"]?.string ?? "UTC" }
        set { additions["zone"] = .string(newValue) }
    }
}

extension DocumentFields {
    /// A time of day, as `HH:MM`.
    fileprivate func time(_ member: String) throws -> String {
        let text = try required(member) { try string($0) }
        guard text.utf8.count == 5, text.wholeMatch(of: /([01][0-9]|2[0-3]):[0-5][0-9]/) != nil else {
            throw InvalidJobDocument("'\(member)' must be a time of day from 00:00 to 23:59")
        }
        return text
    }
}

extension JSONSchema {
    static let lessonHours = JSONSchema.body(
        "The hours of the day when a session prefers a lesson. They can cross midnight.",
        required: [
            "lesson": .workerName, "from": .string(length: 0...5, pattern: "^([01][0-9]|2[0-3]):[0-5][0-9]$"),
            "to": .string(length: 0...5, pattern: "^([01][0-9]|2[0-3]):[0-5][0-9]$"),
        ]
    ).named("Hours")

    fileprivate static let questions = JSONSchema.array(
        of: .object(required: [
            "number": .integer(), "state": .choice(["open", "answered", "withdrawn"]), "session": .string(),
            "question": .string(), "answer": .string().orNull,
        ]), "For a task, up to 50 questions of all its attempts, the oldest first. An answer applies only to this task."
    )

    fileprivate static let briefing = JSONSchema.object(
        "Null unless the job is a task.",
        required: [
            "questions": .questions,
            "upstream": .array(
                of: .object(
                    required: ["id": .jobID], optional: ["state": .string(), "title": .string(), "summary": .string()]),
                "Up to 50 jobs that it has waited for. A summary is cut after 4,000 characters."),
            "upstream_omitted": .integer("How many more there are. The request `upstream` returns all."),
        ]
    ).named("Briefing")
}

import FleetModel
import PullWorkersFeature

/// `session.task.v1`: a task for an AI coding session. Sessions claim it over HTTP; see docs/how-to/sessions.md.
package struct SessionTask: JobParameters, Equatable {
    package static let type: JobType = "session.task.v1"
    package static let schema = JSONSchema.object(members, required: ["title"], additional: false)
        .showing("title", "lesson", "capabilities", "paths", "estimate_minutes")
    static let members: [String: JSONSchema] = [
        "title": .string(description: "one line that names the task", lengthMax: titleMax),
        "instructions": .string(description: "what the session should do"),
        "lesson": .string(description: "the group of tasks that it belongs to", lengthMax: PullLimit.name),
        "capabilities": .array(of: .string(lengthMax: PullLimit.name), description: "what the session must have"),
        "paths": .array(
            of: .string(lengthMax: pathMax),
            description: "files and directories that it changes; tasks that overlap do not run at the same time"),
        "estimate_minutes": .integer(
            description: "how long it should take; only shown to the session", min: estimates.lowerBound,
            max: estimates.upperBound),
    ]

    package var title: String
    package var instructions: String?
    /// The group of tasks that it belongs to. Sessions prefer the tasks of their own lesson.
    package var lesson: String?
    /// Only a session that has all of these gets the task.
    package var capabilities: [String]?
    /// Files and directories that the task changes. Tasks whose paths overlap do not run at the same time.
    package var paths: [String]?
    package var estimateMinutes: Int?

    enum CodingKeys: String, CodingKey, CaseIterable {
        case title, instructions, lesson, capabilities, paths
        case estimateMinutes = "estimate_minutes"
    }

    /// The most capabilities or paths.
    package static let listMax = 100
    static let titleMax = 200
    static let pathMax = 300
    /// Every claim compares the directories of all running tasks.
    static let depthMax = 20
    static let estimates = 1...10_080

    package init(
        title: String, instructions: String? = nil, lesson: String? = nil,
        capabilities: [String]? = nil, paths: [String]? = nil, estimateMinutes: Int? = nil
    ) {
        (self.title, self.instructions, self.lesson) = (title, instructions, lesson)
        (self.capabilities, self.paths, self.estimateMinutes) = (capabilities, paths, estimateMinutes)
    }

    /// Refuses unknown members: with a misspelt `paths`, two sessions could change the same file.
    package init(from decoder: any Decoder) throws {
        struct Ignored: Decodable { init(from decoder: any Decoder) {} }
        for name in try [String: Ignored](from: decoder).keys.sorted() where CodingKeys(rawValue: name) == nil {
            if name == "priority" {
                throw InvalidParameters(
                    "'priority' is an option of the job; give it beside the payload, or with --priority")
            }
            let known = CodingKeys.allCases.map(\.rawValue).joined(separator: ", ")
            throw InvalidParameters("'\(name.prefix(100))' is not a member of a task; allowed are \(known)")
        }
        let members = try decoder.container(keyedBy: CodingKeys.self)
        title = try members.decode(String.self, forKey: .title)
        instructions = try members.decodeIfPresent(String.self, forKey: .instructions)
        lesson = try members.decodeIfPresent(String.self, forKey: .lesson)
        capabilities = try members.decodeIfPresent([String].self, forKey: .capabilities)
        paths = try members.decodeIfPresent([String].self, forKey: .paths)
        estimateMinutes = try members.decodeIfPresent(Int.self, forKey: .estimateMinutes)
    }

    /// `gaia.check_task` has the same rules for tasks from SQL.
    package func validate() throws(InvalidParameters) {
        let texts = [
            ("title", [title], Self.titleMax), ("lesson", lesson.map { [$0] } ?? [], PullLimit.name),
            ("capabilities", capabilities ?? [], PullLimit.name), ("paths", paths ?? [], Self.pathMax),
        ]
        for (name, values, lengthMax) in texts {
            if values.count > Self.listMax {
                throw InvalidParameters("'\(name)' can have at most \(Self.listMax) entries")
            }
            for value in values {
                if let flaw = PullLimit.flaw(inName: value, lengthMax: lengthMax) {
                    throw InvalidParameters("'\(name)' \(flaw)")
                }
            }
        }
        if let estimateMinutes, !Self.estimates.contains(estimateMinutes) {
            throw InvalidParameters(
                "'estimate_minutes' must be from \(Self.estimates.lowerBound) to \(Self.estimates.upperBound)")
        }
        for path in paths ?? [] where Self.segments(path).count > Self.depthMax {
            throw InvalidParameters(
                "the path '\(path)' has more than \(Self.depthMax) parts; name a directory above it")
        }
        for path in paths ?? []
        where Self.segments(path).contains("..") || path.utf8.contains(where: "*\\".utf8.contains) {
            throw InvalidParameters(
                "the path '\(path)' has '..', '*' or '\\'; name a file or directory, such as src/parser")
        }
    }

    private static func segments(_ path: String) -> [String] {
        path.utf8.split(separator: UInt8(ascii: "/")).map { String(decoding: $0, as: UTF8.self) }.filter { $0 != "." }
    }

    /// Describes and checks the type.
    package static let definition = JobDefinition(
        pulled: Self.self, summary: "a task for an AI coding session", retry: RetryPolicy(attemptsMax: 3))

    /// - Parameter affinityWait: how long a task is reserved for the sessions that prefer its lesson.
    package static func chooser(affinityWait: Duration) -> PullChooser {
        let settings = JSONValue.object(["affinity_wait_ms": .number(Double(affinityWait.milliseconds))])
        return PullChooser(subsystem: type.subsystem, settings: settings) { waiting, limit in
            SQL.sessionsMatch(waiting: waiting, affinityWait: affinityWait, limit: limit)
        }
    }
}

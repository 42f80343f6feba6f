import FleetModel

/// What a caller can see of jobs. All that returns a payload, an output, an error, a step, a signal or a log asks ``level(of:subject:)``.
///
/// Statements that read many jobs get the same lists, and compare them with `gaia.names_job`. A list has types, subsystems or `*`.
package struct JobAccess: Codable, Sendable, Equatable {
    package enum Level: Sendable, Comparable {
        /// The caller has no right to see the job.
        case nothing
        /// Its key, type, state, times and error codes.
        case outline
        /// Also the names and shapes of its content, and the values that its type shows: see ``ViewerMask``.
        case masked
        case whole

        /// A free text that comes from a job, such as an error's message. Nil if the caller must not see it.
        package func shown(_ text: String) -> String? { self == .whole ? text : nil }
    }

    /// For the fleet itself, and for commands with their own connection to the database.
    package static let trusted = JobAccess()

    /// The caller can read these jobs.
    package var readable = ["*"]
    /// If set, the caller sees only jobs with this subject, and none of the ``internalTypes``.
    package var user: String?
    package var internalTypes: [String] = []
    /// The start of the keys that ``user`` has chosen. A search by key can leave it out.
    package var keyPrefix: String?
    /// Whether the caller also sees the jobs that it cannot read.
    package var seesAll = true
    /// Of those, these show only their outline, and a search by subject does not find them.
    package var hidden: [String] = []
    /// These show only their outline even if the caller can read them. Pages set this.
    package var concealed: [String] = []

    package init() {}

    /// - Parameters:
    ///   - name: a type. If the type is not known, a subsystem or `*`, and the level then holds for all of its types.
    ///   - subject: nil if it is not known, or for facts about many jobs.
    package func level(of name: String, subject: String? = nil) -> Level {
        let reads = readable.contains { Self.covers($0, name) }
        guard reads || seesAll, reaches(name, subject: subject) else { return .nothing }
        let outlined = concealed + hidden.filter { type in !reads && !readable.contains { Self.covers($0, type) } }
        if outlined.contains(where: { Self.covers($0, name) || Self.covers(name, $0) }) { return .outline }
        return reads ? .whole : .masked
    }

    /// Whether the caller must not see the content of such jobs.
    package func hides(_ name: String) -> Bool { level(of: name) < .masked }

    /// Whether the caller must not see the free texts of such jobs.
    package func hidesTexts(_ name: String) -> Bool { level(of: name) < .whole }

    /// What the caller sees of a text that comes from such jobs.
    package func shown(_ text: String?, of name: String) -> String? { text.flatMap(level(of: name).shown) }

    /// Whether the caller's grants can hold for a job. A user's grants hold only for that user's jobs.
    func reaches(_ type: String, subject: String?) -> Bool {
        guard let user else { return true }
        return subject.map { ExactText($0) } == ExactText(user) && !internalTypes.contains(type)
    }

    private static func covers(_ scope: String, _ name: String) -> Bool {
        scope == "*" || scope == name || name.hasPrefix("\(scope).")
    }

    var readsAll: Bool { readable.contains("*") && concealed.isEmpty }

    var hidesSubjects: Bool { hides("*") && !(hidden + concealed).isEmpty }
}

extension JobRecord {
    /// The record without what the caller must not see. Store its payload only if its ``level`` is `whole`.
    func reduced(to level: JobAccess.Level, _ masks: TypeMasks) -> JobRecord {
        var record = self
        record.level = level
        if level == .masked {
            (record.payload, record.output) = (masks.payload.json(payload), output.map(masks.output.json))
            record.progress = progress.map(ViewerMask(hiding: ["note"]).json)
            record.headers = headers.map(ViewerMask.shapes.json)
        } else if level < .masked {
            (record.payload, record.output, record.progress, record.headers) = ("null", nil, nil, nil)
            (record.subject, record.groupName, record.producer, record.replyTo, record.correlationID) = (
                nil, nil, nil, nil, nil
            )
        }
        guard level < .whole else { return record }
        // The kinds, codes and times of its errors stay. `try?`: an error that cannot be read is left out.
        let errors = RawJSON(unchecked: errors).elements?.compactMap { error -> String? in
            let texts = JSONWriter.object { json in
                for name in ["message", "traceback"] + (level < .masked ? ["step"] : []) where error[name] != nil {
                    json.member(named: name, ViewerMask.hidden)
                }
            }
            return try? error.setting(RawJSON(unchecked: texts.text)).text
        }
        record.errors = "[\((errors ?? []).joined(separator: ","))]"
        return record
    }
}

import FleetModel
import FoundationEssentials

/// Something that a learner did in an app. ``schema`` describes the properties.
package struct LearnerEvent: Codable, Sendable, Equatable {
    /// Add new kinds at the end: ``LearnerHistory`` stores their numbers. JSON and the table of events have their names.
    package enum Kind: UInt8, Codable, Sendable, CaseIterable {
        case attempt, correct, error, hint, undo, click, idle, help, leave, finish

        static let names: [String] = allCases.map { "\($0)" }
        var name: String { Self.names[Int(rawValue)] }

        package init(from decoder: any Decoder) throws {
            guard let index = Self.names.firstIndex(of: try String(from: decoder)) else {
                throw InvalidParameters("'kind' must be one of \(Self.names.joined(separator: ", "))")
            }
            self = Self.allCases[index]
        }

        package func encode(to encoder: any Encoder) throws { try name.encode(to: encoder) }
    }

    package var id: String
    package var at: Date
    package var kind: Kind
    package var classID, learner, lesson: String
    package var item, name, session, answer, target, skill, title: String?
    package var durationMs, waitMs: Int?

    enum CodingKeys: String, CodingKey {
        case id, at, kind, learner, lesson, item, name, session, answer, target, skill, title
        case classID = "class"
        case durationMs = "duration_ms"
        case waitMs = "wait_ms"
    }

    /// A day.
    static let durationMsMax = 86_400_000

    package static let schema = JSONSchema.object(
        [
            "id": Field.text("an event with the same learner, time and id is a repeat"),
            "at": .time(description: "when it happened; at most 7 days ago and 1 minute ahead"),
            "kind": .string(values: Kind.names),
            "class": Field.classID, "learner": Field.learner, "lesson": Field.lesson,
            "item": Field.text("the exercise or step"),
            "name": Field.text("the learner's name, for the teacher"),
            "title": Field.text("the question of the item, for the teacher"),
            "session": Field.text("the learner's session in your app"),
            "answer": Field.text("what the learner entered, or a hash of it"),
            "target": Field.text("what the learner clicked"),
            "skill": Field.text("what the item practises; by default, the lesson"),
            "duration_ms": .integer(description: "the learner's time for this answer", min: 0, max: durationMsMax),
            "wait_ms": .integer(description: "how long the learner waited for your app", min: 0, max: durationMsMax),
        ], required: ["id", "at", "kind", "class", "learner", "lesson"])

    package init(
        _ kind: Kind, id: String, at: Date, classID: String, learner: String, lesson: String, item: String? = nil
    ) {
        (self.kind, self.id, self.at) = (kind, id, at)
        (self.classID, self.learner, self.lesson, self.item) = (classID, learner, lesson, item)
    }

    /// Takes what common JSON libraries write: numbers as ids, fractions of milliseconds, and "" or -1 for a missing value.
    package init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: CodingKeys.self)
        func text(_ key: CodingKeys) throws -> String {
            do { return try members.decode(String.self, forKey: key) } catch DecodingError.keyNotFound {
                throw InvalidParameters("'\(key.rawValue)' is missing")
            } catch {
                // Another type, or a string that was cut in the middle of an emoji.
                let json = try members.decode(RawJSON.self, forKey: key)
                guard let text = json.string ?? (key == .answer || Double(json.text) != nil ? json.text : nil) else {
                    throw error
                }
                return text
            }
        }
        func optional(_ key: CodingKeys) throws -> String? {
            guard members.contains(key), try !members.decodeNil(forKey: key) else { return nil }
            let text = try text(key)
            return text.isEmpty ? nil : Field.shortened(text)
        }
        func time(_ key: CodingKeys) throws -> Int? {
            try members.decodeIfPresent(Double.self, forKey: key).flatMap {
                $0 >= 0 ? Int(min($0, Double(Self.durationMsMax))) : nil
            }
        }
        (at, kind) = try (members.decode(Date.self, forKey: .at), members.decode(Kind.self, forKey: .kind))
        (id, classID, learner, lesson) = try (text(.id), text(.classID), text(.learner), text(.lesson))
        (item, name, session) = try (optional(.item), optional(.name), optional(.session))
        (answer, target, skill) = try (optional(.answer), optional(.target), optional(.skill))
        (durationMs, waitMs) = try (time(.durationMs), time(.waitMs))
        title = try optional(.title)
        item = item ?? title
    }

    func validate() throws(InvalidParameters) {
        try Field.check(classID: classID)
        try Field.check(learner: learner)
        try Field.check([
            "id": id, "lesson": lesson, "item": item, "name": name, "session": session, "answer": answer,
            "target": target, "skill": skill, "title": title,
        ])
    }
}

/// `usability.record.v1`: a batch of events, of any learners and in any order.
package struct RecordParameters: JobParameters {
    package typealias Output = RecordOutput
    /// An invalid event must not cost the other events of its batch.
    enum Entry: Codable {
        case event(LearnerEvent)
        case invalid(String)

        init(from decoder: any Decoder) {
            do {
                let event = try LearnerEvent(from: decoder)
                try event.validate()
                self = .event(event)
            } catch let error as DecodingError {
                self = .invalid(PayloadCoding.explain(error, below: decoder.codingPath.count, of: "the event"))
            } catch let error as InvalidParameters {
                self = .invalid(error.description)
            } catch {
                self = .invalid("the event has an invalid string or number")
            }
        }

        func encode(to encoder: any Encoder) throws {
            switch self {
            case .event(let event): try event.encode(to: encoder)
            case .invalid(let problem): throw InvalidParameters(problem)
            }
        }
    }

    package static let type: JobType = "usability.record.v1"
    package static let outputSchema = JSONSchema.inferred(from: Output.self)
    package static let eventsMax = 2_000
    package static let schema = JSONSchema.object(
        ["app": Field.app, "events": .array(of: LearnerEvent.schema, description: "at most \(eventsMax)")],
        required: ["app", "events"]
    ).allowingOtherMembers()

    let app: String
    let events: [Entry]

    package init(app: String, events: [LearnerEvent]) { (self.app, self.events) = (app, events.map(Entry.event)) }

    package init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: CodingKeys.self)
        // Count first: an entry of two bytes needs hundreds once it is decoded. `try?`: decoding reports what is wrong.
        try Self.check(count: (try? members.nestedUnkeyedContainer(forKey: .events))?.count ?? 0)
        app = try members.decode(String.self, forKey: .app)
        events = try members.decode([Entry].self, forKey: .events)
    }

    package func validate() throws(InvalidParameters) {
        try Field.check(["app": app])
        try Self.check(count: events.count)
    }

    private static func check(count: Int) throws(InvalidParameters) {
        guard count <= eventsMax else {
            throw InvalidParameters("the batch has \(count) events; split it into batches of at most \(eventsMax)")
        }
    }
}

/// What became of the events of a batch.
package struct RecordOutput: Codable, Sendable, Equatable {
    package var stored = 0
    /// Already stored, by another batch or by an earlier attempt.
    package var repeated = 0
    /// Of learners without consent.
    package var withheld = 0
    package var rejected = 0
    /// Why the first ten were rejected, such as "events[3]: 'lesson' is missing".
    package var problems: [String] = []

    mutating func reject(_ index: Int, _ problem: String) {
        rejected += 1
        if problems.count < 10 { problems.append("events[\(index)]: \(problem)") }
    }
}

/// `usability.rate.v1`: how satisfied a learner is with a lesson. The output is `{"stored": false}` without consent.
package struct RateParameters: JobParameters {
    package typealias Output = [String: Bool]
    package static let type: JobType = "usability.rate.v1"
    package static let outputSchema = JSONSchema.object(["stored": .boolean()], required: ["stored"])
    static let commentLengthMax = 2_000
    package static let schema = JSONSchema.object(
        [
            "app": Field.app, "class": Field.classID, "learner": Field.learner, "lesson": Field.lesson,
            "rating": .integer(description: "5 is the best", min: 1, max: 5),
            "comment": .string(lengthMax: commentLengthMax),
        ], required: ["app", "class", "learner", "lesson", "rating"], additional: true)

    let app, classID, learner, lesson: String
    let rating: Int
    let comment: String?

    enum CodingKeys: String, CodingKey {
        case app, learner, lesson, rating, comment
        case classID = "class"
    }

    package func validate() throws(InvalidParameters) {
        try Field.check(classID: classID)
        try Field.check(learner: learner)
        try Field.check(["app": app, "lesson": lesson])
        try Field.check(["comment": comment], length: 0...Self.commentLengthMax)
        guard (1...5).contains(rating) else { throw InvalidParameters("'rating' must be from 1 to 5") }
    }
}

/// `usability.review.v1`: looks at learners who send nothing, and deletes old data. The leading dispatcher enqueues it.
struct ReviewParameters: JobParameters {
    static let type: JobType = "usability.review.v1"
    static let schema = JSONSchema.object(
        ["at": .time(description: "when it was enqueued")], required: ["at"], additional: true)

    let at: Date
}

/// The rules for texts in payloads.
package enum Field {
    static let lengthMax = 200
    static let idLengthMax = 100

    static let app = text("the name of your app")
    static let lesson = text("the same in all classes that do this lesson")
    static let classID = JSONSchema.string(description: "ASCII letters, digits and _@:|-", lengthMax: idLengthMax)
    static let learner = JSONSchema.string(description: "ASCII letters, digits and ._@:|-", lengthMax: idLengthMax)

    static func text(_ description: String) -> JSONSchema { .string(description: description, lengthMax: lengthMax) }

    /// A text that is too long ends in a hash, so that different answers stay different.
    static func shortened(_ text: String) -> String {
        guard text.utf8.count > lengthMax, text.unicodeScalars.count > lengthMax else { return text }
        return String(text.unicodeScalars.prefix(lengthMax - 9)) + "…" + String(LearnerHistory.hash([text]), radix: 16)
    }

    /// It is a word of event topics, so it has no dots.
    package static func check(classID: String) throws(InvalidParameters) { try check("class", classID, "_@:|-") }

    package static func check(learner: String) throws(InvalidParameters) { try check("learner", learner, "._@:|-") }

    private static func check(_ name: String, _ id: String, _ signs: String) throws(InvalidParameters) {
        let isValid = id.utf8.allSatisfy {
            (0x30...0x39).contains($0) || (0x61...0x7A).contains($0 | 0x20) || signs.utf8.contains($0)
        }
        guard isValid, (1...idLengthMax).contains(id.utf8.count) else {
            throw InvalidParameters(
                "'\(name)' must have 1 to \(idLengthMax) ASCII letters, digits or signs of \(signs)")
        }
    }

    static func check(_ texts: KeyValuePairs<String, String?>, length: ClosedRange<Int> = 1...lengthMax)
        throws(InvalidParameters)
    {
        for case (let name, let text?) in texts
        where !length.contains(text.unicodeScalars.count) || text.utf8.contains(0) {
            throw InvalidParameters(
                "'\(name)' must have \(length.lowerBound) to \(length.upperBound) characters, and no NUL")
        }
    }
}

/// A time since 1970, or a duration.
package typealias Milliseconds = Int64

extension Date {
    package var milliseconds: Milliseconds { Milliseconds((timeIntervalSince1970 * 1_000).rounded()) }

    package init(milliseconds: Milliseconds) { self.init(timeIntervalSince1970: Double(milliseconds) / 1_000) }
}

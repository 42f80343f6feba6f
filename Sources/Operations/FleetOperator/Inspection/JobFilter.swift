import FleetModel
import FleetStore
import PostgresClient

#if canImport(FoundationEssentials)
import FoundationEssentials
#else
import Foundation
#endif

/// Which jobs a search or a bulk action is about. A job must meet every condition. An empty text means "any".
package struct JobFilter: Codable, Sendable, Equatable, CustomStringConvertible {
    /// The key and the subject, or their starts.
    package var key, subject: String
    /// Whether ``subject`` is the whole subject.
    package var isExact: Bool
    /// Whether ``key`` is the whole key. A stored filter can lack this member, and then means the start.
    package var isWholeKey: Bool?
    /// A type or a subsystem; the whole name of a run; one of ``states``; the name of a ``DiscardedGroup``.
    package var type, run, state, cause: String
    /// The name of the worker that has claimed it last.
    package var worker = ""
    /// A text in the code or the message of one of its errors, and a text in its payload. Case does not matter. Messages and payloads are
    /// searched only if the caller can read them whole, or a search could guess what ``ViewerMask`` hides.
    package var error = "", payload = ""
    /// The job was created at or after `from`, and before `until`. In microseconds since 1970.
    package var from, until: Int64?
    /// The jobs that an operator has selected from a page, as `SUBSYSTEM/KEY`. It is not one of the ``fields``.
    package var jobs: [String]?
    package var access = JobAccess()

    /// What a scheduled job can wait for besides its time: other jobs, or a step.
    package static let waits = ["waiting", "blocked", "sleeping", "awaiting-signal", "awaiting-call"]
    package static let states = JobState.allCases.map(\.rawValue) + waits
    /// The names of ``fields``, as in a form, a query and a command's options.
    package static let fieldNames = [
        "key", "subject", "exact", "type", "run", "state", "cause", "worker", "error", "payload", "from", "until",
    ]

    /// A search for a text costs more the longer that text is.
    private static let searchedTextMax = 100

    package init(
        key: String = "", subject: String = "", isExact: Bool = false, type: String = "", run: String = "",
        state: String = "", cause: String = "", from: Int64? = nil, until: Int64? = nil
    ) {
        (self.key, self.subject, self.isExact, self.type, self.run) = (key, subject, isExact, type, run)
        (self.state, self.cause, self.from, self.until) = (state, cause, from, until)
    }

    /// Reads the fields with ``fieldNames``, and ignores others.
    ///
    /// A `key` or `subject` is the whole name. With a final `*` it is the start of one, unless `exact` is true.
    package init(fields: [String: String]) throws(InvalidJobFilter) {
        func text(_ name: String) -> String { fields[name] ?? "" }
        for name in Self.fieldNames where text(name).utf8.contains(0) || text(name).utf8.count > 1_000 {
            throw InvalidJobFilter("'\(name)' must have at most 1000 bytes, and no NUL character")
        }
        for name in ["error", "payload"] where text(name).unicodeScalars.count > Self.searchedTextMax {
            throw InvalidJobFilter(
                "'\(name)' can have at most \(Self.searchedTextMax) characters; search for a part of the text")
        }
        guard text("state").isEmpty || Self.states.contains(text("state")) else {
            throw InvalidJobFilter("the state must be one of \(Self.states.joined(separator: ", "))")
        }
        guard let isLiteral = text("exact").isEmpty ? false : Bool(text("exact")) else {
            throw InvalidJobFilter("'exact' must be true or false")
        }
        if isLiteral, text("subject").isEmpty, text("key").isEmpty {
            throw InvalidJobFilter("an exact match needs a subject or a key")
        }
        func name(_ field: String) throws(InvalidJobFilter) -> (text: String, isWhole: Bool) {
            let given = text(field)
            guard !isLiteral, given.utf8.last == UInt8(ascii: "*") else { return (given, !given.isEmpty) }
            guard given.utf8.count > 1 else {
                throw InvalidJobFilter("to match any \(field), leave '\(field)' out; for the \(field) '*', set 'exact'")
            }
            return (String(decoding: given.utf8.dropLast(), as: UTF8.self), false)
        }
        let (key, subject) = (try name("key"), try name("subject"))
        let cause = DiscardedGroup.name(in: text("cause")) ?? text("cause")
        guard cause.isEmpty || DiscardedGroup.name(in: cause, after: "") != nil else {
            throw InvalidJobFilter("'cause' must be the name of a cause, as the list of failures shows it")
        }
        let (from, until) = (try Self.time(text("from"), "from"), try Self.time(text("until"), "until"))
        if let from, let until, from >= until { throw InvalidJobFilter("'from' must be earlier than 'until'") }
        self.init(
            key: key.text, subject: subject.text, isExact: subject.isWhole, type: text("type"), run: text("run"),
            state: text("state"), cause: cause, from: from, until: until)
        if key.isWhole { isWholeKey = true }
        (worker, error, payload) = (text("worker"), text("error"), text("payload"))
    }

    /// The conditions that are set, without ``access``.
    package var fields: [String: String] {
        let names = [(text: key, isWhole: isWholeKey == true), (text: subject, isWhole: isExact)]
        let written = names.map { $0.isWhole || $0.text.isEmpty ? $0.text : $0.text + "*" }
        let isLiteral = names.contains { $0.isWhole && $0.text.utf8.last == UInt8(ascii: "*") }
        return [
            "key": written[0], "subject": written[1], "exact": isLiteral ? "true" : "", "type": type, "run": run,
            "state": state,
            "cause": cause, "worker": worker, "error": error, "payload": payload, "from": from.map(Self.text) ?? "",
            "until": until.map(Self.text) ?? "",
        ].filter { !$0.value.isEmpty }
    }

    package var searchesText: Bool { !error.isEmpty || !payload.isEmpty }

    /// For the caller, if a search for a text leaves something out.
    package var contentNotice: String? {
        if !searchesText || access.readsAll { return nil }
        return
            "Payloads and the messages of errors were searched only in the types that you can read, with the grant read. Of other "
            + "jobs, only the codes of errors were searched."
    }

    /// Such as `discarded jobs of mail.send.v1 whose subject starts with 'acme'`.
    package var description: String {
        if fields.isEmpty, jobs == nil { return "all jobs" }
        var names: [String] = []
        if !subject.isEmpty { names.append("whose subject \(isExact ? "is" : "starts with") '\(subject)'") }
        if !key.isEmpty { names.append("whose key \(isWholeKey == true ? "is" : "starts with") '\(key)'") }
        if !error.isEmpty { names.append("whose errors contain '\(error)'") }
        if !payload.isEmpty { names.append("whose payload contains '\(payload)'") }
        let times = [from.map { "from \(Self.text($0))" }, until.map { "before \(Self.text($0))" }].compactMap(\.self)
        let parts: [String] = [
            jobs == nil ? "" : "selected", state, "jobs", type.isEmpty ? "" : "of \(type)",
            run.isEmpty ? "" : "in the run '\(run)'",
            worker.isEmpty ? "" : "on the worker '\(worker)'",
            cause.isEmpty ? "" : "with the cause \(cause)", names.joined(separator: " and "),
        ]
        return parts.filter { !$0.isEmpty }.joined(separator: " ")
            + (times.isEmpty ? "" : ", created " + times.joined(separator: " and "))
            + (!subject.isEmpty && access.hidesSubjects ? ", except those of hidden types" : "")
            + (contentNotice != nil ? ", searching only the content that you can read" : "")
    }

    private static func text(_ microseconds: Int64) -> String {
        let text = PostgresTimestamp(microsecondsSinceUnixEpoch: microseconds).iso8601
        return microseconds % 1_000_000 == 0 ? text.dropLast(8) + "Z" : text
    }

    /// An age such as `2h`, or a time. A time can lack its zone, which is then UTC, its seconds, or all but its date.
    private static func time(_ text: String, _ name: String) throws(InvalidJobFilter) -> Int64? {
        if text.isEmpty { return nil }
        let units: [Character?: Int64] = ["s": 1, "m": 60, "h": 3_600, "d": 86_400]
        if let unit = units[text.last], let count = UInt32(text.dropLast()) {
            return max(0, WallClock.milliseconds / 1_000 - Int64(count) * unit) * 1_000_000
        }
        let time = String(text.map { $0 == " " ? "T" : $0 })
        for rest in ["", "Z", ":00Z", "T00:00:00Z"] {
            guard let seconds = RFC3339.date(time + rest)?.timeIntervalSince1970 else { continue }
            return min(max(0, Int64((seconds * 1e6).rounded())), IndexCursor.microsecondsMax)
        }
        throw InvalidJobFilter("'\(name)' must be a time such as 2026-01-31T08:00:00Z, or an age such as 30m, 2h or 7d")
    }
}

package struct InvalidJobFilter: Error, CustomStringConvertible {
    package let description: String

    init(_ description: String) { self.description = description }
}

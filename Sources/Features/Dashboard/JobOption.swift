import FleetModel
import FleetOperator
import FleetPages
import FleetStore
import SchedulesCapability

/// A field of the forms for jobs and schedules. It becomes a member of a `JobDocument`, which checks it as at every other entrance.
struct JobOption {
    enum Kind {
        case text, integer, json
        /// With a unit, such as `30s`. The member has the suffix `_ms`.
        case duration
        case choice([String])
    }

    let name, title: String
    var kind = Kind.text
    var example = ""
    var isRequired = false

    static let key = JobOption(name: "key", title: "Key", isRequired: true)
    static let scheduleName = JobOption(name: "key", title: "Name", example: "nightly-report", isRequired: true)
    static let subject = JobOption(name: "subject", title: "Subject")

    /// The members of `cron`.
    static let times = [
        JobOption(name: "every", title: "Cron expression", example: "30 2 * * *", isRequired: true),
        JobOption(name: "zone", title: "Time zone", example: "UTC"),
        JobOption(name: "catch_up", title: "Missed ticks to run", kind: .choice(CronCatchUp.allCases.map(\.rawValue))),
        JobOption(
            name: "overlap", title: "If a run has not ended", kind: .choice(CronOverlap.allCases.map(\.rawValue))),
    ]

    static let ofSchedule = [
        JobOption(name: "max_attempts", title: "Attempts", kind: .integer),
        JobOption(name: "backoff", title: "Backoff", example: "exponential 1s 10m"),
        JobOption(name: "deadline", title: "Deadline", kind: .duration, example: "30m"),
        JobOption(name: "expires_in", title: "Expires in", kind: .duration, example: "2h"),
        JobOption(name: "priority", title: "Priority", kind: .integer, example: "10"),
        JobOption(name: "group", title: "Group"),
        JobOption(name: "group_failure", title: "If it fails in its group", kind: .choice(["block", "skip"])),
        JobOption(name: "reply_to", title: "Reply queue"), JobOption(name: "correlation_id", title: "Correlation id"),
        JobOption(name: "headers", title: "Headers", kind: .json, example: #"{"tenant": "acme"}"#),
    ]

    static let delay = JobOption(name: "delay", title: "Delay", kind: .duration, example: "5m")
    static let ofJob =
        ofSchedule + [
            JobOption(name: "debounce", title: "Debounce", kind: .duration, example: "10s"),
            JobOption(name: "debounce_max", title: "Longest debounce", kind: .duration, example: "1m"),
            JobOption(name: "run", title: "Run"),
        ]

    static func html(_ options: [JobOption], _ values: [String: String]) -> HTML {
        "<div class='fields options'>\(for: options, { $0.label(values[$0.name] ?? "") })</div>"
    }

    private func label(_ value: String) -> HTML {
        var input: HTML =
            "<input name='\(name)' value='\(value)' placeholder='\(if: !example.isEmpty, "such as \(example)")'\(if: isRequired, " required")>"
        if case .choice(let values) = kind {
            input = "<select name='\(name)'>\(HTML.options([""] + values, selected: value))</select>"
        }
        return "<label><span>\(title)\(if: isRequired, " <em>required</em>")</span>\(input)</label>"
    }

    /// The field's text for a JSON object of options. Nil if that lacks the member.
    fileprivate func value(in options: RawJSON) -> String? {
        switch kind {
        case .text, .choice: options[name]?.string
        case .integer, .json: options[name]?.text
        case .duration: options["\(name)_ms"].flatMap { Int($0.text) }.map { Backoff.text(.milliseconds($0)) }
        }
    }

    /// Adds nothing for an empty field.
    func write(from form: [String: String], to json: inout JSONWriter) throws {
        let text = form[name] ?? ""
        if text.isEmpty {
            if isRequired { throw PageError("Fill in '\(title)'.") }
            return
        }
        switch kind {
        case .text, .choice: json.member(named: name, text)
        case .integer:
            guard let number = Int(text) else { throw PageError("'\(title)' must be a whole number.") }
            json.member(named: name, json: String(number))
        case .json:
            guard let value = try? RawJSON(text) else {
                throw PageError("'\(title)' must be JSON, such as \(example).")
            }
            json.member(named: name, json: value.text)
        case .duration:
            guard let duration = Backoff.duration(text) else {
                throw PageError("'\(title)' must be a whole number with a unit (ms, s, m, h or d), such as \(example).")
            }
            json.member(named: "\(name)_ms", json: String(duration.milliseconds))
        }
    }
}

extension JobRecord {
    /// What a copy takes over. It gets neither the times nor the run of this job, and its producer gets no second reply.
    var copiedOptions: [String: String] {
        let values: [String: String?] = [
            "subject": subject, "max_attempts": attemptsMax > 0 ? String(attemptsMax) : nil, "backoff": backoff,
            "deadline": deadline.map(Backoff.text), "priority": priority == 0 ? nil : String(priority),
            "group": group?.name, "headers": headers,
            "group_failure": group?.onFailure.rawValue, "debounce": (group?.debounce?.quietTime).map(Backoff.text),
            "debounce_max": (group?.debounce?.delayMax).map(Backoff.text),
        ]
        return values.compactMapValues(\.self)
    }
}

extension CronRecord {
    /// All that a schedule has besides its name, type and payload.
    var formValues: [String: String] {
        var values = ["every": expression, "zone": zone, "catch_up": catchUp, "overlap": overlap]
        let members = RawJSON(unchecked: jobOptions.stored ?? "{}")
        for field in [.subject] + JobOption.ofSchedule { values[field.name] = field.value(in: members) }
        values["group_failure"] = jobOptions.group?.onFailure.rawValue
        return values
    }
}

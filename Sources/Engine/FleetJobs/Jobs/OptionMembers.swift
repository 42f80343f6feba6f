import JSONText

/// A job's options as the members of a JSON object. A ``JobDocument``, the ledger and the record of a schedule all have this form.
extension JobOptions {
    /// Reads the members that have the right type and range, and ignores those that are no options.
    ///
    /// - Parameter flaw: gets the first member that cannot be read. That option is left unset.
    package init(_ fields: DocumentFields, flaw: inout InvalidJobDocument?) {
        func read<Value>(_ value: () throws -> Value?) -> Value? {
            do { return try value() } catch {
                flaw = flaw ?? error as? InvalidJobDocument ?? InvalidJobDocument("\(error)")
                return nil
            }
        }
        func duration(_ name: String, from least: Int = 1, to most: Duration = JobDocument.delayMax) throws -> Duration?
        {
            try fields.integer(name, least...Int(most.milliseconds)).map { .milliseconds($0) }
        }
        self.init()
        backoff = read { try fields.string("backoff").map { try Backoff(parsing: $0) } }
        delay = read { try duration("delay_ms", from: 0) }
        replyTo = read { try fields.string("reply_to") }
        correlationID = read { try fields.string("correlation_id") }
        subject = read { try fields.string("subject") }
        deadline = read { try duration("deadline_ms") }
        attemptsMax = read { try fields.integer("max_attempts", 1...RetryPolicy.attemptsCeiling) }
        run = read { try fields.string("run") }
        headers =
            read { try fields["headers"].map { try JobHeaders.texts(in: RawJSON(unchecked: String(Substring($0)))) } }
            ?? [:]
        expiry = read { try JobExpiry(at: fields.string("expires_at"), after: duration("expires_in_ms")) }
        priority = read { try fields.integer("priority", Job.priorities) }
        group = read {
            try JobGroup(
                name: fields.string("group"), onFailure: fields.string("group_failure"),
                debounce: duration("debounce_ms", to: JobGroup.Debounce.timeMax),
                debounceMax: duration("debounce_max_ms", to: JobGroup.Debounce.timeMax))
        }
        after = read { try fields["after"].map { try Upstream.list(compact: $0) } } ?? []
    }

    /// Writes those that are set and do not have their default. The ledger takes `delay` and `after` separately, so they are left out.
    func write(to json: inout JSONWriter) {
        switch expiry {
        case .at(let date): json.member("expires_at", RFC3339.text(date) ?? "\(date)")
        case .after(let duration): json.member("expires_in_ms", duration.milliseconds)
        case nil: break
        }
        if let deadline { json.member("deadline_ms", deadline.milliseconds) }
        if let attemptsMax { json.member("max_attempts", attemptsMax) }
        if let replyTo { json.member("reply_to", replyTo) }
        if let correlationID { json.member("correlation_id", correlationID) }
        if let subject { json.member("subject", subject) }
        if let run { json.member("run", run) }
        if let headers = JobHeaders.text(headers) { json.member("headers", json: headers) }
        if let backoff { json.member("backoff", backoff.description) }
        if let priority, priority != 0 { json.member("priority", priority) }
        if let group {
            json.member("group", group.name)
            if group.onFailure != .block { json.member("group_failure", group.onFailure.rawValue) }
            if let debounce = group.debounce {
                json.member("debounce_ms", debounce.quietTime.milliseconds)
                json.member("debounce_max_ms", debounce.delayMax.milliseconds)
            }
        }
    }

    /// Reads a JSON object that the fleet has written. An option that somebody has broken by hand since is left unset.
    package init(stored text: String?) {
        var flaw: InvalidJobDocument?
        self.init(DocumentFields(stored: text), flaw: &flaw)
        if priority == 0 { priority = nil }
    }

    /// The options as the ledger keeps them for a schedule. Nil if there are none.
    package var stored: String? { stored(traceparent: nil) }

    fileprivate func stored(traceparent: String?) -> String? {
        // Most jobs have none, and need no buffer.
        if traceparent == nil, self == JobOptions() { return nil }
        let json = JSONWriter.object { json in
            write(to: &json)
            if let traceparent { json.member("traceparent", traceparent) }
        }
        return json.bytes.elementsEqual("{}".utf8) ? nil : json.text
    }
}

extension JobDocument {
    /// All that a document can have.
    package static let members = [
        "type", "key", "payload", "delay_ms", "deadline_ms", "max_attempts", "reply_to", "correlation_id", "subject",
        "backoff", "priority", "group", "group_failure", "debounce_ms", "debounce_max_ms", "cron", "after",
        "run", "expires_at", "expires_in_ms", "headers",
    ]
}

extension Job {
    /// The options and the trace context as the ledger takes them: see inserting.functions.sql. Nil if there are none.
    package var storedOptions: String? {
        var options = options
        options.expiry = expiry?.fixed
        return options.stored(traceparent: traceparent)
    }

    /// Replaces the options and the trace context with those from the ledger.
    ///
    /// - Returns: the first option that cannot be read. It is left unset.
    @discardableResult
    package mutating func setOptions(stored text: String?) -> InvalidJobDocument? {
        let fields = DocumentFields(stored: text)
        var flaw: InvalidJobDocument?
        options = text == nil ? JobOptions() : JobOptions(fields, flaw: &flaw)
        traceparent = fields["traceparent"].flatMap { JSONString.text($0) }
        return flaw
    }
}

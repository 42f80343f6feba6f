import FleetModel
import FleetStore
import PostgresClient

/// Decides what a reader sees of the values that a job has stored.
package protocol StepReader: Sendable {
    /// The JSON text as the reader can see it. Nil if it is hidden.
    ///
    /// - Parameter child: the called job whose output it is. Nil for the job's own values.
    func shown(_ text: String, from child: (type: String, subject: String?)?) -> String?
}

/// The result of a step or the payload of a signal, as much of it as was read.
package struct StoredValue: Sendable {
    /// JSON text, or only its start.
    package let text: String
    package let bytes: Int
    package let isWhole: Bool

    /// Nil if there is no value, or if the caller must not see it.
    fileprivate init?(
        _ text: String?, bytes: Int?, from child: (type: String, subject: String?)?, for reader: some StepReader
    ) {
        guard let text, let bytes, let shown = reader.shown(text, from: child) else { return nil }
        self.text = shown
        self.bytes = bytes
        isWhole = text.utf8.count == bytes
    }

    /// Adds the member `name`, or else `NAME_start` and `NAME_bytes`.
    fileprivate func write(as name: String, to json: inout JSONWriter) {
        if isWhole { return json.member(named: name, json: text) }
        json.member(named: "\(name)_start", text)
        json.member(named: "\(name)_bytes", json: String(bytes))
    }
}

/// A step of a job, for people.
package struct StepRecord: Sendable {
    package let number: Int
    package let name: String
    /// A later release can add kinds. We still show such a step, because its job stops for an operator.
    package let kindName: String
    package var kind: StepKind? { StepKind(rawValue: kindName) }
    /// As in `gaia.step`.
    package let state: String
    /// Whether the job's last attempt was told to wait for it, and it is not over.
    package let isAwaited: Bool
    package let signal: String?
    package let child: JobIdentity?
    package let startedAt: String
    package let until, finishedAt: String?
    /// For a step that has failed, its error. For a group, the branch that goes on.
    package let output: StoredValue?
    /// Whether it has an output that the caller must not see.
    package let isOutputHidden: Bool
    /// When its undo runs, as in ``StepUndo``. Nil if it has none.
    package let undo: String?
    package let isUndone, isSkipped: Bool
    /// Whether a try without a result may have taken effect.
    package let isInDoubt: Bool
    /// How often its body has thrown, and how many attempts it has. Nil stands for those of its job.
    package let failures: Int
    package let attemptsMax: Int?
    /// The step in whose body it runs.
    package let within: String?

    package var isGroup: Bool { kind == .all || kind == .first }

    /// The ledger keeps the state of a step that was undone or skipped. For people, what happened last matters more.
    package static func shownState(_ state: String, isUndone: Bool, isSkipped: Bool) -> String {
        isUndone ? "undone" : isSkipped ? "skipped" : state
    }

    package var shownState: String { Self.shownState(state, isUndone: isUndone, isSkipped: isSkipped) }

    /// How a group has ended, such as "stopped by branch 2". People count from 1. Nil for a step, or if the output is hidden.
    ///
    /// - Parameter step: its ``document``.
    package static func outcome(ofGroup step: RawJSON) -> String? {
        let kind: String? = step["kind"]?.string
        guard kind == "all" || kind == "first", let text = step["output"]?["branch"]?.text, let index = Int(text)
        else { return nil }
        return "\(kind == "all" ? "stopped" : "won") by branch \(index + 1)"
    }

    package var groupOutcome: String? { isGroup ? Self.outcome(ofGroup: RawJSON(unchecked: document)) : nil }

    /// What its state does not say, in a few words each.
    ///
    /// - Parameter step: its ``document``.
    package static func notes(on step: RawJSON) -> [String] {
        var notes: [String] = []
        if let outer = step["within"]?.string { notes.append("in '\(outer)'") }
        if let failures = step["failures"]?.text {
            let limit = step["max_attempts"].map { " of \($0.text)" } ?? ""
            notes.append("\(failures)\(limit) \(failures == "1" && limit.isEmpty ? "attempt" : "attempts") failed")
        }
        if step["in_doubt"] != nil { notes.append("in doubt") }
        if step["undo"] != nil, step["undone"] == nil, step["skipped"] == nil { notes.append("has an undo") }
        return notes
    }

    /// It must not be repeated, has begun, and has no result.
    package var isStarted: Bool { state == "started" }

    fileprivate init(_ row: SQL.StepSummaryRow, for reader: some StepReader) {
        kindName = row.kind
        (number, name, state, isAwaited, signal) = (row.number, row.name, row.state, row.isAwaited, row.signal)
        child = row.child.flatMap { JobIdentity($0) }
        (startedAt, until, finishedAt) = (row.startedAt.iso8601, row.until?.iso8601, row.finishedAt?.iso8601)
        output = StoredValue(
            row.value, bytes: row.bytes, from: row.childType.map { ($0, row.childSubject) }, for: reader)
        isOutputHidden = output == nil && row.bytes != nil
        (undo, isUndone, isSkipped, isInDoubt) = (row.undo, row.isUndone, row.isSkipped, row.isInDoubt)
        (failures, attemptsMax, within) = (row.failures, row.attemptsMax, row.within)
    }

    /// A JSON object.
    package var document: String {
        JSONWriter.object { json in
            json.member("number", number)
            json.member("name", name)
            json.member("kind", kindName)
            json.member("state", state)
            if let signal { json.member("signal", signal) }
            if let child { json.member("child", child.description) }
            json.member("started_at", startedAt)
            if let until { json.member("until", until) }
            if let finishedAt { json.member("finished_at", finishedAt) }
            output?.write(as: "output", to: &json)
            if isOutputHidden { json.member("output_hidden", json: "true") }
            if let undo { json.member("undo", undo) }
            if isUndone { json.member("undone", json: "true") }
            if isSkipped { json.member("skipped", json: "true") }
            if isInDoubt { json.member("in_doubt", json: "true") }
            if failures > 0 { json.member("failures", failures) }
            if let attemptsMax { json.member("max_attempts", attemptsMax) }
            if let within { json.member("within", within) }
        }.text
    }
}

/// A signal that no step has read.
package struct UnreadSignal: Sendable {
    package let name, key, sentAt: String
    package let payload: StoredValue?

    /// A JSON object.
    package var document: String {
        JSONWriter.object { json in
            json.member("name", name)
            json.member("key", key)
            json.member("sent_at", sentAt)
            payload?.write(as: "payload", to: &json)
        }.text
    }
}

/// What the record of a job shows of its steps and signals. Its size is bounded.
package struct StepSummary: Sendable {
    package static let stepsMax = 50
    package static let signalsMax = 20
    /// Of a longer result or payload, only the start is read.
    package static let valueBytesMax = 4_096

    /// Those that the job waits for or that need an operator, and the latest others, in their order.
    package var steps: [StepRecord] = []
    package var stepCount = 0
    /// The oldest first.
    package var signals: [UnreadSignal] = []
    package var signalCount = 0

    /// Of a job without steps and signals.
    package static let empty = StepSummary()
}

extension FleetStore {
    package func stepSummary(of job: JobIdentity, for reader: some StepReader) async throws -> StepSummary {
        let bytesMax = StepSummary.valueBytesMax
        let steps = try await pool.execute(
            SQL.stepSummary(
                valueBytesMax: bytesMax, subsystem: job.subsystem, key: job.key, atMost: StepSummary.stepsMax))
        let signals = try await pool.execute(
            SQL.unreadSignals(
                valueBytesMax: bytesMax, key: job.key, subsystem: job.subsystem, atMost: StepSummary.signalsMax))
        return StepSummary(
            steps: steps.map { StepRecord($0, for: reader) },
            stepCount: Int(steps.first?.total ?? 0),
            signals: signals.map { row in
                UnreadSignal(
                    name: row.name, key: row.signalKey, sentAt: row.sentAt.iso8601,
                    payload: StoredValue(row.value, bytes: row.bytes, from: nil, for: reader))
            }, signalCount: Int(signals.first?.total ?? 0))
    }

    /// The children of a job's latest calls, and the number of all its calls. A child that is not in the ledger is `absent`,
    /// and one whose call was undone is `undone`.
    package func calls(of job: JobIdentity, atMost count: Int) async throws
        -> (children: [(job: String, type: String?, state: String)], total: Int)
    {
        let rows = try await pool.execute(SQL.calledJobs(key: job.key, subsystem: job.subsystem, atMost: count))
        return (rows.map { ($0.child, $0.type, $0.state) }, Int(rows.first?.total ?? 0))
    }

    /// The steps of a job in their order, with their whole results. A page ends early if the results are large.
    ///
    /// - Returns: also the value of `after` for the next page, or nil after the last one.
    package func steps(
        of job: JobIdentity, for reader: some StepReader, named name: String?, after: Int, atMost count: Int
    ) async throws -> (steps: [StepRecord], next: Int?) {
        let rows = try await pool.execute(
            SQL.stepPage(
                key: job.key, subsystem: job.subsystem, name: name, after: Int64(after), bytesMax: 1 << 20,
                atMost: count))
        let steps = rows.map { StepRecord($0, for: reader) }
        let left = Int(rows.first?.total ?? 0)
        return (steps, left > steps.count ? steps.last?.number : nil)
    }

    /// One page of a job's steps as a worker gets them, for a replay in a test. The caller must be allowed to see the whole job.
    ///
    /// - Returns: a JSON object with a member for each step, and the value of `after` for the next page. `unreadableType` is the
    ///   type of a called job whose output the caller must not see. Do not show the page then.
    package func replaySteps(of job: JobIdentity, after: Int, canRead: (_ type: String, _ subject: String?) -> Bool)
        async throws
        -> (steps: String, next: Int?, unreadableType: String?)
    {
        let rows = try await pool.execute(
            SQL.replayPage(key: job.key, subsystem: job.subsystem, after: Int64(after), bytesMax: 1 << 20, atMost: 500))
        let unreadable = rows.first { row in
            guard let type = row.childType else { return false }
            return !canRead(type, row.childSubject)
        }
        let steps = JSONWriter.object { json in
            for row in rows { json.member(named: row.name, json: row.document) }
        }
        let left = Int(rows.first?.total ?? 0)
        return (steps.text, left > rows.count ? rows.last?.number : nil, unreadable?.childType)
    }

    /// How many of these jobs have steps to undo.
    package func countWithUndos(_ jobs: [JobIdentity]) async throws -> Int {
        try await pool.execute(SQL.jobsWithUndos(subsystems: jobs.map(\.subsystem), keys: jobs.map(\.key)))
    }
}

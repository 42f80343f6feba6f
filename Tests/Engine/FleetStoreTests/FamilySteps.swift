import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import Testing

/// What the tests of retries, undos and branches add to a `Family`. The leader works only in `sql` and at the end of an attempt.
extension Family {
    /// Enqueues a job and claims it.
    func begin(_ key: String) async throws {
        try await send(key)
        try await start(key)
    }

    /// The running job sends a request to `gaia.write_step`. An empty value or options mean null. A sleep lasts an hour.
    func write(
        _ key: String, _ verb: String, _ name: String, _ answer: String, _ value: String = "", _ options: String = "",
        sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let query = """
            select written.answer from gaia.job, gaia.write_step(
                'test', key, token, '\(verb)', '\(name)', nullif('\(value)', ''), case when '\(verb)' = 'sleep' then 3600000 end, false,
                nullif('\(options)', '')) written
            where key = '\(key)'
            """
        try await expect(query, is: [answer], sourceLocation: sourceLocation)
    }

    /// Records a step that has an undo.
    func charge(_ key: String, _ name: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        try await write(key, "start", name, "started", "1", #"{"undo":"on-cancel"}"#, sourceLocation: sourceLocation)
        try await write(key, "record", name, "succeeded", "7", sourceLocation: sourceLocation)
    }

    /// The body of a step throws an error of this kind. It has had no effect, unless the options say otherwise.
    func fail(
        _ key: String, _ name: String, _ kind: String, _ answer: String,
        _ options: String = #"{"had_no_effect":true}"#, sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let error = #"{"kind":"\#(kind)","code":"no","message":"refused"}"#
        try await write(key, "fail", name, answer, error, options, sourceLocation: sourceLocation)
    }

    /// Calls the job `name` in the step `name`, and waits for it.
    func callChild(
        _ key: String, _ name: String, _ options: String = "", sourceLocation: SourceLocation = #_sourceLocation
    ) async throws {
        let child = #"{"type":"test.do.v1","key":"\#(name)","payload":{"n":\#(name.utf8.count + 1)}}"#
        try await write(key, "call", name, "waiting", child, options, sourceLocation: sourceLocation)
    }

    /// Ends an attempt with an error. `state` is "retrying", "indeterminate" or "discarded". `step` can be empty.
    func throwError(_ key: String, _ state: String, _ code: String, _ step: String = "") async throws {
        let kind: JobFailure.Kind = state == "retrying" ? .transient : state == "discarded" ? .permanent : .unsafe
        var failure = JobFailure(kind, code: code, message: code)
        if !step.isEmpty { failure = failure.from(step: step) }
        let settlement: Settlement =
            switch state {
            case "retrying": .retry(failure, delay: .zero, spendsAttempt: true)
            case "discarded": .discard(failure)
            default: .markIndeterminate(failure)
            }
        let tokens = try await ledger.lines("select token::text from gaia.job where key = '\(key)'")
        let token = try #require(tokens.first.flatMap { Int64($0) })
        let completion = Completion(
            identity: Ledger.identity(key), owner: owner, token: token, attempt: 1, settlement: settlement)
        let answers = try await ledger.store.complete([completion], worker: "w")
        try #require(answers.first != .fenced)
        try await sql("select")
    }

    /// Replays a job that winds down, and runs the undo of one step.
    func undo(_ key: String, _ name: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        try await start(key)
        try await write(key, "record", "undo:\(name)", "succeeded", "null", sourceLocation: sourceLocation)
        try await end(key, "cancelled")
    }

    /// Runs a statement, and does not let the leader work.
    func script(_ text: String) async throws { try await ledger.pool.script(text) }

    /// Delivers a job that must not start. The claim parks it.
    func deliver(_ key: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let payload = try #require(try await ledger.lines("select payload from gaia.job where key = '\(key)'").first)
        let answer = try await ledger.claim(Ledger.request(key, payload: payload), by: owner)
        #expect(answer.word == "parked", sourceLocation: sourceLocation)
        try await sql("select")
    }

    /// Compares the value of an SQL expression, and then lets the leader work.
    func answer(_ expression: String, _ value: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        try await expect("select coalesce((\(expression))::text, 'null')", is: [value], sourceLocation: sourceLocation)
        try await sql("select")
    }

    /// Compares a job as "STATE", with "to ENDS_AS" if it is ending, and with the code of its last error if it has ended.
    /// A job that can start is "due".
    func state(_ key: String, _ text: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let query = """
            select concat_ws(' ', case when state = 'queued' or not_before <= now() then 'due' else state end, 'to ' || ends_as,
                case when finished_at is not null and state <> 'succeeded' then errors -> -1 ->> 'code' end)
            from fixture.job where key = '\(key)'
            """
        try await expect(query, is: [text], sourceLocation: sourceLocation)
    }

    /// Compares the steps of a job as "NAME STATE". A `!` marks a guarded step, and a `?` one that is in doubt.
    func steps(_ key: String, _ text: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let query = """
            select coalesce(string_agg(concat(step.name, ' ', step.state, case when gaia.is_guarded(step, summary) then '!' end,
                case when step.is_in_doubt then '?' end), ', ' order by step.number), '')
            from gaia.job_steps_of('test', '\(key)') summary, gaia.steps_of('test', '\(key)') step
            """
        try await expect(query, is: [text], sourceLocation: sourceLocation)
    }

    /// Compares the names of the steps that have got new idempotency keys. "job" stands for the job's own key.
    func revised(_ key: String, _ names: String, sourceLocation: SourceLocation = #_sourceLocation) async throws {
        let query = """
            select coalesce(string_agg(case name when '' then 'job' else name end, ' ' order by name collate "C"), '')
            from fixture.job, jsonb_object_keys(revisions) name where key = '\(key)'
            """
        try await expect(query, is: [names], sourceLocation: sourceLocation)
    }
}

import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

@Suite("Which task a session gets", .wholeProduct, .timeLimit(.minutes(30)))
struct PullChoiceTests {
    @Test("The order is priority, own lesson, lessons of the current hours, age")
    func order() async throws {
        try await PullLedger.with { pull in
            func time(_ hours: Int) async throws -> String {
                try await pull.value(
                    "select to_char(now() at time zone 'Asia/Tokyo' + interval '\(hours) hours', 'HH24:MI')")
            }
            // One of the two crosses midnight.
            let (before, after) = (try await time(-1), try await time(1))
            let me = try await pull.session("me") {
                ($0.lesson, $0.zone) = ("own", "Asia/Tokyo")
                $0.hours = [
                    .init(lesson: "now", from: before, to: after), .init(lesson: "later", from: after, to: before),
                ]
            }
            try await pull.offer("low", lesson: "own", priority: -1)
            for lesson in ["oldest", "later", "now", "own"] { try await pull.offer(lesson, lesson: lesson) }
            try await pull.offer("high", lesson: "oldest", priority: 1)
            #expect(try await pull.keys(me) == ["high", "own", "now", "oldest", "later", "low"])
        }
    }

    @Test("A closed lesson discards a new task, and keeps the tasks that wait")
    func closedLesson() async throws {
        try await PullLedger.with { pull in
            try await pull.offer("waits", lesson: "l")
            _ = try await pull.store.putLesson("l", isClosed: true)
            for key in ["waits", "new"] { try await pull.offer(key, lesson: "l") }
            let discarded: String = try await pull.value(
                "select string_agg(key, ' ' order by key) from gaia.job where state = 'discarded'")
            #expect(discarded == "new")
            #expect(try await pull.keys(pull.session("me")) == ["waits"])
        }
    }

    @Test("When a lesson has been closed, no task of it is still arriving")
    func closingLesson() async throws {
        try await PullLedger.with { pull in
            try await pull.offer("first", lesson: "l")
            let arriving = """
                select fixture.add_job('second', 'queued', subsystem, type, payload, payload_hash, attempts_max) from gaia.job;
                select gaia.admit('session', '{second}')
                """
            let tasks: Int = try await pull.store.pool.overlap(arriving) {
                try await pull.store.putLesson("l", isClosed: true)
                return try await pull.value("select count(*) from gaia.task")
            }
            #expect(tasks == 2)
        }
    }

    @Test("A task that becomes ready while it is erased does not get its text back")
    func readyDuringErasure() async throws {
        try await PullLedger.with { pull in
            try await pull.offer(Job(SessionTask(title: "Help Zoe"), key: "k", subject: "zoe"))
            try await pull.store.pool.script("select fixture.set_backlog_state('away')")
            _ = try await pull.store.beginErasure(of: "zoe", patience: testTimeout)
            try await pull.store.pool.overlap("select gaia.erase_jobs('zoe', 10)") {
                try await pull.store.pool.script("select fixture.set_backlog_state('ready')")
            }
            #expect(try await pull.value("select count(*) from gaia.task") == 0)
        }
    }

    @Test("A task is reserved for the sessions of its lesson, but only for the affinity wait and while they are ready")
    func reserved() async throws {
        try await PullLedger.with { pull in
            let (other, own) = (try await pull.session("other"), try await pull.session("own") { $0.lesson = "l" })
            func match(_ waiting: PullCaller...) async throws -> [Int64] {
                try await pull.store.match(
                    waiting.map(\.owner.worker), atMost: 9,
                    for: SessionTask.chooser(affinityWait: PullLedger.affinityWait))
            }
            try await pull.offer("old", lesson: "l")
            #expect(try await pull.keys(other) == [])
            #expect(try await match(other) == [])
            try await pull.passAffinityWait()
            #expect(try await match(other, own) == [own.owner.worker])
            #expect(try await match(other) == [other.owner.worker])
            try await pull.offer("young", lesson: "l")
            #expect(try await pull.keys(other) == ["old"])
            _ = try await pull.store.renew(own, lease: noTimeLimit, busy: .seconds(600))
            #expect(try await pull.keys(own) == [])
            #expect(try await pull.keys(other) == ["young"])
        }
    }

    @Test("A lesson without sessions does not starve behind a session's own lesson")
    func starvation() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me") { $0.lesson = "own" }
            _ = try await pull.session("other") { $0.lesson = "served" }
            for lesson in ["served", "unserved", "own"] { try await pull.offer(lesson, lesson: lesson) }
            try await pull.passAffinityWait()
            #expect(try await pull.keys(me) == ["unserved", "own", "served"])
        }
    }

    @Test("A task needs a session with all its capabilities, and is reported as stuck until there is one")
    func capabilities() async throws {
        try await PullLedger.with { pull in
            try await pull.offer("both", lesson: "l", capabilities: ["swift", "gpu"])
            try await pull.offer("one", lesson: "l", capabilities: ["swift"])
            #expect(try await pull.keys(pull.session("a") { $0.capabilities = ["swift"] }) == ["one"])
            #expect(try await pull.store.stuckTasks().map(\.reason) == ["no session has the capabilities gpu, swift"])
            #expect(try await pull.store.tasks(ofLesson: "l", atMost: 9).map(\.stage) == ["stuck", "running"])
            let able = try await pull.session("b") { $0.capabilities = ["gpu", "swift", "go"] }
            #expect(try await pull.store.stuckTasks() == [])
            #expect(try await pull.keys(able) == ["both"])
        }
    }

    @Test("Tasks overlap if a path is the same or contains the other, however it is written")
    func paths() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            for path in ["src/a", "./src//a/", "/src/a/b", "src", ".", "src/ab"] {
                try await pull.offer(path, paths: [path])
            }
            var rounds: [[String]] = []
            while case let claims = try await pull.claim(me), !claims.isEmpty {
                rounds.append(claims.map(\.identity.key))
                for claim in claims { try await pull.settle(claim, by: me) }
            }
            #expect(rounds == [["src/a", "src/ab"], ["./src//a/"], ["/src/a/b"], ["src"], ["."]])
        }
    }

    @Test("Paths overlap if they differ only in case or Unicode form")
    func folding() async throws {
        try await PullLedger.with { pull in
            let pairs = [("Src", "sRC/a"), ("caf\u{E9}", "CAFE\u{301}/a"), ("Straße", "STRASSE"), ("οδος", "ΟΔΟΣ")]
            for (number, pair) in pairs.enumerated() {
                try await pull.offer("a\(number)", paths: [pair.0])
                try await pull.offer("b\(number)", paths: [pair.1])
            }
            try await pull.offer("other", paths: ["cafe"])
            #expect(try await pull.keys(pull.session("me")) == ["a0", "a1", "a2", "a3", "other"])
            #expect(try await pull.store.sessions().first?.jobs.first?.paths == ["Src"])
        }
    }

    @Test("Later tasks do not take the paths that the most important task waits for", arguments: [0, 9])
    func reservedPaths(priority: Int) async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            try await pull.offer("running", paths: ["src/0"])
            let running = try await pull.claim(me).head()
            try await pull.offer("stuck", priority: 99, capabilities: ["gpu"], paths: ["."])
            try await pull.offer("wide", priority: priority, paths: ["src"])
            for number in 1...30 { try await pull.offer("\(number)", paths: ["src/\(number)"]) }
            #expect(try await pull.keys(me) == [])
            #expect(try await pull.value("select exists (select from gaia.task_cursor)") as Bool)
            try await pull.offer("elsewhere", paths: ["docs"])
            #expect(try await pull.keys(me) == ["elsewhere"])
            try await pull.settle(running, by: me)
            let wide = try await pull.claim(me)
            #expect(wide.map(\.identity.key) == ["wide"])
            try await pull.settle(wide.head(), by: me)
            #expect(try await pull.keys(me) == (1...30).map { "\($0)" })
        }
    }

    @Test("A second important task reserves its paths too, until it is cancelled")
    func secondReservation() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            try await pull.offer("running", paths: ["a/0", "b/0"])
            _ = try await pull.claim(me)
            for path in ["a", "b"] { try await pull.offer(path, priority: 1, paths: [path]) }
            for path in ["a/1", "b/1"] { try await pull.offer(path, paths: [path]) }
            #expect(try await pull.keys(me) == [])
            _ = try await pull.store.cancel(JobIdentity(subsystem: "session", key: "b"), reason: "no")
            #expect(try await pull.keys(me) == ["b/1"])
        }
    }

    @Test("A task reserves its paths also behind many tasks whose subject is at a limit", arguments: [1, 12])
    func reservationBehindLimit(lessons: Int) async throws {
        try await PullLedger.with { pull in
            try await pull.store.setLimit("subject.session.x", rate: nil, concurrency: 1)
            let me = try await pull.session("me")
            for number in 0...12 {
                let task = SessionTask(title: "t", lesson: "\(number % lessons)", paths: ["\(number)/a"])
                var job = try Job(task, key: "x\(number)")
                (job.subject, job.priority) = ("x", 5)
                try await pull.offer(job)
            }
            #expect(try await pull.keys(me) == ["x0"])
            try await pull.offer("wide", lesson: "0", priority: 5, paths: ["0"])
            try await pull.offer("narrow", paths: ["0/b"])
            try await pull.offer("free", paths: ["1"])
            #expect(try await pull.keys(me) == ["free"])
        }
    }

    @Test("A claim does not expire while it waits for a person, unless the task is cancelled")
    func waitingForPerson() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            for key in ["answered", "cancelled", "silent"] { try await pull.offer(key) }
            let claims = try await pull.claim(me)
            func expire(_ claims: [TimedClaim]) async throws -> [String] {
                let failure = JobFailure(.transient, code: "timeout", message: "no progress")
                var keys: [String] = []
                for claim in claims
                where try await pull.store.expire(claim, with: failure, term: pull.term).state != nil {
                    keys.append(claim.id.identity.key)
                }
                return keys
            }
            let before = try await pull.store.timedClaims(term: pull.term)
            let number = try await pull.ask("Drop the table?", claims[0], by: me)
            try await pull.ask("Drop the table?", claims[1], by: me)
            let waiting = try await pull.store.timedClaims(term: pull.term)
            #expect(try await expire(before + waiting) == ["silent"])
            _ = try await pull.store.cancel(JobIdentity(subsystem: "session", key: "cancelled"), reason: "no")
            #expect(try await expire(pull.store.timedClaims(term: pull.term)) == ["cancelled"])
            try await pull.store.answer(question: number, with: "No, never")
            #expect(try await expire(waiting) == [])
            #expect(try await expire(pull.store.timedClaims(term: pull.term)) == ["answered"])
        }
    }

    @Test("SQL and Swift refuse the same tasks")
    func invalidTasks() async throws {
        func list(_ count: Int) -> String { "\([String](repeating: "a", count: count))" }
        func text(_ part: String, _ count: Int) -> String { "\"\(String(repeating: part, count: count))\"" }
        var values = [
            "null", "true", "0", "1", "1.5", "10080", "10081", "{}", "[]", "[1]", "[null]", list(100), list(101),
        ]
        var texts = ["", #"a\nb"#, "a/../b", "..a", "*", #"a\\b"#].map { text($0, 1) }
        texts += [100, 101, 200, 201, 300, 301].map { text("é", $0) }
        texts += [20, 21].map { text("a/.//", $0) }
        values += texts + texts.map { "[\($0)]" }
        var payloads = ["{}"] + values.map { #"{"title": \#($0)}"# }
        for name in ["instructions", "lesson", "capabilities", "paths", "estimate_minutes", "path"] {
            payloads += values.map { #"{"title": "t", "\#(name)": \#($0)}"# }
        }
        try await PullLedger.with { [payloads] pull in
            for (key, payload) in payloads.enumerated() {
                let isValid = (try? SessionTask.definition.prepare(Array(payload.utf8))) != nil
                do {
                    try await pull.ledger.pool.script(
                        "select gaia.enqueue_known('session.task.v1', '\(payload)', '\(key)')")
                    #expect(isValid, "\(payload)")
                } catch let error as PostgresError {
                    #expect(!isValid && error.message.contains("is not valid"), "\(payload): \(error)")
                }
            }
        }
    }

    @Test("The leader moves due tasks into the backlog without a message, and those that are invalid are discarded")
    func staged() async throws {
        try await PullLedger.with { pull in
            try await pull.ledger.pool.script(
                """
                select gaia.enqueue_known('session.task.v1', '{"title": "t"}', key) from unnest('{valid, misspelt}'::text[]) key;
                select gaia.enqueue_known('session.other.v1', '{"title": "t"}', 'other');
                select fixture.set_payload('{"title": "t", "path": ["a"]}', '{misspelt}')
                """)
            let due = try await pull.store.normalise(pull.store.due(atMost: 9), term: pull.term)
            #expect(due.map(\.isForBacklog) == [true, true, true])
            _ = try await pull.store.stageInBacklog(due, term: pull.term)
            let refused: [String] = try await pull.value(
                "select array(select key from gaia.job where errors -> -1 ->> 'code' = 'task.invalid' order by key)")
            #expect(refused == ["misspelt", "other"])
            #expect(try await pull.keys(pull.session("me")) == ["valid"])
        }
    }

    @Test("A lane begins with its first ready task, wherever tasks are taken or cancelled")
    func laneHead() async throws {
        try await PullLedger.with { pull in
            func first() async throws -> [String] {
                try await pull.value("select array(select key from gaia.lane join gaia.backlog on turn = head)")
            }
            try await pull.offer("gpu", capabilities: ["gpu"])
            for key in ["a", "b"] { try await pull.offer(key) }
            let me = try await pull.session("me")
            #expect(try await pull.keys(me, atMost: 1) == ["a"])
            #expect(try await first() == ["gpu"])
            try await pull.ledger.pool.script(
                "select gaia.cancel('session', 'gpu'); select gaia.settle('session', '{gpu}', null, true)")
            #expect(try await first() == ["b"])
            #expect(try await pull.keys(me) == ["b"])
            #expect(try await pull.value("select head is null from gaia.lane") as Bool)
        }
    }

    @Test("A task that waits for its paths does not lend its age to newer tasks of its lesson")
    func blockedHead() async throws {
        try await PullLedger.with { pull in
            for key in ["running", "blocked"] { try await pull.offer(key, lesson: "a", paths: ["p"]) }
            try await pull.offer("older", lesson: "b")
            try await pull.offer("newer", lesson: "a")
            #expect(try await pull.keys(pull.session("me")) == ["running", "older", "newer"])
        }
    }

    /// Stores a task with options of its job.
    private func add(_ key: String, to pull: PullLedger, configure: (inout Job) throws -> Void) async throws {
        var job = try Job(SessionTask(title: key, instructions: "a\0b"), key: key)
        try configure(&job)
        let request = ClaimRequest(job: job, payload: try RawJSON(job.payload).text, attemptsMax: 3)
        _ = try await pull.store.store([request], by: pull.intake)
    }

    @Test("A task has no priority but that of its job")
    func onePriority() {
        let error = #expect(throws: InvalidParameters.self) {
            try PayloadCoding.decode(SessionTask.self, from: Array(#"{"title": "t", "priority": 1}"#.utf8))
        }
        #expect(String(describing: error).contains("--priority"))
    }

    @Test("The tasks of a group run one at a time and in order, whatever their priority")
    func group() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me")
            for (priority, key) in ["first", "second"].enumerated() {
                try await add(key, to: pull) {
                    try $0.setOrder(priority: priority, group: "g", onFailure: nil, debounce: nil, debounceMax: nil)
                }
            }
            let claims = try await pull.claim(me)
            #expect(claims.map(\.identity.key) == ["first"])
            try await pull.settle(claims.head(), by: me)
            #expect(try await pull.keys(me) == ["second"])
        }
    }

    @Test(
        "Limits apply to tasks, and a subject at its limit holds up no other",
        arguments: [
            ("subject.session.*", ["a1", "b1"]), ("subsystem.session", ["a1"]), ("type.session.task.v1", ["a1"]),
        ])
    func limits(_ name: String, _ expected: [String]) async throws {
        try await PullLedger.with { pull in
            try await pull.store.setLimit(name, rate: nil, concurrency: 1)
            let me = try await pull.session("me")
            for key in ["a1", "a2", "b1"] { try await add(key, to: pull) { $0.subject = String(key.prefix(1)) } }
            let claims = try await pull.claim(me)
            #expect(claims.map(\.identity.key) == expected)
            #expect(try await pull.keys(me) == [])
            try await pull.settle(claims.head(), by: me)
            #expect(try await pull.keys(me) == ["a2"])
        }
    }

    @Test("Sessions that claim at the same time never get the same task or overlapping paths")
    func race() async throws {
        try await PullLedger.with { pull in
            var sessions: [PullCaller] = []
            for number in 0..<8 { sessions.append(try await pull.session("s\(number)")) }
            for number in 0..<60 { try await pull.offer("\(number % 2)-\(number)", paths: ["dir-\(number % 2)"]) }
            var done: [String] = []
            while done.count < 60 {
                let claimed = try await withThrowingTaskGroup(of: [(PullCaller, ClaimID)].self) { group in
                    for session in sessions {
                        group.addTask { try await pull.claim(session, atMost: 2).map { (session, $0) } }
                    }
                    return try await group.reduce([], +)
                }
                let keys = claimed.map(\.1.identity.key)
                try #require(!keys.isEmpty && Set(keys.map(\.first)).count == keys.count, "\(keys)")
                for (session, claim) in claimed { try await pull.settle(claim, by: session) }
                done += keys
            }
            #expect(Set(done).count == 60)
        }
    }

    @Test("Nobody gets a task that is paused, cancelled or late, and no session gets more than its slots")
    func withheld() async throws {
        try await PullLedger.with { pull in
            let me = try await pull.session("me") { $0.slots = 2 }
            _ = try await pull.store.cancel(JobIdentity(subsystem: "session", key: "early"), reason: "no")
            for key in ["early", "cancelled", "late", "a", "b", "c"] { try await pull.offer(key) }
            _ = try await pull.store.cancel(JobIdentity(subsystem: "session", key: "cancelled"), reason: "no")
            try await pull.ledger.pool.script("select fixture.expire('job deadline', '{late}')")
            _ = try await pull.store.pause("session.task.v1", reason: "")
            #expect(try await pull.keys(me, atMost: 2) == [])
            _ = try await pull.store.resume("session.task.v1")
            #expect(try await pull.keys(me, atMost: 1) == ["a"])
            #expect(try await pull.keys(me, atMost: 2) == ["b"])
            #expect(try await pull.record("early").state == "cancelled")
            // The ledger has ended these, so their events are published with their results.
            let due = try await pull.store.dueResults(atMost: 9, term: pull.term)
            #expect(due.compactMap(\.job?.key).sorted() == ["cancelled", "early", "late"])
        }
    }

    @Test(
        "A claim reads few rows, although 100,000 tasks wait and most need a capability that the session lacks", .long)
    func backlog() async throws {
        try await withOneConnection { pull, pool in
            let me = try await pull.session("me")
            func rowsRead(for key: String) async throws -> Int {
                let before = try await allRowsRead(pull, pool)
                try await pull.offer(key, lesson: "l", priority: 1, paths: [key])
                _ = try await pull.store.match(
                    [me.owner.worker], atMost: 2, for: SessionTask.chooser(affinityWait: .zero))
                let claim = try #require(try await pull.claim(me, atMost: 1, request: key).first)
                _ = try await pull.claim(me, request: key)
                try await pull.store.withdraw([claim], of: PullRequest(me, id: key, jobsMax: 1))
                _ = try await pull.store.extend([(claim, 0.5, "half")], by: me)
                _ = try await pull.store.renew(me, lease: noTimeLimit)
                _ = try await pull.store.sessions()
                try await pull.sweep()
                #expect(try await pull.settle(claim, by: me) == .succeeded)
                try await pull.offer(key, lesson: "l", priority: 1, paths: [key])
                return try await allRowsRead(pull, pool) - before
            }
            // The plans are made while the tables are empty.
            _ = try await rowsRead(for: "first")
            try await pool.script(
                """
                set statement_timeout = 0;
                select count(*) from gaia.insert_jobs(array(
                    select gaia.new_job('session', n::text, 'session.task.v1', '{}', '{"max_attempts": 3}', 'queued', is_attached => true)
                    from generate_series(1, 100000) n));
                insert into gaia.ready_task (key, bucket, priority, capabilities, subject, paths, prefixes, since, turn)
                select n, lpad((n % 10)::text, 32, '0')::uuid, n % 10, case n % 10 when 0 then '{}' else array['gpu'] end,
                    '', '{}', '{}', now(), n
                from generate_series(1, 100000) n;
                """)
            let read = try await rowsRead(for: "second")
            #expect(read < 1_000)
        }
    }

    @Test("Registering, claiming and renewing read no other session more than a few times")
    func manySessions() async throws {
        try await withOneConnection { pull, pool in
            let others = 80
            func work(as name: String) async throws {
                let me = try await pull.session(name) { $0.lesson = name }
                try await pull.offer(name, lesson: name, paths: [name])
                let claim = try #require(try await pull.claim(me, atMost: 1).first)
                _ = try await pull.store.renew(me, lease: noTimeLimit)
                #expect(try await pull.settle(claim, by: me) == .succeeded)
            }
            // The plans are made while the tables are empty.
            try await work(as: "first")
            for number in 1...others { _ = try await pull.session("other-\(number)") }
            let before = try await allRowsRead(pull, pool)
            try await work(as: "last")
            #expect(try await allRowsRead(pull, pool) - before < 20 * others)
        }
    }

    /// Plans and statistics belong to a connection.
    private func withOneConnection(_ body: @escaping @Sendable (PullLedger, PostgresPool) async throws -> Void)
        async throws
    {
        try await PullLedger.with(isAlone: true) { pull in
            var single = pull.ledger.configuration
            (single.poolSize, single.replansAfter) = (1, noTimeLimit)
            try await withPool(single) { [single] pool in
                let ledger = Ledger(store: FleetStore(pool: pool), pool: pool, configuration: single)
                try await body(
                    PullLedger(ledger: ledger, intake: pull.intake, term: pull.term, token: pull.token), pool)
            }
        }
    }

    private func allRowsRead(_ pull: PullLedger, _ pool: PostgresPool) async throws -> Int {
        try await pool.script("select pg_stat_force_next_flush()")
        return try await pull.value(
            """
            select (select sum(seq_tup_read) from pg_stat_user_tables)::int8
                + (select sum(idx_tup_read) from pg_stat_user_indexes)::int8
            """)
    }
}

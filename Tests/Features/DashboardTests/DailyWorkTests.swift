import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("What operators do every day", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct DailyWorkTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]

    @Test("An operator enqueues a job from the form of its schema, and runs it again as a copy", .long)
    func enqueue() async throws {
        try await HTTPFleet.use(definitions: [NoopParameters.definition], settings: Self.patient) { web in
            func job(_ key: String) async throws -> JobRecord? {
                try await web.fleet.store.job(key, subsystem: "gaia", for: .trusted).first
            }
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/enqueue", showing: "Job type")
                try await visitor.fill("type", "gaia.noop.v1")
                try await visitor.click("Continue")
                try await visitor.sees("how many milliseconds to sleep")
                let form = [
                    "key": "by-hand", "payload.note": "\na \"b\"\nc", "others": #"{"ms": -1}"#, "subject": "acme",
                    "deadline": "9",
                ]
                for (name, text) in form { try await visitor.fill(name, text) }
                try await visitor.dismiss(after: "Enqueue", "with a unit")
                try await visitor.fill("deadline", "90m")
                try await visitor.dismiss(after: "Enqueue", "'ms' must be")
                try await visitor.fill("payload.ms", "1")
                try await visitor.dismiss(after: "Enqueue", "in its field and among the other members")
                try await visitor.fill("others", #"{"empty": "", "large": 12345678901234567890, "null": null}"#)
                try await visitor.act("Enqueue", "The job was enqueued")
                let payload = #"{"ms":1,"note":"\na \"b\"\nc","empty":"","large":12345678901234567890,"null":null}"#
                #expect(RawJSON.areSame(try await job("by-hand")?.payload ?? "", payload))

                try await visitor.sees("Run again as a copy")
                try await visitor.open(
                    visitor.value("$('[href^=\"/enqueue\"]').getAttribute('href')"), showing: "a new key")
                let key = try await visitor.value("$('[name=key]:not(#find)').value")
                try await visitor.act("Enqueue", "The job was enqueued")
                let copy = try #require(try await job(key))
                #expect(
                    RawJSON.areSame(copy.payload, payload) && copy.subject == "acme" && copy.deadline == .seconds(5_400)
                )
            }
        }
    }

    @Test("A form needs the grants that the API needs, and never shows or saves a masked payload")
    func grants() async throws {
        try await HTTPFleet.use(definitions: [Work.definition(Recorder())], settings: Self.patient) { web in
            try await web.fleet.enqueue([try Job(Work(), key: "k")])
            _ = try await web.fleet.mailbox.result(of: "k")
            try await web.fleet.store.put(
                CronSchedule(
                    name: "n", expression: CronExpression("@yearly"), type: Work.type, payload: #"{"text":"a"}"#))
            func client(_ name: String, _ grants: String...) async throws -> FormClient {
                try await FormClient(http: web.http, site: web.url).signedIn(web.addToken(name, grants))
            }
            let (viewer, narrow) = try await (client("viewer", "view"), client("narrow", "view", "operate"))
            for path in ["/enqueue", "/schedule-form", "/jobs?payload=a"] {
                #expect(try await viewer.get(path).status == 403, "\(path)")
            }
            for path in ["/enqueue?copy=test/k", "/schedule-form?name=n"] {
                #expect(try await narrow.get(path).status == 403, "\(path)")
            }
            let common = "type=test.work.v1&key=new&confirmed=yes&others=%7B%22text%22%3A%22a%22%7D"
            for form in ["verb=enqueue&\(common)", "verb=set+schedule&every=%40daily&\(common)"] {
                #expect(try await narrow.post("/action", form).status == 403, "\(form)")
            }
            let sender = try await client("sender", "view", "operate", "enqueue:test")
            #expect(try await sender.post("/action", "verb=enqueue&copy=test/k&keep=yes&\(common)").status == 403)
            for _ in 1...2 { #expect(try await sender.post("/action", "verb=enqueue&\(common)").status == 303) }
            #expect(try await web.count("job") == 2)
        }
    }

    @Test("An operator adds a schedule and edits it. It keeps its other options, and the changes of others", .long)
    func schedule() async throws {
        try await HTTPFleet.use(definitions: [NoopParameters.definition], settings: Self.patient) { web in
            let store = web.fleet.store
            try await Visitor.use(web.url) { visitor in
                func fillNew() async throws {
                    try await visitor.open("/schedule-form?type=gaia.noop.v1", showing: "Cron expression")
                    let form = [
                        "key": "backup", "every": "0 0 29 2 *", "zone": "Europe/Berlin", "overlap": "skip",
                        "payload.note": "a",
                        "subject": "acme", "max_attempts": "3", "backoff": "fixed 5s", "deadline": "1h",
                        "expires_in": "1500ms",
                        "reply_to": "answers", "correlation_id": "c",
                    ]
                    for (name, text) in form { try await visitor.fill(name, text) }
                }
                try await fillNew()
                try await visitor.act("Add", "The schedule was set")
                let before = try await web.get("/v1/schedules/backup").json.members ?? [:]
                try await fillNew()
                try await visitor.click("Add")
                try await visitor.sees("Add this schedule?", in: "dialog")
                try await visitor.dismiss(after: "Yes", "already a schedule with this name")

                try await visitor.open("/schedule-form?name=backup", showing: "Edit backup")
                try await visitor.fill("every", "0 0 1")
                try await visitor.dismiss(after: "Save", "The schedule is not valid")
                try await visitor.fill("every", "0 1 29 2 *")
                try await visitor.act("Save", "The schedule was set")
                let after = try await web.get("/v1/schedules/backup").json.members ?? [:]
                #expect(
                    Set(before.keys.filter { before[$0] != after[$0] }) == ["every", "next_at"]
                        && before.count == after.count)

                try await visitor.open("/schedule-form?name=backup", showing: "Edit backup")
                try await visitor.act("Save", "The schedule is unchanged")
                try await visitor.open("/schedule-form?name=backup", showing: "Edit backup")
                try await store.pool.script("select fixture.set_schedule_subject('bolt')")
                try await visitor.click("Save")
                try await visitor.sees("Change this schedule?", in: "dialog")
                try await visitor.dismiss(after: "Yes", "in the meantime")
                #expect(try await store.schedule(named: "backup")?.jobOptions.subject == "bolt")

                try await visitor.open("/schedules?name=backup", showing: "Latest runs")
                try await visitor.act("Remove", "The schedule was removed")
                #expect(try await store.schedule(named: "backup") == nil)
            }
        }
    }

    @Test("A search finds a text in errors and payloads, however it is escaped, but only in what the caller can read")
    func search() async throws {
        try await HTTPFleet.use(workers: 0) { web in
            try await web.fleet.store.pool.script(
                #"""
                select fixture.add_job(key, 'cancelled', subsystem, subsystem || '.work.v1', payload, errors => errors::jsonb) from (values
                    ('test', 'python', '{"name":"M\u00fcller \ud83d\ude00","order":17}', '[]'),
                    ('test', 'php', '{"url":"a\/b","text":"say \"hi\" 100%"}', '[{"code":"timeout","message":"No answer from Acme"}]'),
                    ('other', 'secret', '{"password":"hunter2"}', '[{"code":"timeout","message":"password=hunter2"}]')
                ) job (subsystem, key, payload, errors)
                """#)
            let reader = try await web.addToken("reader", "view", "read:test")
            func found(_ field: String, _ text: String, as token: String = HTTPFleet.token) async throws -> [String] {
                try await eventually("a complete search") { () -> [String]? in
                    let answer = try await web.http.send(
                        "GET", "\(web.url)/v1/jobs?\(field)=\(text.percentEncoded)", authorization: "Bearer \(token)")
                    try #require(answer.status == 200, "\(answer)")
                    return answer.json["total_is_exact"] == .bool(true)
                        ? answer.json["jobs"]?.array?.compactMap { $0["key"]?.string }.sorted() : nil
                }
            }
            for text in ["Müller", "ller 😀", #""order": 17"#] {
                #expect(try await found("payload", text) == ["python"], "\(text)")
            }
            for text in ["A/B", #"say "hi""#, "%"] { #expect(try await found("payload", text) == ["php"], "\(text)") }
            for text in ["_", "'", "a%b"] { #expect(try await found("payload", text).isEmpty, "\(text)") }
            #expect(try await found("error", "from acme", as: reader) == ["php"])
            #expect(try await found("error", "timeout", as: reader) == ["php", "secret"])
            for field in ["error", "payload"] {
                #expect(try await found(field, "hunter") == ["secret"])
                #expect(try await found(field, "hunter", as: reader).isEmpty)
                #expect(
                    try await web.get("/v1/jobs?\(field)=\(String(repeating: "a", count: 101))").isProblem(
                        400, "100 characters"))
                let body = #"{"verb": "retry", "filter": {"\#(field)": "hunter"}}"#
                let action = try await web.http.send("POST", web.url + "/v1/bulk-actions", body: body)
                #expect(action.status == 200 && !action.text.contains("hunter"), "\(action)")
                try await eventually("the ledger to forget the text") {
                    try await web.count("bulk_action where filter::text like '%hunter%'") == 0
                }
            }
        }
    }

    @Test("A few hundred jobs are counted exactly, even if the time for the page is over after the first batch")
    func counts() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let store = web.fleet.store
            func add(_ numbers: String) async throws {
                try await store.pool.script(
                    """
                    select fixture.add_job(n::text, case when n % 50 = 0 then 'cancelled' else 'succeeded' end, type => 'test.work.v1')
                    from generate_series(\(numbers)) n
                    """)
            }
            try await add("1, 200")
            for state in ["", "cancelled"] {
                let found = try await store.searchByState(JobFilter(state: state), within: .microseconds(32))
                #expect(
                    ["", "cancelled", "discarded"].map { found.counts[$0] } == [200, 4, 0].map { JobCount(jobs: $0) })
                #expect(found.countedTo == nil)
            }
            try await add("201, 5000")
            let cut = try await store.searchByState(JobFilter(), within: .microseconds(32))
            #expect(
                cut.countedTo != nil && cut.counts["cancelled"]?.isExact == false
                    && cut.counts["discarded"] == JobCount())
            let whole = try await store.searchByState(JobFilter(), within: .microseconds(32), countingFor: testTimeout)
            #expect(whole.countedTo == nil && whole.counts["cancelled"] == JobCount(jobs: 100))
        }
    }

    @Test("A worker has a page with its jobs, and each attempt keeps its release after the worker is forgotten")
    func releases() async throws {
        let end = Gate()
        let definition = Work.definition(Recorder()) { _, context in
            if context.key == "k", context.attempt == 1 { throw JobFailure(.permanent, code: "bug", message: "a bug") }
            if context.key == "long" { try await end.pass() }
            return ""
        }
        try await HTTPFleet.use(definitions: [definition], settings: Self.patient) { web in
            let store = web.fleet.store
            let admin = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            try await store.pool.script("select fixture.report_release('r41')")
            try await web.fleet.enqueue([try Job(Work(), key: "k"), try Job(Work(), key: "long")])
            _ = try await web.fleet.mailbox.result(of: "k")
            let worker = try await eventually("the long job") { try await web.fleet.job("long")?.workerID }
            let page = try await admin.get("/worker?id=\(worker)").text.split(separator: "aria-label='Latest jobs'")
            #expect(page[0].contains("test/long") && !page[0].contains("test/k") && page[1].contains("test/k"))
            #expect(try await admin.get("/worker?id=999999").status == 404)
            end.open()

            try await store.pool.script(
                """
                select fixture.report_release('r42');
                select gaia.enqueue_known('test.work.v1', '{"text": "a"}', 'stored')
                """)
            _ = try await web.fleet.mailbox.result(of: "stored")
            try await store.pool.script("select fixture.report_release(null)")
            #expect(try await web.get("/v1/jobs/test/k").json["errors"]?[0]?["release"]?.string == "r41")
            #expect(try await web.get("/v1/jobs/test/stored").json["release"]?.string == "r42")
            #expect(try await admin.get("/job?id=test/k").text.contains("(release r41): permanent bug"))
        }
    }

    @Test("A wide graph fits its frame and keeps its zoom, and a fan-out names its slowest and its failed jobs", .long)
    func graph() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let chain = (1...9).map {
                #"{"type": "test.work.v1", "key": "\#($0)", "payload": {}, "run": "r", "after": ["test/\#($0 - 1)"]}"#
            }
            #expect(try await web.post(#"{"jobs": [\#(chain.joined(separator: ","))]}"#).status < 300)
            try await web.fleet.store.pool.script(
                """
                select fixture.add_job('page-' || n, case when n = 7 then 'discarded' else 'succeeded' end, type => 'test.page.v1',
                    run => 'r', started_at => now() - interval '1 hour', claimed_at => now() - interval '1 hour',
                    finished_at => now() - interval '1 hour' + case n when 23 then 95 else 2 end * interval '1 s')
                from generate_series(1, 40) n
                """)
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/run?name=r", showing: "40 jobs")
                for text in ["✕page-7", "slowest, 95 s:page-23"] { try await visitor.sees(text, in: ".box.folded") }
                let fits = "$('.graph').scrollWidth <= $('.graph').clientWidth"
                try await visitor.wait(fits)
                try await visitor.click("100 %")
                try await visitor.wait("Math.round($('.box').getBoundingClientRect().width) === 160")
                try await web.fleet.store.pool.script(
                    "select fixture.age('job finished', '-1 s', '{page-23}')")
                try await visitor.sees("96 s", in: ".box.folded")
                try await visitor.wait("!(\(fits))")
                try await visitor.click("Fit")
                try await visitor.wait(fits)
            }
        }
    }
}

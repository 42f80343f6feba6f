import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import Foundation
import PostgresClient
import TestSupport
import Testing
import WebTestKit

@testable import FleetChaos
@testable import UsabilityFeature

@Suite("The teachers' pages", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct TeacherTests {
    private static let hostile = "'\"><script>alert(1)</script><img src=x>\u{202E}שלום"

    /// Takes from Chromium what Safari 15.0 does not have.
    private static let oldSafari = """
        for (const [owner, names] of [
          [Map, "groupBy"], [Object, "groupBy hasOwn"], [AbortSignal, "any timeout"], [Promise, "withResolvers"],
          [Array.prototype, "at findLast toSorted toReversed"], [window, "reportError structuredClone"],
          [HTMLFormElement.prototype, "requestSubmit"], [SubmitEvent.prototype, "submitter"],
          [HTMLDialogElement.prototype, "showModal close open"],
        ]) for (const name of names.split(" ")) delete owner[name];
        window.FormData = class extends FormData { constructor(form) { super(form); } };
        """

    /// The teacher kim has the class 7b, and lee has 8a.
    private struct School {
        let web: HTTPFleet
        var store: UsabilityStore { UsabilityStore(pool: web.fleet.store.pool) }

        static func use(_ body: (School) async throws -> Void) async throws {
            try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
                let school = School(web: web)
                try await school.store.setClass("7b", title: hostile, teacher: "kim", escalateAfterSeconds: 3_600)
                try await school.store.setClass("8a", teacher: "lee", escalateAfterSeconds: 3_600)
                try await body(school)
            }
        }

        func client(_ name: String, _ grants: String...) async throws -> FormClient {
            try await FormClient(http: web.http, site: web.url).signedIn(web.addToken(name, grants))
        }

        func record(_ kind: LearnerEvent.Kind, _ learner: String, in classID: String = "7b", item: String = "2")
            async throws
        {
            var event = LearnerEvent(
                kind, id: UUID().uuidString, at: Date(), classID: classID, learner: learner, lesson: hostile, item: item
            )
            (event.name, event.answer) = (learner + hostile, hostile)
            event.title = "Sum \(item)" + hostile
            #expect(try await store.record(RecordParameters(app: "test", events: [event])).stored == 1)
        }
    }

    @Test("A teacher reaches only their own classes, a viewer none, and an operator all")
    func access() async throws {
        try await School.use { school in
            let store = school.web.fleet.store
            try await school.record(.help, "mina")
            try await store.pool.script(
                "insert into gaia.operator_action (actor, verb, target, outcome) values ('ada', 'pause', 'gaia', 'a secret')"
            )
            let (kim, lee) = try await (school.client("kim", "class:7b"), school.client("lee", "class:8a"))
            let (viewer, ada) = try await (school.client("bo", "view"), school.client("ada", "*"))

            let fleet = [
                "/jobs", "/job", "/job.json", "/failures", "/failure", "/messages", "/workers", "/types",
                "/schedules", "/limits", "/activity", "/services", "/lessons", "/action",
            ]
            for path in fleet {
                #expect(try await kim.get(path).status == 403, "\(path)")
            }
            for path in ["/action", "/class"] { #expect(try await kim.post(path, "verb=pause").status == 403) }
            #expect(try await kim.get("/").header("Location") == "/class?id=7b")
            let paths = ["", "&view=history", "&view=earlier"].map { "/class?id=7b" + $0 }
            for path in paths + ["/learner?class=7b&id=mina"] {
                for (client, status) in [(kim, 200), (ada, 200), (lee, 403), (viewer, 403)] {
                    let page = try await client.get(path + "&done=1")
                    #expect(
                        page.status == status && (client.cookie == ada.cookie || !page.text.contains("a secret")),
                        "\(path)")
                }
            }
            #expect(try await lee.get("/learner?class=8a&id=mina").status == 404)
            #expect(try await lee.get("/class?id=7b").text.contains("You have no access"))
            #expect(try await !lee.get("/classes").text.contains("id=7b"))
            #expect(try await viewer.get("/classes").status == 403)
            try await store.pool.script(
                #"select gaia.enqueue_known('usability.rate.v1', '{"learner": "mina"}', 'k', '1 hour')"#)
            for path in ["/job?id=usability/k", "/job.json?id=usability/k"] {
                #expect(
                    try await [ada.get(path), viewer.get(path)].map {
                        $0.text.contains("\"mina") || $0.text.contains(";mina")
                    } == [true, false])
            }

            #expect(try await lee.post("/answer", "alert=1&answer=helped").status == 404)
            #expect(try await viewer.post("/answer", "alert=1&answer=helped").status == 403)
            #expect(try await kim.post("/answer", "alert=1&answer=open").status == 422)
            for (client, answer, outcome) in [
                (ada, "acknowledged", "acknowledged"), (kim, "helped", "helped"), (kim, "false_alarm", "stale"),
            ] {
                let response = try await client.post("/answer", "alert=1&answer=\(answer)")
                #expect(response.header("Location") == "/class?id=7b&answered=\(outcome)&alert=1")
            }
            #expect(try await store.actions(atMost: 10).count == 1)

            try await store.removeToken("kim")
            let namesake = try await school.client("kim", "class:8a")
            #expect(try await namesake.get("/class?id=7b").status == 403)
        }
    }

    @Test("A learner writes only as herself and in her class, and an app that sends events reads nothing")
    func learners() async throws {
        try await School.use { school in
            let web = school.web
            try await web.fleet.store.remember(subsystems: ["usability"])
            func send(_ token: String, _ type: String, _ payload: String) async throws -> HTTPAnswer {
                let job =
                    #"{"type": "usability.\#(type).v1", "key": "\#(UUID())", "delay_ms": 600000, "payload": \#(payload)}"#
                return try await web.http.send(
                    "POST", web.url + "/v1/jobs", body: job, authorization: "Bearer \(token)")
            }
            func batch(_ members: (learner: String, classID: String)...) throws -> String {
                let events = members.map {
                    LearnerEvent(.help, id: "1", at: Date(), classID: $0.classID, learner: $0.learner, lesson: "a")
                }
                return try PayloadCoding.encode(RecordParameters(app: "test", events: events))
            }
            let mina = HTTPFleet.jwt("mina", "enqueue:usability", "learner:7b")
            let app = try await school.web.addToken("app", "enqueue:usability")
            let both = try batch(("mina", "7b"), ("rosa", "7b"))
            let rating = #"{"app": "a", "class": "7b", "learner": "rosa", "lesson": "a", "rating": 1}"#
            #expect(try await send(mina, "record", batch(("mina", "7b"))).status < 300)
            #expect(try await send(mina, "record", both).isProblem(403, "only for that user"))
            let invalid = #"{"app": "a", "events": [{"learner": "rosa"}]}"#
            #expect(try await send(mina, "record", invalid).isProblem(403, "only for that user"))
            #expect(try await send(mina, "rate", rating).isProblem(403, "only for that user"))
            #expect(try await send(mina, "record", batch(("mina", "8a"))).isProblem(403, "learner:8a"))
            #expect(try await send(app, "record", both).status < 300)
            for token in [mina, app, HTTPFleet.token] {
                #expect(try await send(token, "review", #"{"at": "2026-01-31T08:00:00Z"}"#).status >= 400)
            }
            for path in ["/v1/jobs/usability/a", "/v1/events?topic=broadcast"] {
                #expect(try await web.http.send("GET", web.url + path, authorization: "Bearer \(app)").status == 403)
            }
            #expect(try await FormClient(http: web.http, site: web.url).post("/sign-in", "token=\(app)").status == 403)

            let namesakes = ["mina", "rosa"].map { learner in
                var event = LearnerEvent(.help, id: "1", at: Date(), classID: "7b", learner: learner, lesson: "a")
                event.name = "Rosa"
                return event
            }
            _ = try await school.store.record(RecordParameters(app: "test", events: namesakes))
            let kim = try await school.client("kim", "class:7b")
            #expect(try await kim.get("/class?id=7b").text.contains("Rosa (mina)"))
        }
    }

    @Test("Without the feature dashboard, the pages of the other features still work", .long)
    func withoutDashboard() async throws {
        let settings = ["GAIA_FEATURES_OFF": "dashboard", "GAIA_PAGES_TIMEOUT_MS": "120000"]
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            let school = School(web: web)
            try await school.store.setClass("7b", teacher: "kim")
            let (kim, viewer) = try await (school.client("kim", "class:7b"), school.client("bo", "view"))
            #expect(try await kim.get("/").header("Location") == "/class?id=7b")
            #expect(try await kim.get("/class?id=7b").status == 200)
            for path in ["/pages.css", "/classroom.css"] {
                let sheet = try await kim.get(path)
                #expect(
                    sheet.status == 200 && !sheet.text.contains(/light-dark|color-mix|width [<>]|@container|&/),
                    "Safari 15")
            }
            #expect(try await viewer.get("/").header("Location") == "/lessons")
            let page = try await viewer.get("/services")
            #expect(page.status == 200 && !page.text.contains("href='/jobs'"))
        }
    }

    @Test(
        "A class shows queued alerts, those in the teacher's other classes, its hard questions, and requests for help first",
        .long
    )
    func counts() async throws {
        try await School.use { school in
            try await school.store.setClass("9c", teacher: "kim", alertsMax: 1)
            try await school.record(.help, "ben", in: "9c")
            for _ in 1...9 { try await school.record(.error, "mina", item: "10") }
            try await school.record(.correct, "rosa", item: "9")
            try await school.record(.help, "zoe", in: "orphans")
            let kim = try await school.client("kim", "class:7b", "class:9c")
            #expect(try await kim.get("/").header("Location") == "/classes")
            let page = try await kim.get("/class?id=7b").text
            #expect(
                page.contains("1 more waiting") && page.contains("1 waiting in <bdi>9c") && !page.contains("<article"))
            #expect(page.contains("<li data-level='1'><b><bdi>Sum 10") && page.ranges(of: "data-level").count == 1)
            let list = try await school.client("ada", "*").get("/classes").text
            let first = list.split(separator: "<tr>")[2]
            #expect(first.contains("no teacher<") && first.contains("1 waiting too long"))

            try await school.web.fleet.store.pool.script(
                "update usability.alert set state = 'escalated' where class = '7b'")
            for _ in 1...9 { try await school.record(.error, "tom") }
            try await school.web.fleet.store.pool.script(
                "update usability.alert set score = 1; select usability.take_snapshots()")
            try await school.record(.help, "tom")
            let later = try await kim.get("/class?id=7b").text
            #expect(later.matches(of: /data-learner='(\w+)/).map { String($0.1) } == ["tom", "mina"])
            #expect(later.matches(of: /id='learner-(\w+)/).map { String($0.1) } == ["mina", "rosa", "tom"])
            let views = ["7b", "8a", "7b&view=history", "7b&view=earlier"].map { "/class?id=" + $0 }
            for path in views + ["/sign-in", "/classes", "/learner?class=7b&id=tom"] {
                let text = try await kim.get(path).text.replacing(/<[^>]*>/, with: " ").lowercased()
                #expect(!text.contains(/token|grant|escalat|snapshot|event|item|queue|%/), "\(text)")
            }
            try await school.web.fleet.store.pool.script("select usability.take_snapshots()")
            #expect(try await kim.get("/class?id=7b&view=earlier").text.contains("asked for help"))
        }
    }

    @Test("In a hard class, few tiles have a colour, each with its reason, and the rest is said once", .long)
    func hardClass() async throws {
        try await School.use { school in
            for number in 0..<24 {
                for item in 1...(number == 7 ? 9 : 6) {
                    try await school.record(.hint, "l\(number)", item: "\(item)")
                }
            }
            try await school.web.fleet.store.pool.script("select usability.take_snapshots()")
            let kim = try await school.client("kim", "class:7b")
            for view in ["", "&view=earlier"] {
                let page = try await kim.get("/class?id=7b" + view).text
                let tiles = page.components(separatedBy: "<a id='learner-").dropFirst()
                let coloured = tiles.filter { $0.contains("<b class='state'>") }
                #expect(tiles.count == 24 && (3...6).contains(coloured.count))
                #expect(coloured.allSatisfy { $0.contains("<span>missed the first try on") })
                #expect(coloured.contains { $0.hasPrefix("l7'") })
                #expect(page.ranges(of: "Most of the class has trouble: 24 of 24").count == 1)
            }
        }
    }

    @Test("In Chromium, each alert appears once, also over a cut connection and while the teacher writes a note", .long)
    func live() async throws {
        try await School.use { school in
            let link = try await FaultyLink.start(to: Int(school.web.port))
            let token = try await school.web.addToken("kim", "class:7b")
            try await Visitor.use("http://127.0.0.1:\(link.port)", token: token, home: "No alerts right now") {
                visitor in
                _ = try await visitor.tab.session.send(
                    "Page.addScriptToEvaluateOnNewDocument", ["source": Self.oldSafari])
                try await visitor.open("/class?id=7b", showing: "No alerts right now")
                try await visitor.sees("Up to date", in: "#connection")
                try await feed(visitor, school, link)
                try await otherPages(visitor, school)
            }
            try await link.close()
        }
    }

    @Test("Events begin although their script did not load at first", .long)
    func lostScript() async throws {
        try await School.use { school in
            let token = try await school.web.addToken("kim", "class:7b")
            try await Visitor.use(school.web.url, token: token, home: "No alerts right now") { visitor in
                let session = visitor.tab.session
                _ = try await session.send("Network.enable")
                _ = try await session.send("Network.setBlockedURLs", ["urls": ["*/gaia-live.js*"] as [String]])
                try await visitor.open("/class?id=7b", showing: "No alerts right now")
                try await visitor.wait("performance.getEntries().some((entry) => entry.name.includes('/gaia-live'))")
                try await visitor.sees("Connecting", in: "#connection")
                _ = try await session.send("Network.setBlockedURLs", ["urls": [String]()])
                try await visitor.sees("Up to date", in: "#connection")
            }
        }
    }

    private func feed(_ visitor: Visitor, _ school: School, _ link: FaultyLink) async throws {
        func shows(_ learners: String) async throws {
            try await visitor.wait("[...$('#feed').children].map((card) => card.dataset.learner) == '\(learners)'")
        }
        try await eventually("the subscription") {
            try await school.web.get("/connections").text.contains("class.7b.#")
        }
        // Without the periodic refresh, only events can bring the cards. And an outcome stays until the test has read it.
        try await visitor.value(
            """
            window.setTimeout = ((real) => (action, ms) => [5000, 6000].includes(ms) ? 0 : real(action, ms))(setTimeout), window.cards = new Set(),
            new MutationObserver(() => [...$('#feed').children].forEach((card) => cards.add(card))).observe($('#feed'), {childList: true})
            """)
        try await school.record(.help, "mina")
        try await visitor.sees(": asked for help", in: "#announcement")
        try await visitor.click("I am on it")
        try await visitor.sees("kim is on it")
        try await visitor.value("$('details').open = true, $('[name=note]').focus()")
        try await visitor.press("j")
        try await school.record(.help, "rosa")
        try await shows("mina,rosa")
        #expect(try await visitor.value("[document.activeElement.value, $('details').open]") == "j,true")
        try await visitor.fill("note", "pizza" + Self.hostile)
        try await visitor.click("Helped")
        try await shows("rosa")

        link.set(FaultyLink.Impairment(muted: Set(FaultyLink.Direction.allCases)))
        _ = link.reset()
        try await school.record(.help, "mina")
        try await school.record(.help, "zoe")
        try await eventually("the events to be published") { try await school.web.count("outbox") == 0 }
        link.set(FaultyLink.Impairment())
        _ = link.reset()
        try await shows("rosa,zoe,mina")
        #expect(try await visitor.value("[cards.size, $('#learners').lastChild.id]") == "4,learner-zoe")

        try await visitor.fill("note", "a late note")
        try await school.record(.correct, "rosa", item: Self.hostile)
        try await school.record(.correct, "rosa")
        try await visitor.wait("$('[data-learner=rosa][data-closed]')")
        try await visitor.click("I am on it")
        try await visitor.sees("Nothing was saved", in: "#outcome")
        try await visitor.click("Helped")
        try await shows("zoe,mina")
        try await visitor.click("No help needed")
        try await shows("mina")
        try await visitor.sees("false alarm", in: "#outcome")
        try await visitor.click("Undo")
        try await shows("zoe,mina")
        try await visitor.fill("note", String(repeating: "x", count: 501))
        try await visitor.dismiss(after: "Helped", "Shorten it")
        try await visitor.wait("!$('dialog[open]')")
    }

    private func otherPages(_ visitor: Visitor, _ school: School) async throws {
        let rating = RateParameters(
            app: "test", classID: "7b", learner: "zoe", lesson: Self.hostile, rating: 4, comment: Self.hostile)
        _ = try await school.store.rate(rating, id: "rating")
        try await school.web.fleet.store.pool.script("select usability.take_snapshots()")
        try await visitor.open("/class?id=7b&view=history", showing: "a late note")
        try await visitor.sees("4.0 of 5")
        try await visitor.open("/class?id=7b&view=earlier", showing: "needs help")
        try await visitor.open("/learner?class=7b&id=mina", showing: "pizza")
        try await visitor.open("/class?id=7b", showing: "<script>")
        try await visitor.open("/#token=\(HTTPFleet.token)", showing: "Overview")
        let lee = try await school.web.addToken("lee", "class:8a")
        try await visitor.open("/#token=\(lee)", showing: "8a")
    }
}

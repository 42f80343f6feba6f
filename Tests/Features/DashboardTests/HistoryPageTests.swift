import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import LabTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("The history in the dashboard", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct HistoryPageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]
    private static let type = Work.type.name

    private static let definition = Work.definition(Recorder()) { work, _ in
        if work.text == "fine" { return work.text }
        throw JobFailure(.permanent, code: work.text, message: "the <key> has expired")
    }

    private func run(_ fleet: TestFleet, _ counts: [String: Int]) async throws {
        let jobs = try counts.flatMap { text, count in try (1...count).map { try Job(Work(text), key: "\(text)-\($0)") }
        }
        try await fleet.enqueue(jobs)
        for job in jobs { _ = try await fleet.mailbox.result(of: job.key) }
    }

    private func successes(_ count: Int, taking run: Duration) -> HistoryCounts {
        var counts = HistoryCounts(OutcomeCounts(succeeded: count))
        counts.run.add(run, times: count)
        counts.wait.add(.milliseconds(40), times: count)
        return counts
    }

    /// An expression for the values of a section's figures.
    private func figures(_ section: String) -> String {
        "[...document.querySelectorAll('[aria-label=\"\(section)\"] dd')].map((dd) => dd.firstChild.data).join(' ')"
    }

    private func follow(_ visitor: Visitor, _ link: String) async throws {
        try await visitor.wait("$('\(link)')")
        try await visitor.value("window.isLeft = true, $('\(link)').click()")
    }

    @Test(
        "What broke in the last hour? The overview says it without a click, also if it happened before the visit", .long
    )
    func whatBroke() async throws {
        try await HTTPFleet.use(definitions: [Self.definition], settings: Self.patient) { web in
            try await web.fleet.store.addHistory([
                ("test.earlier.v1", .seconds(30 * 60), HistoryCounts(OutcomeCounts(succeeded: 100, discarded: 2))),
                ("test.old.v1", .seconds(80 * 60), HistoryCounts(OutcomeCounts(discarded: 50))),
            ])
            try await run(web.fleet, ["expired": 7, "blocked": 3, "fine": 4])
            try await Visitor.use(web.url) { visitor in
                try await visitor.wait("\(figures("Last hour")) === '104 12 0 0'")
                try await visitor.sees("50 the hour before", in: "[aria-label='Last hour']")
                let bars = "$('.chart path.bad').getAttribute('d').split('M').length - 1"
                #expect(try await visitor.value("\(bars) >= 2") == "true")
                func links(_ section: String) -> String {
                    "[...document.querySelectorAll('[aria-label^=\(section)] td:first-child > a')].map((a) => a.textContent).join()"
                }
                try await visitor.wait("\(links("Types")) === '\(Self.type),test.earlier.v1'")
                try await visitor.wait("\(links("Causes")) === 'expired,blocked'")
                try await visitor.open("/", showing: "The latest of them: the <key> has expired")
                try await follow(visitor, "[aria-label^=Causes] td a")
                try await visitor.sees("expired-1")
            }
        }
    }

    @Test("The overview names the causes of a hidden type, but not their messages")
    func hidden() async throws {
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "test"]) { $1 }
        try await HTTPFleet.use(definitions: [Self.definition], settings: settings) { web in
            try await run(web.fleet, ["refused": 1])
            let viewer = try await FormClient(http: web.http, site: web.url).signedIn(web.addToken("bo", "view"))
            let page = try await eventually("the cause") { () -> String? in
                let text = try await viewer.get("/").text
                return text.contains(">refused<") ? text : nil
            }
            #expect(!page.contains("&lt;key&gt;"))
        }
    }

    @Test("Is this type slower than yesterday? Two clicks lead to the answer, and to the release that did it", .long)
    func slower() async throws {
        try await HTTPFleet.use(definitions: [Self.definition], settings: Self.patient) { web in
            let store = web.fleet.store
            try await store.addHistory([
                (Self.type, .seconds(26 * 3_600), successes(80, taking: .milliseconds(200))),
                (Self.type, .seconds(2 * 3_600), successes(100, taking: .milliseconds(300))),
                ("test.steady.v1", .seconds(30 * 3_600), successes(10, taking: .seconds(2))),
                ("test.steady.v1", .seconds(2 * 3_600), successes(10, taking: .milliseconds(2_050))),
            ])
            try await store.pool.script(
                "select fixture.add_past_release('<b>2.4', '3 hours')")
            try await Visitor.use(web.url) { visitor in
                try await follow(visitor, "nav a[href=\"/types\"]")
                try await visitor.sees("300 ms50 % slower", in: "[aria-label=Types]")
                try await follow(visitor, "a[href=\"/type?name=\(Self.type)\"]")
                try await visitor.sees("The last 24 hours: 50 % slower", in: "#verdict")
                try await visitor.sees("300 ms on average, and for 200 ms the day before", in: "#verdict")
                try await visitor.sees("Since release <b>2.4", in: "#verdict")
                try await visitor.sees("Release <b>2.4", in: ".mark")
                #expect(try await visitor.value(figures("Outcomes")) == "100 0 0 0 0")
                #expect(try await visitor.value(figures("Wait")).hasPrefix("40 ms"))
                #expect(
                    try await visitor.value("document.querySelectorAll('.chart [role=img][aria-label]').length") == "6")

                try await visitor.open("/type?name=test.steady.v1", showing: "about the same")
                try await visitor.open(
                    "/type?name=\(Self.type)&period=hour", showing: "No comparison with the hour before")
                try await visitor.open("/type?name=test&period=week", showing: "test.steady.v1")
                #expect(try await visitor.value(figures("Outcomes")) == "200 0 0 0 0")
                let failures = try await visitor.value("$('main [href^=\"/failures\"]').getAttribute('href')")
                try await visitor.open(failures, showing: "Discarded jobs by cause")
            }
        }
    }

    @Test(
        "A slowdown shows minutes after a release in every period, and until then the page says that it cannot tell",
        .long)
    func justReleased() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let store = web.fleet.store
            try await store.addHistory([(Self.type, .seconds(20 * 60), successes(50, taking: .milliseconds(100)))])
            try await store.pool.script(
                "select fixture.add_past_release('r2', '3 minutes')")
            let viewer = try await FormClient(http: web.http, site: web.url).signedIn(web.addToken("bo", "view"))
            #expect(try await viewer.get("/type?name=\(Self.type)").text.contains("r2</bdi>: no comparison yet"))
            try await store.addHistory([(Self.type, .zero, successes(10, taking: .milliseconds(400)))])
            for period in HistoryPeriod.allCases {
                try await eventually("the verdict under \(period.rawValue)") {
                    try await viewer.get("/type?name=\(Self.type)&period=\(period.rawValue)").text
                        .contains("Since release <bdi>r2</bdi>: 4.0 times as long")
                }
            }
        }
    }

    @Test("Every period fits the page when the history is full, and wrong names are refused", .long)
    func full() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            try await web.fleet.store.fillHistory(types: [Self.type, "test.other.v1"])
            try await Visitor.use(web.url) { visitor in
                for period in HistoryPeriod.allCases {
                    try await visitor.open(
                        "/type?name=\(Self.type)&period=\(period.rawValue)", showing: "about the same")
                    try await visitor.open("/type?period=\(period.rawValue)", showing: "test.other.v1")
                }
                try await visitor.open("/", showing: "test.other.v1")
            }
            let viewer = try await FormClient(http: web.http, site: web.url).signedIn(web.addToken("bo", "view"))
            for (query, status) in ["period=year": 422, "name=*": 404, "name=nobody": 404, "name=test.idle.v1": 200] {
                #expect(try await viewer.get("/type?\(query)").status == status, "\(query)")
            }
        }
    }
}

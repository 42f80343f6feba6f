import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("The dashboard: bulk actions", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct BulkActionPageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]

    private func schedule(_ name: String, _ count: Int, for subject: String, _ store: FleetStore) async throws {
        try await store.pool.script(
            """
            select gaia.enqueue_known('\(Work.type.name)', '{"text": "a"}', '\(name)-' || n, '1 day', '{"subject": "\(subject)"}')
            from generate_series(1, \(count)) n
            """)
    }

    @Test("An operator retries and cancels the jobs of one customer in Chromium", .long)
    func customer() async throws {
        let isFixed = ObservedValue(false)
        let definition = Work.definition(Recorder()) { work, _ in
            guard isFixed.value else { throw JobFailure(.permanent, code: "broken", message: "broken") }
            return work.text
        }
        try await HTTPFleet.use(definitions: [definition], settings: Self.patient) { web in
            let (fleet, store) = (web.fleet, web.fleet.store)
            let jobs = try (1...43).map { try Job(Work(), key: "k\($0)", subject: $0 == 43 ? "other" : "acme") }
            try await fleet.enqueue(jobs)
            for job in jobs { _ = try await fleet.mailbox.result(of: job.key) }
            try await schedule("later", 3, for: "acme", store)
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/jobs?subject=acme", showing: "later-1")
                try await visitor.sees("discarded 42", in: "#states")
                try await visitor.sees("broken", in: "tbody tr:last-child [data-title=Error]")
                try await visitor.sees("s", in: "tbody tr:last-child [data-title=Duration]")
                try await visitor.sees("in 23 h", in: "tbody [data-title=Due]")
                try await visitor.click("Retry…")
                try await visitor.sees("Retry 42 jobs?", in: ".prompt")
                try await visitor.sees("Left alone: 3 scheduled", in: ".prompt")
                try await visitor.act("Yes, ", asks: false, "Started to retry 42 jobs")
                try await visitor.sees("1 of 42 jobs retried. 1 failed again. It stopped because")
                isFixed.update { $0 = true }
                try await visitor.act("Continue past failures", "continues")
                try await visitor.sees("done", in: "h1")
                try await visitor.sees("42 of 42 jobs retried")

                try await visitor.open("/jobs?subject=acme", showing: "Bulk actions")
                try await visitor.click("Cancel unfinished")
                try await visitor.sees("Cancel 3 jobs?", in: ".prompt")
                try await schedule("late", 1, for: "acme", store)
                try await visitor.act("Yes, ", asks: false, "Started to cancel 3 jobs")
                try await visitor.sees("3 of 3 jobs cancelled")
                try await visitor.open("/activity", showing: "Started to retry 42 jobs")

                try await schedule("soon", 4, for: "bolt", store)
                try await visitor.open("/jobs?subject=bolt", showing: "soon-1")
                try await visitor.value(
                    "$('[form=bulk][value$=soon-1]').click(), $('[form=bulk][value$=soon-2]').click()")
                try await visitor.sees("2 selected", in: "#bulk")
                #expect(try await visitor.value("$('[form=bulk]').autocomplete") == "off", "rows move with a reload")
                try await visitor.act("Run now…", "Started to run 2 jobs")
                try await visitor.sees("2 of 2 jobs made due")
                try await visitor.open("/jobs?key=soon-3", showing: "soon-3")
                try await visitor.value("$('tbody button').click()")
                try await visitor.act("Yes, ", asks: false, "made due")
                #expect(try await visitor.value("location.search") == "?key=soon-3")
                for key in ["soon-1", "soon-2", "soon-3"] {
                    try await eventually(key) { try await fleet.job(key)?.state == "succeeded" }
                }
            }
            for (key, state) in [
                "later-1": "cancelled", "late-1": "scheduled", "k43": "discarded", "soon-4": "scheduled",
            ] {
                #expect(try await fleet.job(key)?.state == state)
            }
        }
    }

    @Test("Over HTTP, a cancel needs the grant for each type, refuses a misspelt filter, and starts once")
    func http() async throws {
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "test"]) { $1 }
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            try await schedule("k", 2, for: "acme", web.fleet.store)
            func send(_ method: String, _ path: String, _ body: String?, _ token: String = HTTPFleet.token) async throws
                -> HTTPAnswer
            {
                try await web.http.send(
                    method, "\(web.url)/v1/bulk-actions\(path)", body: body, authorization: "Bearer \(token)")
            }
            #expect(try await send("POST", "", #"{"verb": "cancel", "filter": {"subjekt": "acme"}}"#).status == 422)
            #expect(try await send("POST", "", #"{"verb": "cancel", "filter": {"subject": true}}"#).status == 422)
            let counted = try await send(
                "POST", "", #"{"verb": "cancel", "filter": {"subject": "acme", "exact": true}}"#)
            let id = try #require(counted.json["id"]?.string, "\(counted)")
            try await eventually("the count") { try await web.fleet.store.bulkAction(id)?.state == .ready }

            let weak = try await web.addToken("bo", "view", "operate")
            #expect(try await !send("GET", "/\(id)", nil, weak).text.contains("acme"))
            #expect(try await send("POST", "/\(id)/start", "{}", weak).isProblem(403, "cancel:test"))
            for status in [200, 409] { #expect(try await send("POST", "/\(id)/start", "{}").status == status) }
            try await eventually("its end") { try await web.fleet.store.bulkAction(id)?.state == .done }
            #expect(try await web.fleet.job("k-2")?.state == "cancelled")

            // Pages hide a hidden subject also from those who can read it.
            let admin = try await FormClient(http: web.http, site: web.url).signedIn(HTTPFleet.token)
            #expect(try await !admin.get("/bulk?id=\(id)").text.contains("acme"))
            #expect(try await admin.get("/jobs?subject=acme").text.contains("No jobs found"))
            #expect(try await admin.post("/bulk-count", "again=\(id)").status == 404)

            let blind = try await web.addToken("cy", "operate")
            let second = try await send("POST", "", #"{"verb": "cancel", "filter": {"key": "k-*"}}"#, blind)
            let other = try #require(second.json["id"]?.string, "\(second)")
            try await eventually("the count") { try await web.fleet.store.bulkAction(other)?.state == .ready }
            #expect(try await web.fleet.store.bulkAction(other)?.leftAlone == ["cancelled": 2])
        }
    }
}

import FeatureTestKit
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("The dashboard: search", .wholeProduct, .long, .serialized, .timeLimit(.minutes(30)))
struct SearchPageTests {
    @Test("An operator finds the jobs of a customer in Chromium: the newest first, with their total")
    func customer() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
            try await web.fleet.store.pool.script(
                """
                select fixture.add_job('order-' || n || '.', case when n % 10 = 0 then 'cancelled' else 'succeeded' end,
                    type => 'test.work.v1', created_at => now() - (n - 0.5) * interval '1 hour',
                    subject => case when n <= 60 then 'acme' when n <= 70 then 'acme-eu' else 'bolt' end)
                from generate_series(1, 90) n order by md5(n::text)
                """)
            try await Visitor.use(web.url) { visitor in
                // A search stops counting when its short time is over, and the page does not refresh.
                try await eventually("the total of 90 jobs") {
                    try await visitor.open("/jobs", showing: "Jobs")
                    return try await visitor.value("$('#total').textContent") == "90 jobs"
                }
                try await visitor.fill("subject", "acm*")
                try await visitor.click("Search")
                try await visitor.sees("70 jobs", in: "#total")
                try await visitor.sees("order-1.", in: "tbody tr:first-child")
                try await visitor.sees("order-50.", in: "tbody tr:last-child")
                try await visitor.value("$('[rel=next]').click()")
                try await visitor.sees("order-51.", in: "tbody tr:first-child")
                try await visitor.sees("order-70.", in: "tbody tr:last-child")
                try await visitor.sees("70 jobs", in: "#total")

                // The link of a job leads to its own customer only.
                try await visitor.open("/job?id=test/order-1.", showing: "acme")
                try await visitor.value("$('a[href*=subject]').click()")
                try await visitor.sees("60 jobs", in: "#total")

                try await visitor.open("/jobs?subject=acme&exact=true&type=test&state=cancelled", showing: "6 jobs")
                for count in ["all 60", "succeeded 54", "cancelled 6", "discarded 0"] {
                    try await visitor.sees(count, in: "#states")
                }
                try await visitor.fill("from", "45h")
                try await visitor.fill("until", "15h")
                try await visitor.click("Search")
                try await visitor.sees("3 jobs", in: "#total")
                try await visitor.sees("order-20.", in: "tbody tr:first-child")
                try await zone(visitor, web.fleet.store)
            }
            let answer = try await web.get("/v1/jobs?subject=acme-*&limit=1")
            #expect(answer.text.contains("order-61.") && answer.text.contains(#""total":10"#), "\(answer)")
            #expect(try await web.get("/v1/jobs?from=soon").isProblem(400, "an age"))
        }
    }

    @Test("A graph with too many boxes or edges for one page leads to its other boxes", arguments: [80, 120])
    func largeGraph(count: Int) async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_TIMEOUT_MS": "120000"]) { web in
            // Each job waits for the first one and for the one before it, so no jobs share a box.
            let jobs = (1...count).map { (number: Int) -> String in
                let after = number > 2 ? #""test/1", "test/\#(number - 1)""# : #""test/\#(number - 1)""#
                return
                    #"{"type": "test.work.v1", "key": "\#(number)", "payload": {}, "run": "r", "after": [\#(after)]}"#
            }
            #expect(try await web.post(#"{"jobs": [\#(jobs.joined(separator: ","))]}"#).status < 300)
            try await Visitor.use(web.url) { visitor in
                // A full graph and a row for each job take more room than any other page.
                try await visitor.open("/run?name=r", showing: "Boxes 1 to ", bytesMax: 250_000)
                try await visitor.value("$('[aria-label=Graph] footer a').click()")
                try await visitor.sees("to \(count) of \(count).")
            }
        }
    }

    /// The viewer's zone applies to lists, to searches, and to sentences on other pages.
    private func zone(_ visitor: Visitor, _ store: FleetStore) async throws {
        try await store.pool.script(
            """
            select gaia.enqueue_known('test.work.v1', '{}', 'far', delay => '1 day');
            select fixture.set_time('job created', '2020-01-31 20:00Z', '{far}'),
                fixture.set_time('job delay', '2090-01-31 20:00Z', '{far}')
            """)
        _ = try await visitor.tab.session.send("Emulation.setTimezoneOverride", ["timezoneId": "Asia/Kolkata"])
        try await visitor.value(
            "window.isLeft = true, $('#times').value = 'local', $('#times').dispatchEvent(new Event('change'))")
        try await visitor.sees("Created from (Asia/")
        try await visitor.open("/jobs", showing: "Created from (Asia/")
        try await visitor.fill("from", "2020-02-01 01:00")
        try await visitor.fill("until", "2020-02-01 02:00")
        try await visitor.click("Search")
        try await visitor.sees("2020-02-01 01:30:00", in: "tbody tr:only-child")
        try await visitor.open("/job?id=test/far", showing: "2090-02-01 01:30")
    }
}

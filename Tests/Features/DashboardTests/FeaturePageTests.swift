import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import TestSupport
import Testing
import WebTestKit

@Suite("The pages of features", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct FeaturePageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]

    @Test("An admin manages lessons in Chromium", .long)
    func admin() async throws {
        try await PullFleet.use(settings: Self.patient) { all in
            try await Visitor.use(all.web.url) { visitor in
                try await lessons(visitor, all)
            }
        }
    }

    private func lessons(_ visitor: Visitor, _ all: PullFleet) async throws {
        try await visitor.open("/lessons", showing: "There are no lessons")
        let payload = #"{"title": "<img> lexer", "lesson": "parser"}"#
        try await all.gaia("enqueue", "--type", "session.task.v1", "--key", "t1", "--payload", payload)
        try await visitor.sees("parser")
        try await visitor.open("/lessons?name=parser", showing: "<img> lexer")
        try await visitor.act("Close and cancel", "Cancelled 1 task.")
        try await visitor.sees("1 cancelled")
        try await visitor.act("Open", asks: false, "The lesson is open")
        try await visitor.act("Close", "The lesson is closed")
    }

    @Test("Nobody gets more through these pages than their token has")
    func noEscalation() async throws {
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "session"]) { $1 }
        try await HTTPFleet.use(workers: 0, settings: settings) { web in
            let (store, anybody) = (web.fleet.store, FormClient(http: web.http, site: web.url))
            let ada = try await anybody.signedIn(web.addToken("ada", "view", "operate"))
            let viewer = try await anybody.signedIn(web.addToken("bo", "view"))
            let jwt = HTTPFleet.jwt("cy", "view", "operate")
            #expect(try await anybody.post("/sign-in", "token=\(jwt)").status == 403)
            let admin = try await anybody.signedIn(web.addToken("root", "*"))
            #expect(try await ada.post("/action", "confirmed=yes&verb=close+lesson&lesson=parser").status == 403)

            try await store.pool.script("insert into gaia.lesson (name) values ('parser')")
            _ = try await store.beginAction(
                "close lesson", on: "parser", kind: .init(rawValue: "lesson"), by: "command")
            _ = try await store.beginAction("release lock", on: "account-mina", kind: .lock, by: "command")
            // A hidden type is hidden from everybody.
            for client in [viewer, admin] {
                for path in ["/lessons", "/activity"] {
                    let page = try await client.get(path)
                    #expect(page.status == 200 && !page.text.contains("parser"))
                }
            }
            #expect(try await !viewer.get("/activity").text.contains("account-mina"))
            #expect(try await admin.get("/activity").text.contains("account-mina"))
        }
    }

    @Test("A page answers 400 to a query that cannot be read, and says why", .long)
    func invalidQuery() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let anybody = FormClient(http: web.http, site: web.url)
            for client in [anybody, try await anybody.signedIn(web.addToken("bo", "view"))] {
                for (path, words) in [("/jobs?subject=%ff", "not UTF-8"), ("/?a=1&a=2", "given twice")] {
                    let answer = try await client.get(path)
                    #expect(answer.status == 400 && answer.text.contains(words), "\(path)")
                }
            }
            #expect(try await anybody.get("/v1/jobs?subject=%ff").status == 401)
        }
    }
}

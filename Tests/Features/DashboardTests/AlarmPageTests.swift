import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Causes and alarms on the pages", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct AlarmPageTests {
    private static let patient = ["GAIA_PAGES_TIMEOUT_MS": "120000"]

    /// A job fails with its text as the message.
    private static let definition = Work.definition(Recorder()) { work, _ in
        let code = work.text.hasPrefix("code") ? work.text : "broken"
        throw JobFailure(work.text == "unsure" ? .unsafe : .permanent, code: code, message: work.text)
    }

    private func run(_ fleet: TestFleet, _ texts: [String]) async throws {
        try await fleet.enqueue(texts.enumerated().map { try Job(Work($0.element), key: "k\($0.offset)") })
        for index in texts.indices { _ = try await fleet.mailbox.result(of: "k\(index)") }
    }

    @Test("An alarm leads to the largest cause and its subgroups, and dead letters have buttons", .long)
    func incident() async throws {
        try await HTTPFleet.use(definitions: [Self.definition], settings: Self.patient) { web in
            let mails = (1...6).map { "550 mailbox user\($0)@example.org unavailable" }
            try await run(web.fleet, mails + ["our API key has expired", "unsure"] + (1...16).map { "code\($0)" })
            try await web.fleet.enqueue([Job(type: Work.type, key: "no-json", payload: Array("{".utf8))])
            while try await web.fleet.store.foldCauses() {}
            try await Visitor.use(web.url) { visitor in
                try await visitor.sees("23 jobs of \(Work.type.name) were discarded in the last hour", in: "#alarms")
                try await visitor.sees("test/k7 is indeterminate", in: "#alarms")
                try await visitor.sees("1 message is dead-lettered", in: "#alarms")
                let flaws = """
                    [...document.querySelectorAll("#alarms .notice")]
                      .filter((alarm) => !alarm.querySelector("a") || /gaia (?!web)[a-z]+ /.test(alarm.textContent)).length
                    """
                #expect(try await visitor.value(flaws) == "0")

                let causes = try await visitor.value("$('#alarms [href^=\"/failures?\"]').getAttribute('href')")
                try await visitor.open(causes, showing: "Next page")
                try await visitor.sees("6 jobs: 550 mailbox", in: "tbody tr")
                try await visitor.sees("1 job: our API key has expired", in: "tbody tr")
                let subgroup = try await visitor.value("$('tbody small a').getAttribute('href')")
                try await visitor.open(subgroup, showing: "All messages of this cause")
                #expect(try await visitor.value("$('main').textContent.includes('API key')") == "false")
                try await visitor.open("/failures?offset=15", showing: "Previous page")
                #expect(try await visitor.value("$('tbody').children.length") == "2")
                try await visitor.open("/problems", showing: "is indeterminate")

                try await visitor.open("/messages", showing: "no-json")
                try await visitor.act("Retry", "Published 1 message again")
                try await eventually("it to return") { try await web.fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
                try await visitor.open("/messages", showing: "no-json")
                try await visitor.act("Drop", "Deleted 1 message")
                try await visitor.sees("There are none")
            }
        }
    }

    @Test("The overview begins with what waits for a decision, and its buttons decide", .long)
    func decisions() async throws {
        try await HTTPFleet.use(definitions: [Self.definition], settings: Self.patient) { web in
            let store = web.fleet.store
            try await run(web.fleet, ["unsure", "code1"])
            try await store.seedBacklog("g1", "g2", type: "test.unserved.v1", subject: "acme", group: "order")
            try await store.failInBacklog("g1")
            try await store.pool.script(
                """
                select gaia.enqueue_known('\(Work.type.name)', '{"text": "no"}', 'r1', options => '{"run": "nightly"}');
                select gaia.enqueue_after('["test/r1"]', '\(Work.type.name)', '{"text": "no"}', 'r2', run => 'nightly');
                select gaia.enqueue_after('["test/r2"]', '\(Work.type.name)', '{"text": "no"}', 'r3', run => 'nightly')
                """)
            try await Visitor.use(web.url) { visitor in
                let first = "#alarms > :first-child"
                for text in [
                    "test/k0 is indeterminate", "test/g1 has not succeeded",
                    "The run nightly is blocked, because test/r1 has",
                ] {
                    try await visitor.sees(text, in: first)
                }
                try await visitor.act("It took effect", "resolved: succeeded")
                try await visitor.act("Skip", "was skipped")
                try await visitor.act("Cancel run", "ancel")
                try await visitor.wait("!$('.decisions')")
            }
            #expect(try await web.fleet.job("k0")?.state == "succeeded")
        }
    }

    @Test("The pages name a job whose undo has failed, and take the decision that it was undone by hand", .long)
    func failedUndo() async throws {
        let definition = Work.definition(Recorder()) { _, context in
            let payment: Int = try await context.step("charge") {
                4711
            } undo: { (_: Int) in
                throw JobFailure(.permanent, code: "bank.closed", message: "closed")
            }
            try await context.sleep("cool-off", for: .seconds(86_400))
            return String(payment)
        }
        try await HTTPFleet.use(definitions: [definition], settings: Self.patient) { web in
            try await web.fleet.enqueue([try Job(Work(), key: "k")])
            try await eventually("the job to wait") { try await web.fleet.job("k")?.wait == "sleeping" }
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/job?id=test/k", showing: "has an undo")
                try await visitor.act("Cancel job", "any undos have run")
                try await eventually("the undo to fail") { try await web.fleet.job("k")?.state == "indeterminate" }
                try await visitor.open("/", showing: "the undo of its step 'charge' has failed")
                try await visitor.open("/job?id=test/k", showing: "It cannot finish winding down")
                try await visitor.act("Undone by hand", "A step was resolved: succeeded")
                try await eventually("the job to end") { try await web.fleet.job("k")?.state == "cancelled" }
                try await visitor.open("/job?id=test/k", showing: "It has undone 'charge'.")
                try await visitor.sees("undone", in: "[aria-label=Timeline]")
            }
        }
    }

    @Test("The overview takes the result of a step, and the job's page replaces one that cannot be decoded", .long)
    func stepResult() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            let store = web.fleet.store
            let failure = StepError.undecodable(step: "send", reason: "it has another type").failure
            try await store.playAttempt("k", ["send": .start()], then: .unsure)
            try await Visitor.use(web.url) { visitor in
                try await visitor.open("/", showing: "in the step send")
                try await visitor.fill("output", "7")
                try await visitor.act("It took effect", "A step was resolved: succeeded")
                let first = try await store.playAttempt("k", ["send": .start()], then: .discard(failure))
                #expect(first == [.succeeded(output: "7")])

                try await visitor.open("/job?id=test/k", showing: "Enter a valid one")
                try await visitor.fill("output", "[7]")
                try await visitor.act("Resolve", "A step was resolved: succeeded")
                let second = try await store.playAttempt("k", ["send": .start()], then: .succeed(output: "9"))
                #expect(second == [.succeeded(output: "[7]")])
            }
        }
    }

    @Test("The overview has the five worst alarms, and a link to all", .long)
    func manyAlarms() async throws {
        try await HTTPFleet.use(workers: 0, settings: Self.patient) { web in
            try await web.fleet.store.playAttempt("failed", [:], then: .broken)
            try await web.fleet.store.pool.script(
                """
                select fixture.add_pauses('{*,test.t7.v1,test.t8.v1}'), fixture.add_service('chat', '{a}'), fixture.add_service('shop')
                """)
            try await web.fleet.store.reportChecks(gateway: "g", failing: ["chat/a"], validFor: .seconds(3_600))
            try await Visitor.use(web.url) { visitor in
                try await visitor.sees("more alarm", in: "#alarms")
                #expect(try await visitor.value("document.querySelectorAll('#alarms .notice').length") == "5")
                try await visitor.open(
                    visitor.value("$('#alarms > p a').getAttribute('href')"),
                    showing: "are paused: test.t7.v1, test.t8.v1")
            }
        }
    }

    @Test(
        "No page names the host of a hidden type, also if it is a part of another word",
        arguments: ["clinic.example", "all"])
    func hiddenHost(host: String) async throws {
        let settings = Self.patient.merging(["GAIA_PAGES_HIDDEN_TYPES": "test"]) { $1 }
        try await HTTPFleet.use(definitions: [Self.definition], settings: settings) { web in
            try await run(web.fleet, (1...10).map { "https://\(host)/\($0) does not answer" })
            let cause = try #require(try await web.fleet.store.discardedGroups().first)
            #expect(cause.host == host)
            let viewer = try await FormClient(http: web.http, site: web.url).signedIn(web.addToken("bo", "view"))
            try await eventually("the alarm") {
                try await viewer.get("/").text.contains("Calls to (hidden) have failed")
            }
            for path in ["/", "/problems", "/failures", "/failure?group=\(cause.name)"] {
                let page = try await viewer.get(path)
                #expect(page.status == 200 && !page.text.contains("clinic"), "\(path)")
            }
        }
    }
}

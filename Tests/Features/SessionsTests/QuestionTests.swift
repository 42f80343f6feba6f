import FeatureTestKit
import FleetModel
import FleetStore
import FleetTestKit
import FleetWeb
import PostgresClient
import PullWorkersFeature
import SessionsFeature
import TestSupport
import Testing

@Suite("A question and its answer belong to the task", .wholeProduct, .timeLimit(.minutes(30)))
struct QuestionTests {
    /// Why the ledger refuses an answer; empty if it takes it.
    private func answer(_ number: Int, _ pull: PullLedger, with text: String = "Yes") async throws -> String {
        do { try await pull.store.answer(question: number, with: text) } catch let problem as Problem {
            return problem.detail
        }
        return ""
    }

    /// The answers that a renewal tells a session with one task.
    private func answers(for session: PullCaller, _ pull: PullLedger) async throws -> [String?] {
        let renewal = try JSONValue(Array(await pull.store.renew(session, lease: noTimeLimit).utf8))
        return try #require(renewal["jobs"]?[0]?["questions"]?.array).map { $0["answer"]?.string }
    }

    @Test("An answer reaches the next attempt of its task, and no other task of its session")
    func delivery() async throws {
        try await PullLedger.with { pull in
            let ada = try await pull.session("ada")
            try await pull.offer("scratch")
            let scratch = try await pull.claim(ada).head()
            let late = try await pull.ask("Drop the scratch tables?", scratch, by: ada)
            try await pull.settle(scratch, by: ada)
            try await pull.offer("production")
            let production = try await pull.claim(ada).head()
            #expect(try await pull.store.questions().isEmpty)
            #expect(try await answer(late, pull).contains("not delivered: its task has ended as succeeded"))
            #expect(try await answers(for: ada, pull) == [])

            let older = try await pull.ask("Vacuum?", production, by: ada)
            let newer = try await pull.ask("Reindex?", production, by: ada)
            #expect(try await answer(older, pull).contains("has asked another"))
            try await pull.expireLease(of: ada)
            try await pull.ask("A late request", scratch, by: pull.session("eve"))
            #expect(try await pull.store.questions().map(\.number) == [newer])
            async let first = answer(newer, pull, with: "Yes")
            async let second = answer(newer, pull, with: "No")
            let refusals = try await [first, second]
            #expect(refusals.count { $0.isEmpty } == 1 && refusals.contains { $0.contains("has an answer already") })

            let bob = try await pull.session("bob")
            let again = try await pull.claim(bob).head()
            #expect(try await pull.ask("Reindex?", again, by: bob) == newer)
            #expect(try await answers(for: bob, pull) == [nil, refusals[0].isEmpty ? "Yes" : "No"])
        }
    }

    @Test("A retry keeps the questions, unless it changes the payload; erasing and retention delete them")
    func endings() async throws {
        try await PullLedger.with { pull in
            let (ada, pool) = (try await pull.session("ada"), pull.store.pool)
            var job = try Job(SessionTask(title: "Task"), key: "erased")
            job.subject = "noor"
            try await pull.offer(job)
            for key in ["retried", "changed", "old"] { try await pull.offer(key) }
            var numbers: [String: Int] = [:]
            for claim in try await pull.claim(ada) {
                let number = try await pull.ask("Sure?", claim, by: ada)
                numbers[claim.identity.key] = number
                if claim.identity.key == "old" {
                    try await pull.settle(claim, by: ada)
                } else if claim.identity.key != "erased" {
                    _ = try await pull.store.cancel(claim.identity, reason: "no")
                    #expect(try await answer(number, pull).contains("is being cancelled"))
                    try await pull.settle(claim, .handedBack, by: ada)
                    #expect(try await answer(number, pull).contains("ended as cancelled; retry the task"))
                }
            }
            #expect(try await pull.store.questions().map(\.task) == ["erased"])
            try await pool.script("select gaia.retry('session', 'retried')")
            try await pool.script(#"select gaia.retry('session', 'changed', '{"title":"Other"}')"#)
            try await pool.script("select gaia.remove_details('session', '{old}')")
            try await pool.script("select fixture.list_as_erased('noor')")
            try await pool.script("select gaia.erase_jobs('noor', 10)")
            for key in ["changed", "old", "erased"] {
                #expect(try await answer(numbers[key] ?? 0, pull).contains("there is no question"), "\(key)")
            }
            #expect(try await answer(numbers["retried"] ?? 0, pull) == "")
        }
    }

    @Test("A task reserves no paths while the only session that can take it waits for a person", .long)
    func paths() async throws {
        try await PullLedger.with { pull in
            let ada = try await pull.session("ada") { ($0.capabilities, $0.slots) = (["gpu"], 1) }
            let bob = try await pull.session("bob")
            try await pull.offer("first")
            let first = try await pull.claim(ada, atMost: 1).head()
            try await pull.offer("important", priority: 9, capabilities: ["gpu"], paths: ["src"])
            try await pull.offer("other", paths: ["src"])
            #expect(try await pull.keys(bob) == [])
            try await pull.ask("Sure?", first, by: ada)
            #expect(try await pull.keys(bob) == ["other"])
        }
    }

    @Test("A job that is not a task cannot ask", .long)
    func plainJob() async throws {
        try await PullLedger.with { pull in
            try await pull.store.serveByPull("test")
            try await pull.offer(["k"])
            let worker = try await pull.worker("w")
            let claim = try await pull.claim(worker).head()
            #expect(try await refusal { try await pull.ask("Sure?", claim, by: worker) } == .invalid)
        }
    }
}

import FleetModel
import FleetStore
import FleetTestKit
import Testing

@Suite("A key that is used again after its retention", .timeLimit(.minutes(30)))
struct ReusedKeyTests {
    @Test("The new job calls a child of its own, also after a retry")
    func called() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.wait("p", for: "")
            try await family.run("call/test/p/c", "succeeded")
            try await family.run("p", "succeeded")
            try await family.outlive("p")
            try await family.send("p")
            try await family.wait("p", for: "")
            try await family.expect("call/test/p/c succeeded 2, call/test/p/c~ ready 2, p waiting 1")
            try await family.sql("select gaia.cancel('test', 'p')")
            try await family.outlive("call/test/p/c")
            try await family.correct("p", n: 1)
            try await family.wait("p", for: "")
            try await family.expect("call/test/p/c~ ready 2, p waiting 1")
        }
    }

    @Test("Keys that are built from the parent's name new jobs, and other keys are repeats")
    func enqueued() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p.1")
            try await family.start("p.1")
            try await family.enqueue("p.1", "p.1/a")
            try await family.enqueue("p.1", "mail-p.1")
            try await family.enqueue("p.1", "p.12")
            try await family.end("p.1", "succeeded")
            try await family.run("p.1/a", "succeeded")
            try await family.run("mail-p.1", "succeeded")
            try await family.run("p.12", "succeeded")
            try await family.outlive("p.1")
            try await family.send("p.1")
            try await family.start("p.1")
            try await family.enqueue("p.1", "mail-p.1", n: 2, after: ["p.1/a"])
            try await family.enqueue("p.1", "p.1/a")
            try await family.enqueue("p.1", "p.12")
            try await family.end("p.1", "succeeded")
            try await family.expect("mail-p.1 held 2, p.1 succeeded 1, p.1/a ready 1, p.12 succeeded 1")
        }
    }

    @Test("A key that an unfinished child of the old job holds is refused, and a correction leaves that child alone")
    func unfinished() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.start("p")
            try await family.enqueue("p", "p/a", n: 2)
            try await family.end("p", "succeeded")
            try await family.outlive("p")
            try await family.send("p")
            try await family.start("p")
            try await family.call("p", "invalid", key: "p/a")
            try await family.end("p", "discarded")
            try await family.correct("p", n: 3)
            try await family.expect("p ready 3, p/a ready 2")
            try await family.run("p/a", "succeeded")
            try await family.outlive("none")
            try await family.wait("p", for: "p/a")
            try await family.expect("p waiting 3, p/a ready 2")
        }
    }

    @Test("The new job gets no signal, cancellation or dependent of the old one")
    func relatives() async throws {
        try await Family.with { (family: Family) async throws -> Void in
            try await family.send("p")
            try await family.send("x", after: ["p"])
            try await family.sql("select gaia.signal('test/p', 'go'), gaia.cancel('test', 'p')")
            try await family.outlive("p")
            try await family.send("p")
            try await family.run("p", "discarded")
            try await family.correct("p", n: 1)
            try await family.expect("p ready 1, x cancelled 1")
            try await family.expect("select count(*)::text from gaia.signal", is: ["0"])
        }
    }

    @Test("The steps of each new job get new idempotency keys, and keep them if a failover loses the job")
    func stepKeys() async throws {
        try await Family.with { (f: Family) async throws -> Void in
            func claim(_ key: String) async throws -> String? {
                let ownership = try #require(try await f.ledger.claim(Ledger.request(key), by: f.owner).ownership)
                return ownership.revisions?["/"]?.text
            }
            var seen: [String?] = []
            for _ in 1...3 {
                let revision = try await claim("p")
                try await f.script("select fixture.lose_jobs('{p}')")
                #expect(try await claim("p") == revision)
                #expect(!seen.contains(revision))
                seen.append(revision)
                try await f.record("p", "charge")
                try await f.end("p", "succeeded")
                try await f.outlive("p")
            }
            #expect(seen[0] == nil)
            try await f.send("p")
            try await f.answer(
                "select gaia.revision_suffix(revisions, 'charge') <> '' and gaia.revision_suffix(revisions, '') = '' from fixture.job",
                "true")

            #expect(try await claim("plain") == nil)
            try await f.end("plain", "succeeded")
            try await f.outlive("plain")
            #expect(try await claim("plain") == nil)
        }
    }
}

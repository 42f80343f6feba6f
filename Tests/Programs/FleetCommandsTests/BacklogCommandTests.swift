import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStatus
import FleetStore
import FleetTestKit
import TestSupport
import Testing
import WebTestKit

@Suite("Operating a backlog", .wholeProduct, .timeLimit(.minutes(30)))
struct BacklogCommandTests {
    private struct Shell {
        let environment: [String: String]

        @discardableResult
        func callAsFunction(_ line: String, status: Int32 = 0, saying texts: String...) async throws -> String {
            let arguments = line.split(separator: " ").map { String($0) }
            let run = try await Program.run(try Program.gaia, arguments, environment: environment)
            #expect(run.status == .exited(status) && texts.allSatisfy { run.output.contains($0) }, "\(line): \(run)")
            return run.output
        }
    }

    @Test("A mode or a weight is refused where it cannot work, and the error says what to do", .long)
    func modes() async throws {
        try await HTTPFleet.use(workers: 0, pulled: ["demo"]) { web in
            let (store, local) = (web.fleet.store, Shell(environment: web.fleet.place.environment))
            let remote = Shell(environment: [
                "GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("ada", "view", "operate"),
            ])
            let viewer = Shell(environment: ["GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("bob", "view")])
            try await remote("backlog set test acme --weight 2", status: 65, saying: "subsystem set test --mode fair")
            try await viewer("subsystem set test --mode fair", status: 78, saying: "operate")
            try await remote("subsystem set test --mode fair", saying: "test has the mode fair")
            try await local("subsystem set test --mode fair", saying: "already")
            try await remote("subsystem set nothing --mode fair", status: 66, saying: "gaia subsystem add")
            try await local("subsystem set test --mode lifo", status: 64, saying: "fair or fifo")
            try await local("subsystem add shop --mode fair")
            #expect(try await local("subsystem list").contains(/shop +fair +Swift/))

            for weight in ["0", "-1", "1001", "nan"] {
                try await remote("backlog set test acme --weight \(weight)", status: 64, saying: "0.01")
            }
            try await local("backlog set session acme --weight 2", status: 65, saying: "no effect")
            try await remote("backlog set test acme --weight 2.5")
            #expect(try await store.weights(in: "test").map(\.weight) == [2.5])
            try await remote("subsystem set test --mode fifo", status: 65, saying: "have weights")
            try await remote("backlog set test acme --weight 1")
            try await local("cron set bell --every @yearly --type test.work.v1 --payload {} --priority 5")
            try await remote("subsystem set test --mode fifo", status: 65, saying: "schedule bell")
            try await local("cron remove bell")
            try await remote("subsystem set test --mode fifo", saying: "test has the mode fifo")

            _ = try await store.setWeight(2, of: "acme", in: "demo")
            try await remote("subsystem set demo --mode fifo", status: 65, saying: "--swift --mode fifo")
            try await local("subsystem set demo --pull --mode fifo", status: 64, saying: "need the mode fair")
            _ = try await store.setWeight(1, of: "acme", in: "demo")
            try await local("subsystem set demo --swift --mode fifo")
            #expect(try await store.subsystemRecords().contains(SubsystemRecord(name: "demo", mode: .fifo)))
            let actions = try await store.actions(atMost: 100).map { "\($0.actor): \($0.verb) \($0.target)" }
            #expect(actions.contains("ada (API): set mode test") && actions.contains("ada (API): set weight test"))
        }
    }

    @Test("A subsystem has a limited number of weights")
    func weightsMax() async throws {
        try await Ledger.with { ledger in
            try await ledger.pool.script(
                "select fixture.add_weight(n::text, 2) from generate_series(1, \(FleetStore.weightsMax)) n"
            )
            #expect(try await !ledger.store.setWeight(3, of: "new", in: "test"))
            #expect(try await ledger.store.setWeight(3, of: "1", in: "test"))
            #expect(try await ledger.store.setWeight(1, of: "1", in: "test"))
            #expect(try await ledger.store.setWeight(3, of: "new", in: "test"))
        }
    }

    @Test("Subjects and blocked groups are shown to those who can see them, and a skip frees only its own group", .long)
    func listAndSkip() async throws {
        try await HTTPFleet.use(workers: 0, settings: ["GAIA_PAGES_HIDDEN_TYPES": "test"]) { web in
            let (store, local) = (web.fleet.store, Shell(environment: web.fleet.place.environment))
            let remote = Shell(environment: [
                "GAIA_URL": web.url, "GAIA_TOKEN": try await web.addToken("ada", "view", "operate"),
            ])
            try await store.setMode(.fair, of: "test")
            try await store.seedBacklog("a1", "a2", "a3", subject: "acme")
            try await store.seedBacklog("g1", "g2", subject: "bolt", group: "order-17")
            try await store.seedBacklog("h1", "h2", subject: "bolt", group: "order-18")
            for key in ["g1", "h1"] { try await store.failInBacklog(key) }
            try await store.pool.script("select fixture.set_time('backlog entered', now() - interval '1 hour')")

            let list = try await local("backlog list test")
            #expect(list.contains(/test +fair +5 +3 +0 +2\b/) && list.contains(/acme +test +3\b/), "\(list)")
            #expect(list.contains(/bolt +test +2\b/) && list.contains(/order-17 +test\/g1 +discarded/), "\(list)")
            let hidden = try await remote("backlog list test --json", saying: "g1")
            #expect(!hidden.contains("acme") && !hidden.contains("order-17"), "\(hidden)")
            try await web.fleet.place.withBroker { try await $0.declare(FleetBroker.topology(subsystems: ["test"])) }
            let status = try await local(
                "status", saying: "2 groups of test are blocked", "backlog of test, but no worker serves test")
            #expect(status.contains(/\ntest +0 +3\b/), "\(status)")

            try await remote("backlog skip test/g2", status: 65, saying: "blocks no group")
            try await remote("backlog skip test/none", status: 66)
            try await remote("backlog skip test/g1")
            try await remote("backlog skip test/g1", status: 65, saying: "blocks no group")
            #expect(try await store.blockedGroups(in: "test", atMost: 9).map(\.key) == ["h1"])
            #expect(try await store.diagnostics(of: Ledger.identity("g2"))?.place?.state == .ready)
            #expect(try await web.fleet.job("g1")?.state == "discarded")
        }
    }

    @Test("Counts stop at their limit, and leave out of the ready jobs those that are paused")
    func counts() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            func backlog(_ countMax: Int) async throws -> BacklogRecord? {
                try await store.backlogs(countMax: countMax).first { $0.subsystem.name == "test" }
            }
            try await store.seedBacklog("old", subject: "zeta")
            try await ledger.pool.script("select fixture.set_time('backlog entered', now() - interval '1 hour')")
            try await store.seedBacklog("a1", "a2", "a3", "a4", subject: "acme")
            let capped = try #require(try await backlog(3))
            #expect(capped.waiting == 3 && capped.oldestSeconds >= 3_600 && capped.unservedTypes == ["test.work.v1"])
            _ = try await store.pause("test.work.v1", reason: "")
            let paused = try #require(try await backlog(9))
            #expect(paused.waiting == 5 && paused.ready == 0 && paused.unservedTypes.isEmpty)
        }
    }

    @Test("An explanation says where a job stands in the backlog")
    func explanations() async throws {
        try await Ledger.with { ledger in
            let store = ledger.store
            func expect(_ key: String, _ cause: String, _ words: String, isHidden: Bool = false) async throws {
                let explainer = JobExplainer(store: store, parts: StatusParts(), level: isHidden ? .outline : .whole) {
                    _ in nil
                }
                let job = try #require(try await store.diagnostics(of: Ledger.identity(key)))
                let found = try await explainer.explain(ledger.record(key), job)
                #expect(found.cause == cause && found.sentence.contains(words), "\(key): \(found)")
            }
            try await store.setMode(.fair, of: "test")
            try await store.seedBacklog("a1", "a2", "a3", subject: "acme")
            try await expect("a3", "no-taker", "no worker serves test")
            let worker = try await ledger.worker()
            try await expect("a3", "ready", "2 jobs of its subject and type ahead")
            try await store.seedBacklog("b1", subject: "bolt")
            try await expect("a3", "fair-share", "Its subject has 3 jobs waiting")
            try await store.seedBacklog("high", priority: 1)
            try await expect("a3", "lower-priority", "higher priority")
            try await ledger.pool.script(
                "select gaia.pick('test', null, '{\(worker.worker)}', '{\(worker.epoch)}', '{r}', '{1}')")
            try await expect("high", "taken", "w has picked it")
            try await store.closeLimits([("subject.test.acme", .seconds(3_600))], reason: "")
            try await expect("a3", "limited", "subject.test.acme, without a slot. The limit is closed for another")
            try await ledger.pool.script("select gaia.await_limits('test', '{b1}', '{smtp}', '{1}', '{1 hour}')")
            try await expect("b1", "limited", "the limit smtp")

            try await store.seedBacklog("g1", "g2", "g3", group: "order")
            try await ledger.pool.script(
                """
                select fixture.back_off_jobs('1 hour', '{g1}');
                select fixture.set_backlog_state('away', '{g1}');
                """)
            try await expect("g1", "retrying", "Its next attempt")
            try await expect("g3", "behind", "third in its group 'order', behind test/g1, which retries at 20")
            try await expect("g3", "behind", "its group '(hidden)'", isHidden: true)
            try await store.failInBacklog("g1")
            try await expect("g2", "group-blocked", "gaia backlog skip test/g1")
            try await expect("g1", "discarded", "it blocks its group 'order', with 2 jobs behind it")

            for key in ["d1", "d2"] { try await store.seedBacklog(key, group: "save", debounce: "1 hour") }
            try await expect("d1", "replaced", "replaced by test/d2")
            try await expect("d2", "debounced", "quiet time ends at")
            _ = try await store.pause("test", reason: "")
            try await expect("a3", "paused", "gaia resume test")
        }
    }
}

import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStore
import FleetTestKit
import Foundation
import PostgresClient
import Synchronization
import TestSupport
import Testing
import WebTestKit

/// In each test one member of the fleet misbehaves. Its neighbours must keep finishing jobs, and `gaia status` must name it.
@Suite("One fault stays one fault", .wholeProduct, .timeLimit(.minutes(30)))
struct ContainmentTests {
    private func job(_ type: JobType, _ key: String, _ payload: String = "{}") -> Job {
        Job(type: type, key: key, payload: Array(payload.utf8))
    }

    private func startService(_ place: Isolated, _ settings: [String: String] = [:]) throws -> ChildProcess {
        let quick = ["SWIFT_BACKTRACE": "enable=no"].merging(settings) { $1 }
        return try Program.start(
            try Program.path("unruly-service"), [], environment: place.environment.merging(quick) { $1 })
    }

    private func withService(
        _ place: Isolated, _ settings: [String: String] = [:], _ body: (ChildProcess) async throws -> Void
    ) async throws {
        let service = try startService(place, settings)
        defer { try? service.signal(SIGKILL) }
        try #require(
            try await service.awaitOutput(containing: " serves ", within: testTimeout), "\(service.capturedOutput)")
        try await body(service)
    }

    @discardableResult
    private func gaia(_ place: Isolated, _ arguments: String..., management: Bool = false) async throws -> String {
        var environment = place.environment
        if management { environment["GAIA_MANAGEMENT_URL"] = place.stack.managementURL }
        return try await Program.run(try Program.gaia, arguments, environment: environment).output
    }

    /// - Returns: the output.
    @discardableResult
    private func awaitStatus(_ place: Isolated, saying text: String, management: Bool = false) async throws -> String {
        var last = ""
        do {
            try await eventually("gaia status to say '\(text)'") {
                last = try await gaia(place, "status", "--quick", management: management)
                return last.contains(text)
            }
        } catch let error as WaitTimeout { throw WaitTimeout("\(error); it says: \(last)") }
        return last
    }

    private func value(_ fleet: TestFleet, _ query: String) async throws -> String? {
        let statement = PostgresStatement(name: "test-\(query.hashValue.magnitude)", sql: "select (\(query))::text")
        return try await fleet.store.pool.execute(statement).single().get(0)
    }

    // MARK: Messages and handlers

    @Test(
        "A payload that crashes its validation is rejected after a few crashes, and leaves its key free",
        arguments: [false, true])
    func crashingPayload(isFromBacklog: Bool) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await fleet.addDispatcher(subsystems: ["unruly"]) { $0.settings.grace = .seconds(1) }
            let poison = #"{"width": 4611686018427387904, "height": 4}"#
            if isFromBacklog {
                try await fleet.store.setMode(.fair, of: "unruly")
                try await fleet.store.pool.script("select gaia.enqueue_known('unruly.area.v1', '\(poison)', 'poison')")
            } else {
                try await fleet.enqueue([job("unruly.area.v1", "poison", poison)])
            }
            try await fleet.enqueue((0..<20).map { job("unruly.quiet.v1", "good-\($0)") })

            var (service, crashes) = (try startService(fleet.place), 0)
            defer { try? service.signal(SIGKILL) }
            try await eventually("the payload to be rejected") {
                if !service.isRunning {
                    crashes += 1
                    try #require(crashes <= 4, "\(service.capturedOutput)")
                    service = try startService(fleet.place)
                }
                return fleet.mailbox.now.events.contains { $0.key == "poison" }
            }
            #expect(fleet.mailbox.now.events.first { $0.key == "poison" }?.errorCode == "crashes-workers")
            if !isFromBacklog {
                #expect(try await fleet.dead(1)[0].properties.headers[JobHeader.reason] == .string("crashes-workers"))
            }
            for number in 0..<20 {
                #expect(try await fleet.mailbox.result(of: "good-\(number)").outcome == "succeeded")
            }

            try await eventually("the job to leave the backlog") {
                try await value(fleet, "select count(*) from gaia.backlog") == "0"
            }
            try await fleet.enqueue([job("unruly.area.v1", "poison", #"{"width": 3, "height": 4}"#)])
            let results = try await fleet.mailbox.wait(for: "the corrected job") {
                $0.results.contains { $0.key == "poison" && $0.outcome == "succeeded" }
            }.results
            #expect(results.last { $0.key == "poison" }?.attempt == 1)
            #expect(!results.contains { $0.outcome == "indeterminate" })
            #expect(
                try await value(fleet, "select count(*) from gaia.decoding") == "1", "the neighbours' notes are gone")
            try await fleet.store.noteDeadLetters(
                .retried(since: PostgresTimestamp(microsecondsSinceUnixEpoch: 0)),
                of: [JobIdentity(subsystem: "unruly", key: "poison")])
            #expect(
                try await value(fleet, "select count(*) from gaia.decoding") == "0", "a retry gives it a new chance")
        }
    }

    @Test(
        "While a handler keeps all threads, the lease is renewed and a cancellation reaches it",
        arguments: ["blocks", "detaches"] + (isLongRun ? ["computes"] : []))
    func hog(way: String) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await withService(fleet.place, ["GAIA_WORKER_LEASE_MS": "15000"]) { service in
                try await fleet.enqueue([job("unruly.hog.v1", "hog", #"{"way": "\#(way)"}"#)])
                try await eventually("a task for each core to run") {
                    service.capturedOutput.components(separatedBy: "hogging").count
                        > ProcessInfo.processInfo.activeProcessorCount
                }
                if way == "detaches" {
                    if isLongRun { try await awaitStatus(fleet.place, saying: "shared threads compute or block") }
                } else {
                    try await fleet.enqueue([job("unruly.quiet.v1", "neighbour")])
                    #expect(try await fleet.mailbox.result(of: "neighbour").outcome == "succeeded")
                }
                let since = try #require(try await value(fleet, "select now()"))
                try await eventually("a renewal") {
                    try await value(fleet, "select bool_or(renewed_at > '\(since)') from gaia.worker") == "true"
                }
                try await gaia(fleet.place, "job", "cancel", "unruly/hog")
                let result = try await fleet.mailbox.result(of: "hog")
                #expect(result.outcome == "cancelled" && result.attempt == 1)
            }
        }
    }

    // MARK: Queues

    @Test("A full queue of a subscriber stops no job, and gets its results when it has room", arguments: [false, true])
    func fullSubscriber(isReplyQueue: Bool) async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(Recorder())]) { fleet in
            let (place, destination) = (fleet.place, isReplyQueue ? "full" : FleetBroker.resultsExchange)
            let full = AMQPQueue(
                name: "full", arguments: ["x-max-length": .int(5), "x-overflow": .string("reject-publish")])
            let bindings = [FleetBroker.resultsExchange, FleetBroker.eventsExchange].map {
                AMQPBinding(queue: "full", exchange: $0, routingKey: "#")
            }
            try await place.withBroker {
                try await $0.declare(AMQPTopology(queues: [full], bindings: isReplyQueue ? [] : bindings))
            }
            let keys = (0..<400).map { "job-\($0)" }
            try await fleet.enqueue(
                keys.map { try Job(Work(), key: $0, replyTo: isReplyQueue ? "full" : fleet.mailbox.replyQueue) })
            try await fleet.mailbox.wait(for: "all results") { Set($0.results.compactMap(\.key)).count == keys.count }
            try await eventually("the ledger to have the refused ones") {
                try await value(fleet, "select count(*) from gaia.unpublished") == "395"
            }
            try await awaitStatus(place, saying: "for \(destination): the queue full is full", management: true)

            // The last try.
            try await eventually("the leader to give up") {
                try await fleet.store.pool.script(
                    "select fixture.skip_to_last_publish()"
                )
                return try await value(fleet, "select count(*) from gaia.unpublished where is_given_up")
                    == "395"
            }
            #expect(
                try await gaia(place, "results", "list").contains(try Regex("\(destination) +test.work.v1 +0 +395")))
            let copies = fleet.mailbox.now.results.count - keys.count
            #expect(copies < (isReplyQueue ? 1 : keys.count), "a round repeats only one result while that is refused")
            if !isReplyQueue { #expect(fleet.mailbox.now.replies.count == keys.count) }

            var first = try await place.take(5, from: "full")
            // A subscriber that takes some results again gets new tries for all.
            try await fleet.store.pool.script(
                "select fixture.skip_to_last_publish(revives => true)")
            first += try await place.take(10, from: "full")
            #expect(try await value(fleet, "select count(*) from gaia.unpublished where is_given_up") == "0")
            try await eventually("the leader to give up again") {
                try await fleet.store.pool.script(
                    "select fixture.skip_to_last_publish()"
                )
                return try await value(fleet, "select count(*) from gaia.unpublished where is_given_up")
                    == "380"
            }
            first += try await place.take(5, from: "full")
            try await place.withBroker { session in
                try await session.deleteQueue("full")
                try await session.declare(
                    AMQPTopology(queues: [AMQPQueue(name: "full")], bindings: isReplyQueue ? [] : [bindings[0]]))
            }
            #expect(try await gaia(place, "results", "retry", "--to", destination).contains("380 results"))
            let all = try await first + place.take(380, from: "full")
            #expect(Set(all.compactMap(\.properties.correlationID)) == Set(keys))
            try await eventually("the list to be empty") {
                try await gaia(place, "results", "list").contains("no results wait")
            }
            #expect(try await fleet.leftover() == 0)
        }
    }

    @Test("While a job queue and a subscriber have no majority, other jobs go on, and both catch up afterwards", .long)
    func queueWithoutMajority() async throws {
        let directory = temporaryDirectory("minority")
        let cluster = try await PrivateCluster.start(in: directory)
        try await withCleanup {
            var topology = FleetBroker.topology(subsystems: ["other"])
            let queue = try #require(topology.queues.firstIndex { $0.name == FleetBroker.jobsQueue("other") })
            topology.queues[queue].arguments["x-quorum-initial-group-size"] = .int(1)
            topology.queues.append(AMQPQueue(name: "silent", arguments: topology.queues[queue].arguments))
            topology.bindings.append(
                AMQPBinding(queue: "silent", exchange: FleetBroker.resultsExchange, routingKey: "#"))
            try await AMQPSession.withConnection(try AMQPConfiguration(url: cluster.nodes[0].amqpURL)) {
                try await $0.declare(FleetBroker.topology(subsystems: ["unruly"]))
            }
            // Their only members are on the node that declares them.
            try await AMQPSession.withConnection(try AMQPConfiguration(url: cluster.nodes[2].amqpURL)) { [topology] in
                try await $0.declare(topology)
            }
            try await cluster.awaitQuorum(of: FleetBroker.jobsQueue("unruly"))
            try await Isolated.use(amqpURL: cluster.nodes[0].amqpURL) { place in
                try await TestFleet.use(place, workers: 0) { fleet in
                    try await cluster.nodes[2].stop()
                    try await withService(place, ["GAIA_WORKER_SLOTS_DEFAULT": "10"]) { _ in
                        // More than the worker prefetches.
                        let keys = (0..<200).map { "job-\($0)" }
                        try await fleet.enqueuePatiently(keys.map { job("unruly.quiet.v1", $0) })
                        for key in keys { #expect(try await fleet.mailbox.result(of: key).outcome == "succeeded") }
                        try await awaitStatus(place, saying: "refused 200 results")
                        try await awaitStatus(place, saying: "cannot consume from gaia.jobs.other")
                        try await cluster.nodes[2].startAgain()
                        try await fleet.enqueuePatiently([job("other.quiet.v1", "second")])
                        #expect(try await fleet.mailbox.result(of: "second").outcome == "succeeded")
                        try await fleet.addDispatcher(subsystems: [])
                        var missing = Set(keys)
                        while !missing.isEmpty {
                            missing.remove(try await place.take(1, from: "silent")[0].properties.correlationID ?? "")
                        }
                    }
                }
            }
        } cleanup: {
            try await cluster.stop()
            try FileManager.default.removeItem(atPath: directory)
        }
    }

    @Test("The leader and gaia status report an operator policy that deletes idle queues", .long)
    func expiringQueues() async throws {
        try await Isolated.use { place in
            _ = try await place.stack.ask(
                "PUT", "/api/operator-policies/\(place.name)/provider",
                body: #"{"pattern": ".*", "apply-to": "queues", "definition": {"expires": 86400000}}"#)
            try await ProgramGroup.use(environment: place.environment) { programs in
                let leader = try await programs.serve(
                    "dispatcher", "leader", ["GAIA_MANAGEMENT_URL": place.stack.managementURL])
                #expect(try await leader.awaitOutput(containing: "gaia.dead has expires", within: testTimeout))
                try await awaitStatus(
                    place, saying: "remove expires from the operator policy provider", management: true)
            }
        }
    }

    @Test("If gaia subsystem remove is killed, pull jobs go on, and the next run removes the subsystem")
    func killedRemoval() async throws {
        try await PullFleet.use { pull in
            let (fleet, place) = (pull.fleet, pull.fleet.place)
            let intakes =
                "select count(*) from gaia.worker where mode = 'intake' and state <> 'gone' and 'demo' = any (subsystems)"
            try await eventually("gaia web to serve demo") { try await value(fleet, intakes) == "1" }
            // The command waits for this one, which never lets go.
            try await pull.store.pool.script(
                """
                select fixture.add_worker('slow', '{demo}', mode => 'intake')
                """)
            let command = try Program.start(
                try Program.gaia, ["subsystem", "remove", "demo"], environment: place.environment)
            try await eventually("gaia web to let go") { try await value(fleet, intakes) == "1" || !command.isRunning }
            try command.signal(SIGKILL)
            _ = await command.exitStatus()
            #expect(try await gaia(place, "subsystem", "list").contains(try Regex("demo +fair +pull")))

            try await pull.store.pool.script(
                "select fixture.lose_workers('{slow}'); select fixture.expire('subsystem removal')")
            try await pull.enqueue("k")
            let worker = try await pull.register("one", #", "subsystems": ["demo"]"#)
            #expect(try await worker.send("complete", job: try await worker.claim()).status == 200)
            try await worker.send("leave")
            try await eventually("the subsystem to be removed") {
                try await gaia(place, "subsystem", "remove", "demo")
                return try await !gaia(place, "subsystem", "list").contains("demo")
            }
        }
    }

    // MARK: The database

    @Test(
        "While maintenance locks the tables of jobs, pull workers renew their leases, and the status names the session")
    func lockedTable() async throws {
        try await PullFleet.use { pull in
            try await pull.enqueue("k")
            let worker = try await pull.register("one", #", "subsystems": ["demo"]"#)
            let job = try await worker.claim()
            try await pull.fleet.place.withPool { pool in
                try await pool.withTransaction { session in
                    try await session.script(
                        """
                        set local application_name = 'nightly'; set local idle_in_transaction_session_timeout = 0;
                        lock table gaia.job in access exclusive mode
                        """)
                    let renewal = try await worker.send("renew")
                    #expect(renewal.status == 200 && renewal.json["jobs"] == .null, "\(renewal)")
                    try await awaitStatus(pull.fleet.place, saying: "(nightly) has locked gaia.job")
                }
            }
            #expect(try await worker.send("renew").json["jobs"]?.array?.count == 1)
            #expect(try await worker.send("complete", job: job).status == 200)
        }
    }

    @Test(
        "When the database's disk is full, the status says so, and the jobs run when there is room", .long,
        .enabled(if: SmallDisk.isAvailable))
    func fullDisk() async throws {
        let (stack, space) = (try await TestStack.shared(), TestStack.newName())
        try await SmallDisk.with(megabytes: 40) { disk in
            let owner = try #require(getpwnam("postgres")).pointee
            try #require(chown(disk.path, owner.pw_uid, owner.pw_gid) == 0)
            try await stack.administer("create tablespace \(space) location '\(disk.path)'")
            try await withCleanup {
                try await Isolated.use { place in
                    try await stack.administer("alter database \(place.name) set tablespace \(space)")
                    try await TestFleet.use(place, dispatchers: 1, definitions: [Work.definition(Recorder())]) {
                        fleet in
                        try await fleet.enqueue(Work(), key: "before")
                        try await fleet.mailbox.result(of: "before")
                        try disk.fill()
                        let keys = (0..<300).map { "job-\($0)" }
                        try await fleet.enqueue(keys.map { try Job(Work(String(repeating: $0, count: 100)), key: $0) })
                        let status = try await awaitStatus(place, saying: "database's disk is full")
                        #expect(!status.contains("restart"), "no other cause is named: \(status)")
                        // A vacuum can delete the cache of the catalogs. Each new connection then fails to write it.
                        let files = try #require(FileManager.default.subpaths(atPath: disk.path))
                        for file in files where file.hasSuffix("pg_internal.init") {
                            rename("\(disk.path)/\(file)", "\(disk.path)/ballast-of-cache")
                        }
                        try await awaitStatus(place, saying: "the database's disk is full: PostgreSQL: cannot connect")
                        disk.makeRoom()
                        for key in keys { #expect(try await fleet.mailbox.result(of: key).outcome == "succeeded") }
                    }
                }
            } cleanup: {
                try await stack.administer("drop tablespace \(space)")
            }
        }
    }
}

import AMQPClient
import AllFeatures
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetStatus
import FleetTestKit
import GAIAFleetClient
import Glibc
import PostgresClient
import TestSupport
import Testing
import WebTestKit

import struct FleetHost.Features

/// A private broker and database that are stopped, killed and started again under a fleet of real processes.
@Suite("Outages of broker and database", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct OutageTests {
    private static let starting = Task { try await TestStack.start("outage") }

    /// The servers, and a virtual host and a database on them.
    private func use(_ body: (Stack, Isolated) async throws -> Void) async throws {
        let stack = try await Self.starting.value
        let servers = try #require(stack.own)
        try await Isolated.use(on: stack) { try await body(servers, $0) }
    }

    /// The number of jobs for each fault.
    private static let jobs = isLongRun ? 1_000 : 500

    /// On a busy machine a server can take minutes to start.
    private static let patientStart = ["GAIA_START_WAIT_MS": "\(noTimeLimit.milliseconds)"]

    /// Publishes jobs to two workers, causes each fault in the middle of its share of the jobs, and checks the counts at the end.
    private func underLoad(_ place: Isolated, _ faults: [@Sendable () async throws -> Void]) async throws {
        try await TestFleet.use(place, durable: true, workers: 0) { fleet in
            try await ProgramGroup.use(environment: place.environment) { programs in
                let children = [
                    try await programs.serve("dispatcher", "dispatcher"),
                    try await programs.serve("worker", "first"), try await programs.serve("worker", "second"),
                ]
                let keys = faults.indices.map { fault in (0..<Self.jobs).map { "job-\(fault)-\($0)" } }
                for (fault, keys) in zip(faults, keys) {
                    let before = fleet.mailbox.now.results.count
                    async let publishing: Void = {
                        for start in stride(from: 0, to: keys.count, by: 100) {
                            let batch = keys[start..<start + 100]
                            try await fleet.enqueuePatiently(batch.map { try Job(NoopParameters(), key: $0) })
                        }
                    }()
                    do {
                        try await fleet.mailbox.wait(for: "some results") {
                            $0.results.count >= before + 200
                        }
                    } catch {
                        let queues = try await place.stack.own?.broker.control(
                            ["list_queues", "--vhost", place.name, "name", "state", "leader", "messages"])
                        let logs = children.map { $0.capturedOutput.suffix(2_000) }.joined(separator: "\n")
                        throw WaitTimeout(
                            "results \(fleet.mailbox.now.results.count), queues \(queues ?? ""), jobs "
                                + "\(try await fleet.store.counts(subsystem: "gaia").mapValues(\.jobs)), logs:\n\(logs)"
                        )
                    }
                    try await fault()
                    try await publishing
                }
                let wanted = Set(keys.joined())
                let contents = try await fleet.mailbox.wait(for: "all results") { contents in
                    Set(contents.results.compactMap(\.key)).count >= wanted.count
                }
                #expect(Set(contents.results.compactMap(\.key)) == wanted)
                // After an outage a result can arrive twice, but with the same id.
                #expect(Set(contents.results.map(\.document)).count == wanted.count)
                let counts = try await fleet.store.counts(subsystem: "gaia")
                #expect(counts.mapValues(\.jobs) == [.succeeded: wanted.count])
                // Jobs that were published twice, because the first confirm was lost, are answered before the workers stop.
                // A queue that is still recovering reports no messages and no consumers.
                try await eventually("all repeats to be taken") { () async throws -> Bool in
                    guard let queue = try await place.withBroker({ try await $0.queueStatus("gaia.jobs.gaia") }) else {
                        return false
                    }
                    return queue.messages == 0 && queue.consumers > 0
                }
                for child in children.prefix(2) { #expect(try await child.stop(grace: testTimeout) == .exited(0)) }
                // A worker that stops returns the repeats that it has not claimed. The last worker gets them before this job.
                try await fleet.enqueuePatiently([try Job(NoopParameters(), key: "end")])
                try await fleet.mailbox.result(of: "end")
                #expect(try await children[2].stop(grace: testTimeout) == .exited(0))
                #expect(try await fleet.leftover(in: "gaia.jobs.gaia") == 0)
                #expect(try await place.ready(in: FleetBroker.deadQueue) == 0)
            }
        }
    }

    @Test("After the database is restarted and killed under load, every job has one result")
    func database() async throws {
        try await use { servers, place in
            try await underLoad(
                place,
                [
                    { try await servers.database.restart() },
                    {
                        try servers.database.kill()
                        try await servers.database.startAgain()
                    },
                ])
        }
    }

    @Test(
        "Handlers that wait for a hanging database end when the lease is lost, so their workers do not have to exit",
        .enabled(if: Features.standard.isOn("memory"), "it needs a built-in handler that uses the database"))
    func hangingDatabase() async throws {
        let calls: [String: @Sendable (JobContext) async throws -> Void] = [
            "confirm": { try await $0.confirmClaim() },
            "read": { try await $0.forEachUpstream { _ in } },
            "write-1": { try await $0.enqueue([Job(Work(), key: "child-1")]) },
            "write-2": { try await $0.enqueue([Job(Work(), key: "child-2")]) },
        ]
        let (recorder, isPaused) = (Recorder(), Gate())
        let calling = Work.definition(recorder) { _, context in
            try await isPaused.pass(within: testTimeout)
            try await calls[context.key]?(context)
            return ""
        }
        // Handlers get a fifth of the lease to end. That is less than a cancelled statement can take.
        let lease = Duration.seconds(24)
        try await use { servers, place in
            try await TestFleet.use(place, dispatchers: 1, definitions: [calling], configure: { $0.lease = lease }) {
                fleet in
                try await ProgramGroup.use(environment: place.environment) { programs in
                    // Built-in handlers have another pool.
                    let settings = [
                        "GAIA_WORKER_SUBSYSTEMS": "memory", "GAIA_WORKER_LEASE_MS": "\(lease.milliseconds)",
                    ]
                    let builtIn = try await programs.serve("worker", "built-in", settings)
                    for key in calls.keys {
                        try await fleet.enqueue(Work(), key: key)
                        try await recorder.awaitRun(of: key)
                    }
                    try await fleet.store.pool.withConnection { session in
                        try await session.script("begin; lock table gaia.memory")
                        let memory = Array(#"{"user": "ada", "content": "Has a cat"}"#.utf8)
                        try await fleet.enqueue([Job(type: "memory.store.v1", key: "cat", payload: memory)])
                        let waiters = PostgresStatement(
                            name: "waiters",
                            sql: "select from pg_locks where not granted and relation = 'gaia.memory'::regclass")
                        try await eventually("the handler to wait") { try await !session.execute(waiters).isEmpty }
                        try await servers.database.pause()
                        do {
                            defer { #expect(throws: Never.self) { try servers.database.resume() } }
                            isPaused.open()
                            #expect(try await builtIn.awaitOutput(containing: "lease lost", within: testTimeout))
                            #expect(try await builtIn.stop(grace: testTimeout) == .exited(0))
                            try await recorder.wait(for: "all handlers to end") { $0.allSatisfy { $0.end != nil } }
                        }
                        try await session.script("rollback")
                    }
                }
                for key in calls.keys + ["child-1", "child-2"] {
                    try await eventually("\(key) to succeed") { try await fleet.job(key)?.state == "succeeded" }
                }
            }
        }
    }

    @Test("A worker is not ready while the database or the broker is down, but stays alive", .long)
    func readiness() async throws {
        try await use { servers, place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                let worker = try await programs.serve("worker", "worker", AdminClient.listening)
                let page = try await AdminClient(of: worker)
                func comes(_ status: Int, _ part: String) async throws {
                    let word = status == 200 ? "pass" : "fail"
                    // On a busy machine any check can fail for a moment, because it runs out of time.
                    try await eventually("\(part) to make readiness \(status)") { () async throws -> Bool in
                        #expect(try await page.get("/livez").status == 200)
                        guard try await page.get("/readyz").status == status else { return false }
                        return try await page.health(part).document["status"] == .string(word)
                    }
                }
                try await comes(200, "database")
                try await servers.database.stopImmediately()
                try await comes(503, "database")
                try await servers.database.startAgain()
                try await comes(200, "database")
                try await servers.broker.stop()
                try await comes(503, "broker")
                try await eventually("the reason") {
                    try await page.get("/readyz?verbose").text.contains("[-]broker fail: no connection to the broker")
                }
                try await servers.broker.startAgain()
                try await comes(200, "broker")
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }

    @Test("If the broker rejects logins for a while, no process ends, and a running job runs once", .long)
    func refusedLogin() async throws {
        try await use { servers, place in
            let broker = servers.broker
            try await ProgramGroup.use(environment: place.environment) { programs in
                let processes = [
                    try await programs.serve("worker", "worker", AdminClient.listening),
                    try await programs.serve("dispatcher", "dispatcher", AdminClient.listening),
                ]
                var pages: [AdminClient] = []
                for process in processes { pages.append(try await AdminClient(of: process)) }
                for page in pages {
                    try await eventually("both to be ready") { try await page.get("/readyz").status == 200 }
                }
                try await TestFleet.use(place, workers: 0) { fleet in
                    let job = try Job(NoopParameters(ms: 8_000), key: "k")
                    try await fleet.enqueue([job])
                    try await eventually("the job to start") { () async throws -> Bool in
                        let state = try await fleet.job("k")?.state
                        return state == "running" || state == "succeeded"
                    }
                    _ = try await broker.control(["change_password", PrivateBroker.user, "another"])
                    let refusal: Result<Void, any Error>
                    do {
                        _ = try await broker.control(["close_all_connections", "--global", "test"])
                        for page in pages {
                            try await eventually("the rejected login to be reported") {
                                let answer = try await page.get("/readyz?verbose")
                                return answer.status == 503 && answer.text.contains("refused user gaia")
                            }
                        }
                        refusal = .success(())
                    } catch {
                        refusal = .failure(error)
                    }
                    _ = try await broker.control(["change_password", PrivateBroker.user, broker.password])
                    try refusal.get()
                    for page in pages {
                        try await eventually("both to be ready again") { try await page.get("/readyz").status == 200 }
                    }
                    try await eventually("the job to end") { try await fleet.job("k")?.state == "succeeded" }
                    #expect(try await fleet.job("k")?.attempt == 1)
                }
            }
        }
    }

    @Test("A result that a client waits for survives a restart of the broker, and the job runs once", .long)
    func awaitedResult() async throws {
        let (recorder, gate) = (Recorder(), Gate())
        let definition = Work.definition(recorder, timeout: .seconds(600)) { work, _ in
            try await gate.pass(within: .seconds(600))
            return work.text
        }
        try await use { servers, place in
            try await TestFleet.use(place, durable: true, dispatchers: 1, definitions: [definition]) { fleet in
                try await FleetClient(place.amqp, logger: testLogger).withConnection { client in
                    let handle = try await client.send(Work("kept"), key: "k")
                    async let awaited = handle.output(within: testTimeout * 3)
                    try await recorder.awaitRun(of: "k")
                    try await servers.broker.stop()
                    gate.open()
                    try await eventually("the job to end") { try await fleet.job("k")?.state == "succeeded" }
                    try await servers.broker.startAgain()
                    let output = try await awaited
                    #expect(output["text"]?.string == "kept")
                    #expect(recorder.runs.count == 1)
                }
            }
        }
    }

    @Test("During a broker alarm 'gaia enqueue' gives up, and 'gaia status' names the alarm", .long)
    func alarm() async throws {
        try await use { servers, place in
            _ = try await Program.run(try Program.gaia, ["topology", "apply"], environment: place.environment)
            _ = try await servers.broker.control(["set_disk_free_limit", "900000GB"])
            let enqueued = try await Program.run(
                try Program.gaia, ["enqueue", "--type", "gaia.noop.v1", "--timeout", "6s"],
                environment: place.environment)
            let status = try await Program.run(try Program.gaia, ["status", "--check"], environment: place.environment)
            _ = try await servers.broker.control(["set_disk_free_limit", "50MB"])
            #expect(enqueued.status == .exited(1), "\(enqueued.output)")
            #expect(status.status == .exited(1))
            #expect(
                status.output.contains("The broker is low on disk: all publishers are blocked. → "), "\(status.output)")
            try await eventually("the alarm to be over") {
                try await !Program.run(try Program.gaia, ["status"], environment: place.environment).output
                    .contains("low on disk")
            }
        }
    }

    @Test(
        "A queue that answers late is not taken for empty: its subsystem stays, and a person is erased from it", .long)
    func lateQueue() async throws {
        try await use { servers, place in
            @Sendable func gaia(_ arguments: String...) async throws -> Bool {
                try await Program.run(try Program.gaia, arguments, environment: place.environment).status == .exited(0)
            }
            try #require(try await gaia("subsystem", "add", "shop"))
            let queues = [FleetBroker.jobsQueue("shop"), FleetBroker.deadQueue]
            var messages = [Job(type: "shop.do.v1", key: "kept", payload: Array("{}".utf8)).message()]
            messages.append(Job(type: "shop.do.v1", key: "dead", payload: Array("{}".utf8), subject: "zoe").message())
            messages[1].exchange = FleetBroker.deadExchange
            let publisher = AMQPPublisher(configuration: place.amqp, publishTimeout: testTimeout, logger: testLogger)
            async let running: Void = publisher.run()
            #expect(await publisher.publish(messages) == [.confirmed, .confirmed])
            await publisher.close()
            try await running

            for queue in queues {
                try await stall(queue, in: place, on: servers)
                let isJobs = queue == queues[0]
                let hasSucceeded = try await isJobs ? gaia("subsystem", "remove", "shop") : gaia("forget", "zoe")
                if isJobs { #expect(!hasSucceeded) }
                // On a slow machine, the erasure can fail. It must not succeed without erasing.
                if hasSucceeded { #expect(try await place.withBroker { try await $0.get(queue) } == nil) }
            }
            try await eventually("the job to be in its queue") { try await place.ready(in: queues[0]) == 1 }
        }
    }

    @Test("Dead letters that are dropped while their queue is slow do not return", .long)
    func lateAcknowledgements() async throws {
        try await use { servers, place in
            try await TestFleet.use(place, workers: 0) { fleet in
                try await fleet.publish(
                    (1...100).map {
                        var message = Job(type: "shop.do.v1", key: "k\($0)", payload: Array("{}".utf8)).message()
                        message.exchange = FleetBroker.deadExchange
                        return message
                    })
                try await place.withBroker { broker in
                    let letters = try await DeadLetters(broker, fleet.store, atMost: 100, bytesMax: .max).messages
                    #expect(letters.count == 100)
                    try await stall(FleetBroker.deadQueue, in: place, on: servers)
                    try await DeadLetters.drop(letters.map(\.message), broker, fleet.store)
                }
                // The queue takes back the messages of the closed session after the first of these requests, at the latest.
                for _ in 1...2 {
                    #expect(try await place.withBroker { try await $0.get(FleetBroker.deadQueue) } == nil)
                }
            }
        }
    }

    /// Suspends the process of a queue for four seconds.
    private func stall(_ queue: String, in place: Isolated, on servers: Stack) async throws {
        _ = try await servers.broker.control([
            "eval",
            """
            {ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"\(place.name)">>, queue, <<"\(queue)">>)),
            sys:suspend(amqqueue:get_pid(Q), infinity),
            timer:apply_after(4000, sys, resume, [amqqueue:get_pid(Q), infinity]).
            """,
        ])
    }

    /// Waits until the check of the broker gives this reason. A check that only ran out of time does not count.
    private func awaitUnready(
        _ page: AdminClient, because words: String, beforeEachCheck: () async throws -> Void = {}
    ) async throws {
        try await eventually("the worker to report: \(words)") { () async throws -> Bool in
            try await beforeEachCheck()
            guard try await page.get("/readyz").status == 503 else { return false }
            return try await page.health("broker").document["reason"]?.string?.contains(words) == true
        }
    }

    @Test("A worker is not ready if the broker has lost its consumer without telling it", .long)
    func consumerLost() async throws {
        try await use { servers, place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                let worker = try await programs.serve("worker", "worker", AdminClient.listening)
                let page = try await AdminClient(of: worker)
                try await eventually("it to be ready") { try await page.get("/readyz").status == 200 }
                try await awaitUnready(page, because: "no consumer for gaia.jobs.gaia,") {
                    // A worker without a job renews its subscription from time to time, and could do that before it notices.
                    let queue = try await place.withBroker { try await $0.queueStatus("gaia.jobs.gaia") }
                    guard let queue, queue.consumers > 0 else { return }
                    // Like after a bug in the broker: the queue loses its consumer, and the client is not notified.
                    _ = try await servers.broker.control([
                        "eval",
                        """
                        {ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"\(place.name)">>, queue, <<"gaia.jobs.gaia">>)),
                        [{ok, _, _} = ra:process_command(amqqueue:get_pid(Q),
                            rabbit_fifo:make_checkout({element(2, C), element(1, C)}, cancel, #{}))
                         || C <- rabbit_amqqueue:consumers(Q)].
                        """,
                    ])
                }
                #expect(try await page.get("/livez").status == 200)
            }
        }
    }

    @Test("If one of two workers has lost its consumer, it notices that jobs wait and none arrive", .long)
    func oneConsumerLost() async throws {
        try await use { servers, place in
            try await ProgramGroup.use(environment: place.environment) { programs in
                var pages: [String: AdminClient] = [:]
                for name in ["lost", "busy"] {
                    let settings = ["GAIA_WORKER_SLOTS_DEFAULT": "2", "GAIA_WORKER_LEND_SLOTS": "false"]
                    let worker = try await programs.serve(
                        "worker", name, AdminClient.listening.merging(settings) { $1 })
                    pages[name] = try await AdminClient(of: worker)
                    guard name == "lost" else { continue }
                    // A worker without a job renews its subscription from time to time, and could do that before it notices.
                    try await TestFleet.use(place, workers: 0) { fleet in
                        try await fleet.enqueue([Job(NoopParameters(ms: 300_000), key: "first")])
                        try await eventually("the job to run") { try await fleet.job("first")?.state == "running" }
                    }
                }
                let (lost, busy) = (try #require(pages["lost"]), try #require(pages["busy"]))
                for page in [lost, busy] {
                    try await eventually("both to be ready") { try await page.get("/readyz").status == 200 }
                }
                _ = try await servers.broker.control([
                    "eval",
                    """
                    {ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"\(place.name)">>, queue, <<"gaia.jobs.gaia">>)),
                    [{ok, _, _} = ra:process_command(amqqueue:get_pid(Q),
                        rabbit_fifo:make_checkout({element(2, C), element(1, C)}, cancel, #{}))
                     || C <- rabbit_amqqueue:consumers(Q), binary:match(element(2, C), <<"lost">>) =/= nomatch].
                    """,
                ])
                // More jobs than the other worker prefetches, and each takes longer than the test.
                try await TestFleet.use(place, workers: 0) { fleet in
                    try await fleet.enqueue(try (1...500).map { try Job(NoopParameters(ms: 300_000), key: "k-\($0)") })
                }
                try await awaitUnready(lost, because: "jobs wait in gaia.jobs.gaia, but this worker gets none")
                try await busy.awaitOK("/readyz")
            }
        }
    }

    @Test("A worker that starts without a database waits for it", .long)
    func databaseLate() async throws {
        try await use { servers, place in
            try await servers.database.stopImmediately()
            try await ProgramGroup.use(environment: place.environment) { programs in
                let worker = try programs.start("worker", "worker", Self.patientStart)
                let isWaiting = try await worker.awaitOutput(
                    containing: "waiting for the database", within: testTimeout)
                #expect(isWaiting, "\(worker.capturedOutput)")
                try await servers.database.startAgain()
                let serves = try await worker.awaitOutput(containing: "worker serves", within: testTimeout)
                #expect(serves, "\(worker.capturedOutput)")
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }

    @Test("If the broker hangs, the ledger takes a job from HTTP, and the job runs once")
    func brokerSilent() async throws {
        try await use { servers, place in
            try await TestFleet.use(place, durable: true, workers: 0, dispatchers: 1) { fleet in
                try await ProgramGroup.use(environment: place.environment) { programs in
                    _ = try await programs.serve("worker", "worker")
                    try await HTTPInProcess.use(place) { configuration in
                        configuration.backendTimeout = .seconds(2)
                    } _: { address in
                        try await HTTPClient.use { http in
                            func post(_ key: String) async throws -> HTTPAnswer {
                                try await http.send(
                                    "POST", "http://\(address)/v1/jobs",
                                    body: #"{"type": "gaia.noop.v1", "key": "\#(key)", "payload": {}}"#)
                            }
                            // The short limit also applies to the database, and to a broker that works.
                            try await eventually("the broker to take a job") {
                                [200, 202].contains(try await post("before").status)
                            }
                            try await servers.broker.pause()
                            let said: Result<HTTPAnswer, any Error>
                            do {
                                said = .success(
                                    try await eventually("the ledger to take a job") {
                                        let answer = try await post("during")
                                        return answer.status == 503 ? nil : answer
                                    })
                            } catch { said = .failure(error) }
                            try servers.broker.resume()
                            let answer = try said.get()
                            #expect([200, 202].contains(answer.status), "\(answer)")
                        }
                    }
                    for key in ["before", "during"] { #expect(try await fleet.mailbox.result(of: key).attempt == 1) }
                    #expect(try await fleet.store.counts(subsystem: "gaia").mapValues(\.jobs) == [.succeeded: 2])
                }
            }
        }
    }

    /// This must be the first test that kills the broker. After a kill, RabbitMQ 3.10 sometimes leaves new quorum queues without
    /// a leader. The restart comes before the kill, because a kill soon after the declaration of a queue can have the same
    /// effect.
    @Test("After the broker is restarted and killed under load, every job has one result")
    func broker() async throws {
        try await use { servers, place in
            try await underLoad(
                place,
                [
                    { try await servers.broker.restart() },
                    {
                        try servers.broker.kill()
                        try await servers.broker.startAgain()
                    },
                ])
        }
    }

    @Test("A worker that starts without a broker waits for it", .long)
    func brokerLate() async throws {
        try await use { servers, place in
            try servers.broker.kill()
            try await ProgramGroup.use(environment: place.environment) { programs in
                let worker = try programs.start("worker", "worker", Self.patientStart)
                #expect(try await worker.awaitOutput(containing: "waiting for the broker", within: testTimeout))
                try await servers.broker.startAgain()
                #expect(try await worker.awaitOutput(containing: "worker serves", within: testTimeout))
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }
}

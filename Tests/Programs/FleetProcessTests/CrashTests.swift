import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStack
import FleetTestKit
import Glibc
import TestSupport
import Testing

/// Real worker processes that are killed, drained and paused. Their jobs are HTTP calls to a server in the test, which decides
/// when they end.
@Suite("The end of a worker", .wholeProduct, .serialized, .timeLimit(.minutes(30)))
struct CrashTests {
    private func call(_ target: HTTPTarget, _ key: String) -> Job {
        Job(type: "api.request.v1", key: key, payload: target.payload, replyTo: "reply")
    }

    /// Answers the first call when the gate opens, and all others at once.
    private func holdingFirst(
        _ gate: Gate, then status: Int = 200
    ) -> @Sendable (HTTPTarget.Request) async throws -> Int {
        { request in
            guard request.number == 1 else { return 200 }
            try await gate.pass()
            return status
        }
    }

    @Test("A program that ignores SIGTERM is killed before a lost lease ends", .long, arguments: [false, true])
    func slowProgram(hasTimedOut: Bool) async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                // Handlers have a fifth of the lease to end, which is less than the program's grace period.
                let place = "/tmp/gaia-trapped-\(fleet.place.name)"
                try #require(mkdir(place, 0o777) == 0 && chmod(place, 0o777) == 0)
                let commands = "{sh: {run: [/bin/sh], free_arguments: true, paths: ['\(place):rw']}}"
                let settings = ["GAIA_PROCESS_COMMANDS": commands, "GAIA_WORKER_LEASE_MS": "120000"]
                let worker = try await programs.serve("worker", "worker", settings)
                let mark = "\(place)/mark"
                defer {
                    unlink(mark)
                    rmdir(place)
                }
                let trap = hasTimedOut ? "trap ': >\(mark)' TERM" : "trap '' TERM; : >\(mark)"
                try await withRisingLimit(from: .seconds(5), until: "the program has set its trap") { limit in
                    let key = "k-\(limit.components.seconds)"
                    let payload = """
                        {"command": "sh", "arguments": ["-c", "\(trap); while :; do /bin/sleep 1000; done"],
                         "timeout_ms": \(hasTimedOut ? limit.components.seconds * 1_000 : 600_000), "grace_ms": 60000}
                        """
                    try await fleet.enqueue([Job(type: "process.run-once.v1", key: key, payload: Array(payload.utf8))])
                    try await eventually("the program to ignore SIGTERM, or to end") { () async throws -> Bool in
                        let state = try await fleet.job(key)?.state ?? "running"
                        return access(mark, F_OK) == 0 || state != "running"
                    }
                    return access(mark, F_OK) == 0
                }
                try await fleet.store.pool.script("select fixture.lose_workers()")
                try await eventually("a new epoch") {
                    try await fleet.store.askForReports()
                    return worker.capturedOutput.contains("claims jobs again") || !worker.isRunning
                }
                #expect(worker.capturedOutput.contains("claims jobs again"))
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }

    @Test("A worker that has lost its lease gets no new one if the schema has become too new for it")
    func outdated() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                let worker = try await programs.serve("worker", "old")
                try await fleet.place.withPool {
                    try await $0.script(
                        "update gaia.migration set oldest_release = '90.0.0'; select fixture.lose_workers()")
                }
                try await eventually("the worker's answer") {
                    try await fleet.store.askForReports()
                    return ["install 90.0.0 or later", "claims jobs again"].contains(
                        where: worker.capturedOutput.contains)
                }
                #expect(!worker.capturedOutput.contains("claims jobs again"))
                #expect(try await worker.stop(grace: testTimeout) == .exited(0))
            }
        }
    }

    @Test("The job of a killed worker runs on another worker before the lease is over, and has one result")
    func killed() async throws {
        let never = Gate()
        try await HTTPTarget.use(answer: holdingFirst(never)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    let first = try await programs.serve("worker", "first", ProgramGroup.endlessLease)
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the first call") { $0.count == 1 }
                    let second = try await programs.serve("worker", "second")
                    try first.signal(SIGKILL)
                    let requests = try await target.wait(for: "the second call") { $0.count == 2 }
                    #expect(requests.map(\.idempotencyKey) == ["k", "k"])

                    let reply = try await fleet.mailbox.reply("k")
                    #expect(reply.outcome == "succeeded")
                    // A lost worker is recorded but does not cost the job an attempt.
                    #expect(reply.attempt == 1)
                    let job = try #require(try await fleet.job("k"))
                    #expect((job.token, job.crashes) == (2, 1))
                    #expect(job.errors.contains("worker-lost"))
                    #expect(job.worker == "second")
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))
                    try await fleet.mailbox.result(of: "k")
                    #expect(Set(fleet.mailbox.now.results.map(\.id)) == ["api/k/succeeded"])
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
        never.open()
    }

    @Test("After SIGTERM, running jobs finish, prefetched ones go to other workers, and the exit status is 0")
    func drained() async throws {
        let gate = Gate()
        try await HTTPTarget.use(answer: holdingFirst(gate)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let first = try await programs.serve(
                        "worker", "first", ["GAIA_WORKER_SLOTS_DEFAULT": "1", "GAIA_WORKER_DRAIN_MS": "3600000"])
                    try await fleet.enqueue([call(target, "running")])
                    try await target.wait(for: "the first call") { $0.count == 1 }
                    let waiting = (1...4).map { "waiting-\($0)" }
                    try await fleet.enqueue(waiting.map { call(target, $0) })
                    try await eventually("the worker to have prefetched them") {
                        try await fleet.place.ready(in: "gaia.jobs.api") == 0
                    }

                    try first.signal(SIGTERM)
                    let second = try await programs.serve("worker", "second")
                    for key in waiting {
                        let reply = try await fleet.mailbox.reply(key)
                        #expect(reply.outcome == "succeeded")
                        #expect(reply.attempt == 1)
                    }
                    #expect(first.isRunning)
                    #expect(!fleet.mailbox.now.replies.contains { $0.key == "running" })
                    gate.open()
                    #expect(await first.exitStatus(within: testTimeout) == .exited(0))
                    let reply = try await fleet.mailbox.reply("running")
                    #expect(reply.outcome == "succeeded")
                    #expect(reply.attempt == 1)
                    #expect(target.requests.count == 5)
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
    }

    @Test("A job that does not end in the drain time runs on another worker, without losing an attempt")
    func drainTimeOver() async throws {
        let never = Gate()
        try await HTTPTarget.use(answer: holdingFirst(never)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let first = try await programs.serve("worker", "first", ["GAIA_WORKER_DRAIN_MS": "300"])
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the first call") { $0.count == 1 }
                    let second = try await programs.serve("worker", "second")
                    try first.signal(SIGTERM)
                    #expect(await first.exitStatus(within: testTimeout) == .exited(0))
                    let reply = try await fleet.mailbox.reply("k")
                    #expect(reply.outcome == "succeeded")
                    // The interrupted attempt does not count.
                    #expect(reply.attempt == 1)
                    let job = try #require(try await fleet.job("k"))
                    #expect(job.token == 2)
                    #expect(job.errors == "[]")
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
        never.open()
    }

    @Test("A second SIGTERM ends a draining worker at once", .long)
    func secondSignal() async throws {
        let never = Gate()
        try await HTTPTarget.use(answer: holdingFirst(never)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let worker = try await programs.serve("worker", "worker", ["GAIA_WORKER_DRAIN_MS": "3600000"])
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the call") { $0.count == 1 }
                    try worker.signal(SIGTERM)
                    #expect(try await worker.awaitOutput(containing: "another signal", within: testTimeout))
                    // The log line can appear just before the default signal handler is restored.
                    try await eventually("the worker to end") {
                        try worker.signal(SIGTERM)
                        return !worker.isRunning
                    }
                    #expect(await worker.exitStatus() == .signalled(SIGTERM))
                }
            }
        }
        never.open()
    }

    @Test("A worker paused for longer than its lease starts a new epoch, and another worker has run its job")
    func stalled() async throws {
        let gate = Gate()
        // The paused worker gets an error at the end. If it still owned the job, the job would be retried.
        try await HTTPTarget.use(answer: holdingFirst(gate, then: 500)) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let dispatcher = try await programs.serve("dispatcher", "dispatcher")
                    let first = try await programs.serve("worker", "first", fleet.settingsOfWorkerToStall)
                    try await fleet.enqueue([call(target, "k")])
                    try await target.wait(for: "the first call") { $0.count == 1 }
                    let second = try await programs.serve("worker", "second")

                    try await fleet.stall(first, named: "first")
                    let reply = try await fleet.mailbox.reply("k")
                    #expect(reply.outcome == "succeeded")
                    #expect(reply.attempt == 1)
                    try first.signal(SIGCONT)
                    gate.open()
                    try await eventually("a new epoch") {
                        // Its own lease is long, so it must be asked to renew it.
                        try await fleet.store.askForReports()
                        return first.capturedOutput.contains("epoch 3 claims jobs again")
                    }
                    #expect(try await second.stop(grace: testTimeout) == .exited(0))
                    try await fleet.enqueue([call(target, "next")])
                    #expect(try await fleet.mailbox.reply("next").outcome == "succeeded")
                    #expect(try await fleet.job("next")?.worker == "first")
                    #expect(try await first.stop(grace: testTimeout) == .exited(0))
                    #expect(try await dispatcher.stop(grace: testTimeout) == .exited(0))

                    let job = try #require(try await fleet.job("k"))
                    #expect(job.state == "succeeded")
                    #expect(job.output != nil)
                    #expect(job.token == 2)
                    #expect(job.worker == "second")
                    #expect(job.errors.contains("worker-lost"))
                    #expect(target.requests.map(\.idempotencyKey) == ["k", "k", "next"])
                    for key in ["k", "next"] { try await fleet.mailbox.result(of: key) }
                    #expect(Set(fleet.mailbox.now.results.map(\.id)) == ["api/k/succeeded", "api/next/succeeded"])
                    #expect(try await fleet.leftover(in: "gaia.jobs.api") == 0)
                }
            }
        }
    }
}

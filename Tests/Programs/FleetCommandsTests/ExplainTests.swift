import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Foundation
import Glibc
import Synchronization
import TestSupport
import Testing

/// Every answer of `gaia job explain`, each in a real situation.
@Suite("Explaining a job", .wholeProduct, .timeLimit(.minutes(30)))
struct ExplainTests {
    @Test("All times of a job have one form, whatever time zone the session had that wrote them", .long)
    func times() async throws {
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            try await fleet.store.pool.script(
                """
                begin; set local timezone = 'Asia/Kolkata';
                select gaia.enqueue('test.work.v1', '{}', 'one', delay => '1 hour'); select gaia.cancel('test', 'one'); commit
                """)
            for command in [["show"], ["show", "--json"], ["explain"]] {
                let output = try await Program.run(
                    try Program.gaia, ["job"] + command + ["one"], environment: fleet.place.environment
                ).output
                let times = output.matches(of: /\d{4}-\d\d-\d\d[T ][\d:.+Z-]+/).map(\.output)
                #expect(times.count >= 3, "\(output)")
                #expect(times.allSatisfy { $0.wholeMatch(of: /.{10}T\d\d:\d\d:\d\d\.\d{6}Z/) != nil }, "\(output)")
            }
        }
    }

    private struct Explanation: Decodable {
        struct TimelineEntry: Decodable { let at, what: String }
        let job, cause, sentence: String
        let timeline: [TimelineEntry]
    }

    /// The explanation with this cause, or the only one.
    private func explain(_ fleet: TestFleet, _ key: String, cause: String? = nil) async throws -> Explanation {
        let (status, output) = try await Program.run(
            try Program.gaia, ["job", "explain", key, "--json"], environment: fleet.place.environment)
        guard case .exited(0) = status else {
            throw WaitTimeout("gaia job explain \(key) ended by \(status): \(output)")
        }
        let all = try JSONDecoder().decode([Explanation].self, from: Data(output.utf8))
        return try #require(all.first { cause == nil || $0.cause == cause }, "\(output)")
    }

    private func failing(_ recorder: Recorder, _ failure: JobFailure) -> JobDefinition {
        Work.definition(recorder, retry: RetryPolicy(backoff: .fixed(.seconds(3_600)), attemptsMax: 3)) { _, _ in
            throw failure
        }
    }

    private let identity = JobIdentity(subsystem: "test", key: "k")

    @Test("Jobs that have ended: succeeded, discarded, cancelled, indeterminate")
    func ended() async throws {
        let recorder = Recorder()
        let deciding = Work.definition(recorder) { work, _ in
            switch work.text {
            case "fail": throw JobFailure(.permanent, code: "no-such-page", message: "page 4 is gone")
            case "doubt": throw JobFailure(.unsafe, code: "half-done", message: "the line broke")
            case "typo": throw JobFailure(.permanent, code: "payload.invalid", message: "no member 'page'")
            case "hint": throw JobFailure(.permanent, code: "no-root", message: "to see the roots: gaia root list")
            default: return work.text
            }
        }
        try await TestFleet.use(dispatchers: 1, definitions: [deciding]) { fleet in
            for text in ["good", "fail", "doubt", "typo", "hint"] { try await fleet.enqueue(Work(text), key: text) }
            _ = try await fleet.store.cancel(JobIdentity(subsystem: "test", key: "off"), reason: "the bell rang")
            try await fleet.enqueue(Work("off"), key: "off")
            for (key, cause, words) in [
                ("good", "succeeded", "in attempt 1"),
                ("fail", "discarded", "gaia job retry test/fail"),
                // A period would be pasted with the command.
                ("hint", "discarded", "gaia root list; "),
                ("typo", "discarded", "gaia job retry test/typo --payload JSON"),
                ("doubt", "indeterminate", "gaia job resolve test/doubt"), ("off", "cancelled", "the bell rang"),
            ] {
                _ = try await fleet.mailbox.reply(key)
                let explanation = try await explain(fleet, key)
                #expect(explanation.cause == cause && explanation.sentence.contains(words), "\(explanation)")
                #expect(explanation.job == "test/\(key)")
            }
            let timeline = try await explain(fleet, "fail").timeline
            #expect(timeline.map(\.at) == timeline.map(\.at).sorted())
            for word in ["published", "claimed on worker-", "in the queue", "page 4 is gone", "discarded"] {
                #expect(timeline.contains { $0.what.contains(word) }, "\(timeline)")
            }
        }
    }

    @Test("Jobs that wait: for a retry, a rate limit, their due time, a dispatcher, or a paused type", .long)
    func waiting() async throws {
        let recorder = Recorder()
        let deciding = Work.definition(
            recorder, retry: RetryPolicy(backoff: .fixed(.seconds(3_600)), attemptsMax: 3)
        ) { work, _ in
            throw JobFailure(
                work.text == "busy" ? .throttled(retryAfter: .seconds(3_600)) : .transient, code: work.text,
                message: "not now")
        }
        try await TestFleet.use(definitions: [deciding]) { fleet in
            let dispatcher = try await fleet.addDispatcher()
            try await eventually("a leader") { try await fleet.store.leader()?.leads == true }
            for key in ["flaky", "busy"] {
                try await fleet.enqueue(Work(key), key: key)
                try await eventually("\(key) to wait") { try await fleet.job(key)?.state == "retrying" }
            }
            let later = Job(type: Work.type, key: "later", payload: Array(#"{"text":"x"}"#.utf8))
            _ = try await fleet.store.schedule(
                [JobDocument(job: later, payload: #"{"text":"x"}"#, delay: .seconds(3_600))])
            for (key, cause, words) in [
                ("flaky", "retrying", "attempt (2 of 3)"), ("busy", "rate-limited", "it was rate limited"),
                ("later", "scheduled", "It is scheduled to run"),
            ] {
                let explanation = try await explain(fleet, key)
                #expect(explanation.cause == cause && explanation.sentence.contains(words), "\(explanation)")
                #expect(!explanation.sentence.contains("no leader"))
            }
            #expect(try await fleet.store.pause("test", reason: "an upgrade"))
            let paused = try await explain(fleet, "flaky")
            #expect(paused.cause == "paused" && paused.sentence.contains("an upgrade"), "\(paused)")
            #expect(try await fleet.store.resume("test"))

            try await dispatcher.stop()
            try await eventually("no leader") { try await fleet.store.leader()?.leads == false }
            #expect(try await explain(fleet, "flaky").sentence.contains("start gaia dispatcher"))
            try await fleet.store.pool.script(#"select gaia.enqueue('test.work.v1', '{"text": "x"}', 'due')"#)
            #expect(try await explain(fleet, "due").cause == "no-leader")
        }
    }

    @Test("A job that waits for a delay or a snooze has not failed, whatever happened to it before", .long)
    func waitingAfterErrors() async throws {
        let hasFailed = Atomic(false)
        let snoozing = Work.definition(Recorder()) { _, _ in
            if hasFailed.exchange(true, ordering: .relaxed) { throw JobSnooze(for: .seconds(6_600)) }
            throw JobFailure(.transient, code: "flaky", message: "not now")
        }
        try await TestFleet.use(dispatchers: 1, definitions: [snoozing]) { fleet in
            try await fleet.enqueue(Work("x"), key: "snoozed")
            try await eventually("the snooze") { try await fleet.job("snoozed")?.state == "scheduled" }
            let revived = JobIdentity(subsystem: "test", key: "revived")
            try await fleet.store.pool.script(
                #"select gaia.enqueue('test.work.v1', '{"text": "x"}', 'revived', interval '110 minutes')"#)
            _ = try await fleet.store.cancel(revived, reason: "a mistake")
            _ = try await fleet.store.retry(revived)
            for key in ["snoozed", "revived"] {
                let explanation = try await explain(fleet, key)
                #expect(explanation.cause == "scheduled", "\(explanation)")
                #expect(explanation.sentence.contains(#/It is scheduled to run in \d+ min/#), "\(explanation)")
            }
        }
    }

    @Test("Running jobs: with progress, waiting for a lock, or being cancelled", .long)
    func running() async throws {
        let recorder = Recorder()
        let gate = Gate()
        let locking = Work.definition(recorder) { work, context in
            if work.text == "deaf" {
                context.progress(0.25, "a quarter")
                await gate.passIgnoringCancellation()
                return ""
            }
            return try await context.withLock("printer", within: testTimeout) { _ in
                try await gate.pass()
                return work.text
            }
        }
        try await TestFleet.use(definitions: [locking]) { fleet in
            try await fleet.enqueue(Work("first"), key: "first")
            try await eventually("the lock to be held") { try await fleet.store.locks().count == 1 }
            try await fleet.enqueue(Work("second"), key: "second")
            try await fleet.enqueue(Work("deaf"), key: "deaf")
            try await eventually("the second to wait") { try await fleet.store.locks().first?.waiters == 1 }
            let holder = try await explain(fleet, "first")
            #expect(holder.cause == "running" && holder.sentence.contains("holding printer"), "\(holder)")
            let waiter = try await explain(fleet, "second")
            #expect(
                waiter.cause == "waiting-for-lock"
                    && waiter.sentence.contains("'printer', held by test/first on worker-"), "\(waiter)")
            try await eventually("progress to be written") { try await fleet.job("deaf")?.progress != nil }
            let busy = try await explain(fleet, "deaf")
            #expect(busy.cause == "running" && busy.sentence.contains("25 % done (a quarter)"), "\(busy)")
            // The worker reports a cancelled handler after a few seconds. It reads only recent requests, so with an
            // old one the job stays as it is, however long the command takes.
            try await fleet.store.pool.script(
                "select fixture.add_cancellation('deaf', 'enough', now() - interval '1 hour')")
            let told = try await explain(fleet, "deaf")
            #expect(told.cause == "cancelling" && told.sentence.contains("enough"), "\(told)")
            try await fleet.store.pool.script("select fixture.set_time('cancel requested', now())")
            try await eventually("the handler to be reported") {
                try await explain(fleet, "deaf").cause == "not-stopping"
            }
            gate.open()
            for key in ["first", "second"] { _ = try await fleet.mailbox.reply(key) }
        }
    }

    @Test("A job whose worker was killed, before and after the lease has ended", .long)
    func lost() async throws {
        try await HTTPTarget.use(answer: { _ in 200 }) { target in
            try await TestFleet.use(workers: 0) { fleet in
                try await ProgramGroup.use(environment: fleet.place.environment) { programs in
                    let worker = try await programs.serve("worker", "victim", ["GAIA_FAULT_POINT": "running:k"])
                    let job = Job(type: "api.request.v1", key: "k", payload: Array(#"{"url":"\#(target.url)"}"#.utf8))
                    try await fleet.enqueue([job])
                    #expect(await worker.exitStatus(within: testTimeout) == .signalled(SIGKILL))
                    try await eventually("its session to end") {
                        try await explain(fleet, "k").cause == "worker-silent"
                    }
                    try await fleet.place.withPool {
                        try await $0.script("select fixture.mark_gone(), fixture.raise_epoch(1)")
                    }
                    let lost = try await explain(fleet, "api/k", cause: "worker-lost")
                    #expect(lost.sentence.contains("Attempt 1 on victim was lost"), "\(lost)")
                }
            }
        }
    }

    @Test("Jobs that no worker has claimed: no queue, no consumer, behind others, or dead-lettered", .long)
    func unclaimed() async throws {
        let recorder = Recorder()
        try await TestFleet.use(workers: 0) { fleet in
            #expect(try await explain(fleet, "nowhere/k").cause == "no-queue")
            try await fleet.addWorker([Work.definition(recorder)])
            try await fleet.stopFirstWorker()
            try await fleet.enqueue(Work("a"), key: "k")
            // RabbitMQ reports no messages and no consumers if a queue does not answer at once.
            try await eventually("a message without a consumer") { () async throws -> Bool in
                let waiting = try await explain(fleet, "test/k")
                return waiting.cause == "no-consumer" && waiting.sentence.contains("gaia.jobs.test has 1 message,")
            }

            try await fleet.addWorker([Work.definition(recorder)])
            _ = try await fleet.mailbox.reply("k")
            try await eventually("a queue with a consumer") { try await explain(fleet, "test/other").cause == "queued" }
            // Another payload with the same key, and a type without a handler.
            try await fleet.enqueue(Work("another"), key: "k")
            try await fleet.mailbox.wait(for: "both answers") { $0.replies.count { $0.correlationID == "k" } == 2 }
            try await eventually("the dead letter") { try await fleet.place.ready(in: FleetBroker.deadQueue) == 1 }
            let conflict = try await explain(fleet, "k", cause: "conflict")
            #expect(conflict.sentence.contains("gaia dead show test/k"), "\(conflict)")
            #expect(try await explain(fleet, "k", cause: "succeeded").job == "test/k")
            var lost = try Job(Work("a"), key: "lost").message()
            lost.routingKey = "nowhere.do.v1"
            lost.properties.type = "nowhere.do.v1"
            try await fleet.publish([lost])
            #expect(try await explain(fleet, "lost").cause == "unroutable")
        }
    }

    @Test("For an unknown job the exit status is 66")
    func nothing() async throws {
        try await TestFleet.use(workers: 0) { fleet in
            let (status, output) = try await Program.run(
                try Program.gaia, ["job", "explain", "k"], environment: fleet.place.environment)
            #expect(status == .exited(66) && output.contains("was found"))
        }
    }
}

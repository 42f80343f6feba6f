import FleetModel
import FleetStore
import FleetTestKit
import FleetWorker
import Foundation
import Glibc
import PostgresClient
import TestSupport
import Testing

/// Tests `context.limits` with workers in this process.
@Suite("Limits in handlers", .timeLimit(.minutes(30)))
struct HandlerLimitTests {
    @Test("Jobs on four workers share a rate limit, and none is lost", .long)
    func rate() async throws {
        let used = ObservedValue<[ContinuousClock.Instant]>([])
        let definition = Work.definition(Recorder()) { work, context in
            try await context.limits.spend(1, of: "mail", within: testTimeout)
            used.update { $0.append(.now) }
            return work.text
        }
        try await TestFleet.use(workers: 0) { fleet in
            // Set before the workers start, so that they know it from the start.
            try await fleet.store.setLimit("mail", rate: 100)
            for _ in 0..<4 { try await fleet.addWorker([definition]) { $0.slotsDefault = 50 } }
            let begin = ContinuousClock.now
            let jobs = try (0..<400).map { try Job(Work("x"), key: "k\($0)", replyTo: fleet.mailbox.replyQueue) }
            try await fleet.enqueue(jobs)
            try await used.wait(for: "all jobs") { $0.count >= 400 }
            let took = (ContinuousClock.now - begin) / .seconds(1)
            // The first ten are a burst. `bench limits` measures how exact the rate is.
            #expect(took > 3.6, "\(took) s for 400 at 100 a second")
        }
    }

    @Test("Jobs on four workers use all permits of a concurrency limit, and never more")
    func permits() async throws {
        let inside = ObservedValue((now: 0, most: 0))
        let definition = Work.definition(Recorder()) { work, context in
            try await context.limits.withPermit("seat", within: testTimeout) {
                inside.update {
                    $0.now += 1
                    $0.most = max($0.most, $0.now)
                }
                try await inside.wait(for: "all permits to be in use") { $0.most >= 3 }
                // Gives a fourth job the chance to enter.
                try await Task.sleep(for: .milliseconds(20))
                inside.update { $0.now -= 1 }
                return work.text
            }
        }
        try await TestFleet.use(workers: 0) { fleet in
            // Set before the workers start, so that they know it from the start.
            try await fleet.store.setLimit("seat", rate: nil, concurrency: 3)
            for _ in 0..<4 { try await fleet.addWorker([definition]) }
            let jobs = try (0..<80).map { try Job(Work("x"), key: "k\($0)", replyTo: fleet.mailbox.replyQueue) }
            try await fleet.enqueue(jobs)
            for number in 0..<80 { #expect(try await fleet.mailbox.reply("k\(number)").outcome == "succeeded") }
            try await eventually("all permits to be free") {
                try await fleet.store.limits().allSatisfy { $0.held == 0 }
            }
        }
        #expect(inside.value.most == 3)
    }

    @Test("A job can close a host for all workers. Jobs that need it wait without losing an attempt")
    func closing() async throws {
        let definition = Work.definition(Recorder(), retry: RetryPolicy(attemptsMax: 1)) { work, context in
            if work.text == "close" {
                context.limits.close("host.a", for: .seconds(3_600))
            } else {
                try await context.limits.spend(1, of: "host.\(work.text)", within: .seconds(5))
            }
            return work.text
        }
        try await TestFleet.use(workers: 4, dispatchers: 1, definitions: [definition]) { fleet in
            try await fleet.enqueue(Work("close"), key: "close")
            #expect(try await fleet.mailbox.reply("close").outcome == "succeeded")
            try await eventually("the closed host to be stored") { try await !fleet.store.limitRules().closed.isEmpty }
            // Every worker knows this within a second.
            try await eventually("every worker to postpone its jobs") {
                let probes = try (0..<8).map { _ in try Job(Work("a"), key: "probe-\(UInt32.random(in: 0 ... .max))") }
                try await fleet.enqueue(probes)
                var isRefused = true
                for probe in probes {
                    let state = try await eventually("\(probe.key) to be settled") { () -> String? in
                        let job = try await fleet.job(probe.key)
                        return job.flatMap {
                            ["succeeded", "queued"].contains($0.state) && $0.token > 0 ? $0.state : nil
                        }
                    }
                    if state == "succeeded" { isRefused = false }
                }
                return isRefused
            }
            for number in 0..<20 { try await fleet.enqueue(Work("b"), key: "b\(number)") }
            for number in 0..<20 { #expect(try await fleet.mailbox.reply("b\(number)").outcome == "succeeded") }
            try await fleet.enqueue(Work("a"), key: "a")
            try await eventually("it to be put off") {
                let job = try await fleet.job("a")
                return job?.state == "queued" && job?.errors == "[]" && job?.attempt == 0 && job?.token ?? 0 > 0
            }
            #expect(try await fleet.store.openLimit("host.a"))
            #expect(try await fleet.mailbox.reply("a").outcome == "succeeded")
        }
    }

    @Test(
        "Jobs that wait for a limit leave their slots to others, and run when it is lifted", .long,
        arguments: [true, false])
    func slots(isRate: Bool) async throws {
        let (holds, gate) = (Gate(), Gate())
        let definition = Work.definition(Recorder(), retry: RetryPolicy(attemptsMax: 1)) { work, context in
            if work.text == "free" { return work.text }
            // The first job must get the only unit or permit, even from a slow database.
            let wait: Duration? = work.text == "first" ? testTimeout : nil
            if let wait {
                try await context.limits.spend(1, of: "scarce", within: wait)
            } else {
                try await context.limits.spend(1, of: "scarce")
            }
            try await context.limits.withPermit("scarce", within: wait) {
                holds.open()
                if !isRate { await gate.passIgnoringCancellation() }
            }
            return work.text
        }
        try await TestFleet.use(workers: 0, dispatchers: 1) { fleet in
            defer { gate.open() }
            try await fleet.store.setLimit("scarce", rate: isRate ? 0.0001 : nil, concurrency: isRate ? nil : 1)
            try await fleet.addWorker([definition]) { $0.slotsDefault = 4 }
            let jobs = try (0..<40).map {
                try Job(Work($0 == 0 ? "first" : "x"), key: "k\($0)", replyTo: fleet.mailbox.replyQueue)
            }
            try await fleet.enqueue([jobs[0]])
            try await holds.pass()
            try await fleet.enqueue(Array(jobs.dropFirst()))
            try await fleet.enqueue(Work("free"), key: "free")
            #expect(try await fleet.mailbox.reply("free").outcome == "succeeded")
            try await eventually("all but one to wait in the backlog") {
                try await fleet.store.limits().first?.waiting == 39
            }
            gate.open()
            #expect(try await fleet.store.removeLimit("scarce"))
            for job in jobs {
                #expect(try await fleet.mailbox.reply(job.key).outcome == "succeeded")
                let record = try #require(try await fleet.job(job.key))
                #expect(record.attempt == 1 && record.errors == "[]")
            }
        }
    }

    @Test("A handler gets neither units nor a permit of a limit that the fleet applies before a job starts")
    func reserved() async throws {
        let definition = Work.definition(Recorder()) { work, context in
            if work.text.hasPrefix("subsystem.") { return try await context.limits.withPermit(work.text) { work.text } }
            try await context.limits.spend(1, of: work.text)
            return work.text
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            for name in ["subsystem.test", "type.test.work.v1", "subject.test.ada"] {
                try await fleet.enqueue(Work(name), key: name)
                #expect(try await fleet.mailbox.reply(name).outcome == "discarded")
                let job = try #require(try await fleet.job(name))
                #expect(job.errors.contains("limit.reserved"))
            }
        }
    }

    @Test("An attempt that may have lost its job gets an error when it asks for a limit, before its effect")
    func confirmation() async throws {
        let gate = Gate()
        let answers = ObservedValue<[String]>([])
        let definition = Work.definition(Recorder()) { work, context in
            try await context.confirmClaim()
            answers.update { $0.append("ours") }
            await gate.passIgnoringCancellation()
            do {
                // In a separate task, because the worker may notice the loss first and cancel this one.
                try await Task { try await context.confirmClaim() }.value
                answers.update { $0.append("ours") }
            } catch let lost as ClaimLost {
                answers.update { $0.append("lost") }
                throw lost
            }
            return work.text
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            try await fleet.enqueue(Work("x"), key: "k")
            try await answers.wait(for: "the first answer") { $0 == ["ours"] }
            let worker = try #require(try await fleet.store.workers().first)
            try await fleet.place.withPool { pool in
                try await pool.script("select fixture.raise_epoch(1, \(worker.id))")
            }
            gate.open()
            try await answers.wait(for: "the second answer") { $0.prefix(2) == ["ours", "lost"] }
        }
    }
}

/// Events about the users for whom jobs run.
@Suite("Events for the subject of a job", .timeLimit(.minutes(30)))
struct SubjectEventTests {
    @Test("A job with a subject publishes whether it succeeded, was retried, failed or was slow")
    func events() async throws {
        let definition = Work.definition(
            Recorder(), retry: RetryPolicy(backoff: .fixed(.milliseconds(20)), attemptsMax: 2)
        ) { work, context in
            switch work.text {
            case "retried" where context.attempt == 1: throw JobFailure(.transient, code: "t", message: "once more")
            case "failed": throw JobFailure(.permanent, code: "p", message: "never")
            case "slow": try await Task.sleep(for: .milliseconds(700))
            default: break
            }
            return work.text
        }
        try await TestFleet.use(
            dispatchers: 1, definitions: [definition], configure: { $0.slow = noTimeLimit }
        ) { fleet in
            func job(_ text: String, subject: String?) throws -> Job {
                try Job(Work(text), key: text, replyTo: fleet.mailbox.replyQueue, subject: subject)
            }
            try await fleet.enqueue([
                try job("done", subject: "user/1"), try job("failed", subject: "user/1"),
                try job("silent", subject: nil),
            ])
            for key in ["done", "failed", "silent"] { try await fleet.mailbox.reply(key) }
            try await fleet.enqueue([try job("retried", subject: "user/3")])
            #expect(try await fleet.mailbox.reply("retried").outcome == "succeeded")
            try await fleet.stopFirstWorker()
            try await fleet.addWorker([definition]) { $0.slow = .milliseconds(600) }
            try await fleet.enqueue([try job("slow", subject: "user/2")])
            let letters = try await fleet.mailbox.wait(for: "the last events") { contents in
                contents.events.count { $0.type?.hasPrefix("gaia.subject.") == true && $0.key == "slow" } >= 2
            }.events.filter { $0.type?.hasPrefix("gaia.subject.") == true }
            var told: [String: Set<String>] = [:]
            for letter in letters {
                told[letter.key ?? "", default: []].insert(
                    String(letter.type?.dropFirst("gaia.subject.".count) ?? ""))
                #expect(letter.delivery.routingKey == letter.type.map { String($0.dropFirst("gaia.".count)) })
            }
            #expect(told["done"] == ["done"])
            #expect(told["failed"] == ["failed"])
            #expect(told["slow"] == ["done", "slow"])
            #expect(told["retried"]?.isSuperset(of: ["retried", "done"]) == true)
            #expect(told["silent"] == nil)
            let slow = try #require(letters.first { $0.type == "gaia.subject.slow" && $0.key == "slow" })
            #expect(slow.document["subject"]?.string == "slow" && slow.document["data"]?["for"] == nil)
            #expect((slow.document["data"]?["took_ms"]?.int ?? 0) >= 700)
        }
    }

    @Test("The delay of a job does not count as slow", .long)
    func later() async throws {
        let definition = Work.definition(Recorder())
        try await TestFleet.use(
            dispatchers: 1, definitions: [definition], configure: { $0.slow = noTimeLimit }
        ) { fleet in
            // As if its delay had been two hours.
            try await fleet.store.pool.script(
                """
                select gaia.enqueue('test.work.v1', '{"text": "x"}', 'k', delay => interval '1 ms', subject => 'user/1');
                select fixture.age('job created', '2 hours');
                """)
            let letters = try await fleet.mailbox.wait(for: "its event") { contents in
                contents.events.contains { $0.type == "gaia.subject.done" }
            }.events
            #expect(!letters.contains { $0.type == "gaia.subject.slow" })
        }
    }
}

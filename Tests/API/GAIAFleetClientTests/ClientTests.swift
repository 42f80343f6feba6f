import AMQPClient
import FeatureTestKit
import FleetBroker
import FleetChaos
import FleetModel
import FleetTestKit
import GAIAFleetClient
import TestSupport
import Testing

/// ``Work`` with its output.
private struct Typed<Output: Decodable & Sendable>: JobParameters {
    static var type: JobType { Work.type }
    var text: String
}

private func work(_ text: String) -> Typed<Done> { Typed(text: text) }

private struct Stray: JobParameters {
    static let type: JobType = "nowhere.stray.v1"
}

/// Notes its calls, and adds its name to the subject.
private struct Noting: JobMiddleware {
    let name: String
    let notes: ObservedValue<[String]>

    func send(_ jobs: [Job], next: ([Job]) async throws -> Void) async throws {
        var jobs = jobs
        for index in jobs.indices { jobs[index].subject = (jobs[index].subject ?? "") + name }
        try await next(jobs)
    }

    func run(_ context: JobContext, next: () async throws -> RawJSON) async throws -> RawJSON {
        notes.update { $0.append("\(name) before \(context.subject ?? "")") }
        defer { notes.update { $0.append("\(name) after") } }
        return try await next()
    }
}

private func client(_ amqp: AMQPConfiguration, _ middleware: [any JobMiddleware] = []) -> FleetClient {
    FleetClient(amqp, middleware: middleware, timeout: testTimeout, logger: testLogger)
}

private func thrown(_ body: () async throws -> Void) async throws -> FleetClientError? {
    do { try await body() } catch let error as FleetClientError { return error }
    return nil
}

private func identity(_ key: String) -> JobIdentity { JobIdentity(subsystem: Work.type.subsystem, key: key) }

@Suite("The Swift client", .wholeProduct, .timeLimit(.minutes(30)))
struct ClientTests {
    let recorder = Recorder()

    @Test("With only a producer's permissions, it gets typed outputs in order, and a repeat runs nothing")
    func outputs() async throws {
        try await TestFleet.use(definitions: [Work.definition(recorder)]) { fleet in
            try await RestrictedUsers.use(fleet.place, subsystems: ["test"]) { users in
                try await client(try users.amqp(.producer)).withConnection { client in
                    let texts = (0..<600).map { "text \($0)" }
                    let handles = try await client.send(texts.map { (work($0), $0) })
                    #expect(try await handles.values(within: testTimeout).map(\.text) == texts)
                    #expect(try await handles[7].value(within: .zero).text == "text 7")
                    let again = try await client.send(work("text 7"), key: "text 7")
                    #expect(try await again.value(within: testTimeout).text == "text 7")
                    try await fleet.store.removeDetails()
                    let late = try await client.send(work("text 8"), key: "text 8")
                    await #expect(throws: FleetClientError.outputRemoved(late.identity)) {
                        try await late.output(within: testTimeout)
                    }
                    #expect(recorder.runs.count == texts.count)
                }
            }
        }
    }

    @Test("With only a producer's permissions, it sends signals, also before their job")
    func signals() async throws {
        let name = JobSignal<String>("name")
        let definition = Work.definition(recorder) { _, context in
            let person = try await context.signal(name)
            return person + (try await context.signal(JobSignal<RawJSON>("go")).text)
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            try await RestrictedUsers.use(fleet.place, subsystems: ["test"]) { users in
                try await client(try users.amqp(.producer)).withConnection { client in
                    for _ in 1...2 { try await client.handle(identity("k")).signal(name, "ada ") }
                    let handle = try await client.send(work(""), key: "k")
                    try await handle.signal(JobSignal<Void>("go"))
                    #expect(try await handle.value(within: testTimeout).text == "ada null")
                    guard
                        case .rejected(_, "job_ended", _)? = try await thrown({
                            try await handle.signal(JobSignal<Void>("late"))
                        }),
                        case .invalid? = try await thrown({ try await handle.signal(JobSignal<Void>("a/b")) })
                    else { throw WaitTimeout("the signals were not refused") }
                }
            }
        }
    }

    @Test("It adds a schedule with the options of its jobs, and refuses options that cannot apply")
    func schedule() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await client(fleet.place.amqp).withConnection { client in
                let options = JobOptions(deadline: .seconds(90), attemptsMax: 3)
                let bell = JobSchedule("bell", cron: "@yearly", work("a"), overlap: .wait, options: options)
                for _ in 0..<2 { try await client.schedule(bell) }
                let stored = try #require(try await fleet.store.schedule(named: "bell"))
                #expect(stored.overlap == "wait" && stored.jobOptions.deadline == .seconds(90))
                #expect(stored.jobOptions.attemptsMax == 3 && stored.jobOptions.replyTo == nil)
                let error = try await thrown {
                    try await client.schedule(
                        JobSchedule("late", cron: "@yearly", work("a"), options: JobOptions(delay: .seconds(1))))
                }
                #expect("\(String(describing: error))".contains("cannot be combined"))
            }
        }
    }

    @Test(
        "The jobs of a group run in the order of the call, and a repeat gets the result. The mode fifo refuses them at once"
    )
    func group() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await client(fleet.place.amqp).withConnection { client in
                let options = JobOptions(priority: 3, group: JobGroup("g"))
                let refused = try await thrown { try await client.send(work("a"), key: "a", options: options) }
                #expect(refused?.description.contains("gaia subsystem set test --mode fair") == true)
                let invalid = try await thrown {
                    try await client.send(work("a"), key: "a", options: JobOptions(priority: 101))
                }
                #expect(invalid?.description.contains("from -100 to 100") == true)

                try await fleet.store.setMode(.fair, of: "test")
                let keys = (0..<20).reversed().map { "\($0)" }
                for _ in 0..<2 {
                    let handles = try await client.send(keys.map { (work($0), $0) }, options: options)
                    #expect(try await handles.values(within: testTimeout).map(\.text) == keys)
                }
                #expect(recorder.runs.map(\.context.key) == keys)
            }
        }
    }

    @Test("After a job of a group was not enqueued, the later parts of a request leave out that group")
    func gaps() async throws {
        let documents = [("a1", "a"), ("b1", "b"), ("a2", "a"), ("b2", "b")].map { key, group in
            JobDocument(
                job: Job(type: Work.type, key: key, payload: [], group: JobGroup(group)), payload: "{}", delay: nil)
        }
        var sent: [String] = []
        let reports = try await EnqueueResult.inParts(documents, jobsMax: 2, bytesMax: .max) { part in
            sent += part.map(\.job.key)
            return part.map { EnqueueResult($0.job, $0.job.key == "a1" ? .unknown : .queued) }
        }
        #expect(sent == ["a1", "b1", "b2"])
        #expect(reports.map(\.status) == [.unknown, .queued, .failed, .queued])
    }

    @Test("Each way in which a job can fail has its own error")
    func failures() async throws {
        let definition = Work.definition(recorder) { work, _ in
            if work.text == "bad" { throw JobFailure(.permanent, code: "test.bad", message: "it is bad") }
            return work.text
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            try await client(fleet.place.amqp).withConnection { client in
                let failed = try await thrown {
                    try await client.send(work("bad"), key: "k").output(within: testTimeout)
                }
                #expect(failed == .failed(identity("k"), .discarded, code: "test.bad", message: "it is bad"))

                let other = try await thrown {
                    try await client.send(work("good"), key: "k").output(within: testTimeout)
                }
                #expect(other?.description.hasPrefix("test/k was rejected (conflict)") == true)

                let number = try await client.send(Typed<Int>(text: "good"), key: "number")
                let unreadable = try await thrown { _ = try await number.value(within: testTimeout) }
                #expect(unreadable?.description.contains("not a valid Int") == true)

                let stray = try await thrown { try await client.send(Stray(), key: "k") }
                #expect(stray?.description.contains("there is no subsystem 'nowhere'") == true)

                let batches: [([(parameters: Work, key: String)], JobOptions, String)] = [
                    ([(Work(), "first"), (Work(number: -1), "second")], JobOptions(), "must not be negative"),
                    ([(Work(), "first"), (Work(), "")], JobOptions(), "key is empty"),
                    ([(Work(), "first")], JobOptions(attemptsMax: 0), "max_attempts"),
                    ((0...FleetClient.jobsMax).map { (Work(), "\($0)") }, JobOptions(), "too many"),
                ]
                for (jobs, options, words) in batches {
                    let invalid = try await thrown { try await client.send(jobs, options: options) }
                    #expect(invalid?.description.contains(words) == true, "\(words)")
                }
                // If one of those had been sent, this would be a conflict.
                try await client.send(work("other"), key: "first").output(within: testTimeout)
            }
        }
    }

    @Test("A wait ends with its time or its task, and the job continues")
    func waits() async throws {
        let gate = Gate()
        let definition = Work.definition(recorder) { work, _ in
            if work.text == "slow" { try await gate.pass() }
            return work.text
        }
        try await TestFleet.use(definitions: [definition]) { fleet in
            let sender = client(fleet.place.amqp)
            let handle = try await sender.withConnection { client in
                let handle = try await client.send(work("slow"), key: "k")
                let late = try await thrown { try await handle.output(within: .milliseconds(10)) }
                #expect(late == .timedOut(identity("k")))
                let waiting = Task { try await handle.output(within: .seconds(Int64.max)) }
                waiting.cancel()
                await #expect(throws: CancellationError.self) { try await waiting.value }
                return handle
            }
            // The client has stopped. The wait connects it again, and asks for the result.
            gate.open()
            #expect(try await fleet.mailbox.result(of: "k").outcome == "succeeded")
            #expect(try await handle.value(within: testTimeout).text == "slow")
        }
    }

    @Test("A wrong password is an error that names it")
    func wrongPassword() async throws {
        try await Isolated.use { place in
            var amqp = place.amqp
            amqp.password = "wrong"
            var kind: AMQPError.Kind?
            do {
                _ = try await client(amqp).withConnection { try await $0.send(Work(), key: "k") }
            } catch let error as AMQPError {
                kind = error.kind
            }
            #expect(kind == .credentialsRefused)
        }
    }

    @Test("Results that were published while the client had no connection arrive, and no job runs twice or early")
    func lostReplies() async throws {
        let (first, second) = (Gate(), Gate())
        let definition = Work.definition(recorder) { work, _ in
            try await (work.text == "ends" ? first : second).pass()
            return work.text
        }
        try await TestFleet.use(dispatchers: 1, definitions: [definition]) { fleet in
            var amqp = fleet.place.amqp
            let link = try await FaultyLink.start(to: amqp.endpoints[0].port)
            amqp.endpoints = [AMQPEndpoint(host: "127.0.0.1", port: link.port)]
            try await client(amqp).withConnection { client in
                let handles = try await client.send(["ends", "continues"].map { (work($0), $0) })
                let delayed = try await client.send(
                    work(""), key: "delayed", options: JobOptions(delay: .seconds(3_600)))
                try await recorder.awaitRun(of: "continues")
                async let values = handles.values(within: testTimeout)
                link.setDown(true)
                first.open()
                #expect(try await fleet.mailbox.result(of: "ends").outcome == "succeeded")
                link.setDown(false)
                #expect(try await handles[0].value(within: testTimeout).text == "ends")
                second.open()
                let texts = try await values.map(\.text)
                #expect(texts == ["ends", "continues"])
                // This job is behind the repeats in the queue.
                try await client.send(work(""), key: "last").output(within: testTimeout)
                #expect(try await fleet.job(delayed.identity.key)?.state == "scheduled")
                #expect(recorder.runs.map(\.context.key).sorted() == ["continues", "ends", "last"])
            }
            try await link.close()
        }
    }

    @Test("A delayed job has its options, and a second client that sends it gets its result too")
    func delayed() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let options = JobOptions(delay: .milliseconds(50), attemptsMax: 2, subject: "ada")
            for _ in 1...2 {
                let done = try await client(fleet.place.amqp).withConnection {
                    try await $0.send(work("late"), key: "k", options: options).value(within: testTimeout)
                }
                #expect(done.text == "late")
            }
            #expect(recorder.runs.map(\.context.subject) == ["ada"])
            #expect(try await fleet.job("k")?.attemptsMax == 2)
        }
    }

    @Test("Delayed jobs are sent although they do not fit into one message together", .long)
    func largeRequest() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            let text = String(repeating: "x", count: 200_000)
            let handles = try await client(fleet.place.amqp).withConnection { client in
                try await client.send(
                    (0..<90).map { (work(text), "k\($0)") }, options: JobOptions(delay: .seconds(3_600)))
            }
            #expect(try await fleet.store.states(of: handles.map(\.identity)).count == 90)
        }
    }

    @Test("A job waits for another, also if it is sent twice, and both senders get its result")
    func after() async throws {
        try await TestFleet.use(dispatchers: 1, definitions: [Work.definition(recorder)]) { fleet in
            try await client(fleet.place.amqp).withConnection { client in
                let options = JobOptions(after: ["test/first"])
                let one = try await client.send(work("last"), key: "last", options: options)
                let two = try await client.send(work("last"), key: "last", options: options)
                let other = await #expect(throws: FleetClientError.self) {
                    try await client.send(work("other"), key: "last", options: options)
                }
                #expect(other?.description.hasPrefix("test/last was rejected (conflict)") == true)
                _ = try await client.send(work("first"), key: "first")
                for handle in [one, two] { #expect(try await handle.value(within: testTimeout).text == "last") }
            }
            #expect(recorder.runs.map(\.context.key) == ["first", "last"])
        }
    }

    @Test("Middleware runs around sending and around the handler in a worker, the first one outermost")
    func middleware() async throws {
        let notes = ObservedValue<[String]>([])
        let both = [Noting(name: "a", notes: notes), Noting(name: "b", notes: notes)]
        try await TestFleet.use(definitions: [Work.definition(recorder).using(both)]) { fleet in
            let done = try await client(fleet.place.amqp, both).withConnection {
                try await $0.send(work("text"), key: "k").value(within: testTimeout)
            }
            #expect(done.text == "text")
            #expect(notes.value == ["a before ab", "b before ab", "b after", "a after"])
        }
    }
}
